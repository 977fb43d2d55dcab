steps:
  - label: gate
    if: build.source != "schedule"
    command: tribunal run --profile pr --out runs --junit junit.xml --summary summary.md
    artifact_paths: ["runs/**/*", "junit.xml", "summary.md"]
  - label: tribunal
    key: tribunal
    if: build.source == "schedule"
    parallelism: 4
    # Buildkite counts from 0.
    command: tribunal run --profile nightly --shard $$((BUILDKITE_PARALLEL_JOB + 1))/$$BUILDKITE_PARALLEL_JOB_COUNT --out runs/$$BUILDKITE_PARALLEL_JOB
    artifact_paths: "runs/**/*"
  - label: merge
    if: build.source == "schedule"
    depends_on:
      - step: tribunal
        allow_failure: true
    command:
      - buildkite-agent artifact download "runs/*" .
      - tribunal report merge runs --junit junit.xml --summary summary.md
    artifact_paths: ["junit.xml", "summary.md"]
