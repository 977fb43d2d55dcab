# The agents need Tribunal in PATH, and the project needs docs/ci/setup.sh in tribunal/.
steps:
  # The saved failures, then a short search with a fixed seed. Only `tribunal run` checks `gates`.
  - label: gate
    if: build.source != "schedule"
    command:
      - bash tribunal/setup.sh
      - export PATH="$$PWD/.venv/bin:$$PATH"
      - tribunal search tribunal/suite.yaml --for 5m --out runs --junit junit.xml --summary summary.md || status=$$?
      # Do not upload runs/ itself: the nodes' data and core dumps in it may contain secrets.
      - tribunal report artifacts runs --small artifacts --full artifacts
      - exit $${status:-0}
    artifact_paths: ["artifacts/**/*", "tribunal/suite.failures/*", "junit.xml", "summary.md"]
  # A long search with new seeds.
  - label: tribunal
    key: tribunal
    if: build.source == "schedule"
    parallelism: 4
    command:
      - bash tribunal/setup.sh
      - export PATH="$$PWD/.venv/bin:$$PATH"
      # If agents do not keep their disks, use a directory on a shared volume.
      - corpus="$$HOME/.cache/tribunal-corpus/$$BUILDKITE_PIPELINE_SLUG"
      # Buildkite counts from 0.
      - shard=$$((BUILDKITE_PARALLEL_JOB + 1))
      - tribunal search tribunal/suite.yaml --for 30m --keep-going --corpus "$$corpus" --shard $$shard/$$BUILDKITE_PARALLEL_JOB_COUNT --out runs || status=$$?
      - tribunal report artifacts runs --small artifacts/$$shard --full artifacts/$$shard
      - exit $${status:-0}
    artifact_paths: ["artifacts/**/*", "tribunal/suite.failures/*"]
  - label: merge
    if: build.source == "schedule"
    depends_on:
      - step: tribunal
        allow_failure: true
    command:
      - buildkite-agent artifact download "artifacts/*" . --step tribunal
      - tribunal report merge artifacts --html artifacts/index.html --junit junit.xml --summary summary.md
    artifact_paths: ["artifacts/**/*.html", "junit.xml", "summary.md"]
