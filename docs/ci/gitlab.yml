variables:
  TRIBUNAL_SOURCE: https://git.example/tribunal.git    # repository of Tribunal
  TRIBUNAL_REVISION: ""    # commit; if empty, the latest release, or the main branch if there is none

# Adds the program to PATH: a release, if there is one of this commit. Otherwise the program is built;
# `cargo install` builds nothing if the cache has this commit.
.tribunal:
  image: rust:1
  cache: &program
    key: tribunal-$TRIBUNAL_REVISION
    paths: [.tribunal/]
    when: always    # also after a violation
  before_script:
    - |
      # Find the release of this commit, or the latest.
      tag=$(git ls-remote --tags --sort=-version:refname "$TRIBUNAL_SOURCE" 'v*' |
          sed -nE "s|^$TRIBUNAL_REVISION.*/(v[0-9.]+)(\^\{\})?$|\1|p" | sed -n 1p)
      archive=tribunal-$(uname -m)-linux.tar.gz
      folder=$(mktemp -d)
      # The files of a release are at the first address on GitLab, and at the second on GitHub.
      for files in "${TRIBUNAL_SOURCE%.git}/-/releases/$tag/downloads" "${TRIBUNAL_SOURCE%.git}/releases/download/$tag"; do
          if [ -n "$tag" ] && (
              cd "$folder"
              curl -fsSL --remote-name-all "$files/SHA256SUMS" "$files/$archive" &&
                  sha256sum --check --ignore-missing SHA256SUMS && tar -xzf "$archive"
          ); then
              export PATH="$folder:$PATH"
              break
          fi
      done
      if [ ! -x "$folder/tribunal" ]; then
          cargo install --locked --root .tribunal --git "$TRIBUNAL_SOURCE" ${TRIBUNAL_REVISION:+--rev "$TRIBUNAL_REVISION"} tribunal
          export PATH="$PWD/.tribunal/bin:$PATH"
      fi

# If your pipeline defines `stages` without `test`, change the stage of the next two jobs.
# Each job lists the suites in tribunal/, without `.yaml`.

# The saved failures, then a short search with a fixed seed. Only `tribunal run` checks `gates`.
# If your other jobs run in branch pipelines, change the rule to "push", so that all share one pipeline.
tribunal-gate:
  extends: .tribunal
  stage: test
  rules:
    - if: $CI_PIPELINE_SOURCE == "merge_request_event"
  parallel:
    matrix:
      - SUITE: [suite]
  script:
    - bash tribunal/setup.sh
    - export PATH="$PWD/.venv/bin:$PATH"
    - tribunal search tribunal/$SUITE.yaml --for 5m --out runs --junit junit.xml --summary summary.md || status=$?
    # Do not upload runs/ itself: the nodes' data and core dumps in it may contain secrets.
    - tribunal report artifacts runs --small artifacts --full artifacts
    - exit ${status:-0}
  artifacts:
    when: always
    paths: [artifacts/, tribunal/$SUITE.failures/, summary.md]
    expire_in: 2 weeks
    reports:
      junit: junit.xml

# A long search with new seeds. It continues from the corpus that `tribunal-merge` saved last night.
# Needs a pipeline schedule, which you create in the GitLab project.
tribunal:
  extends: .tribunal
  stage: test
  rules:
    - if: $CI_PIPELINE_SOURCE == "schedule"
  parallel:
    matrix:
      - SUITE: [suite]
        SHARD: [1, 2, 3, 4]
  cache:
    - *program
    - { key: tribunal-corpus-$SUITE, paths: [corpus/$SUITE/], policy: pull }
  script:
    - bash tribunal/setup.sh
    - export PATH="$PWD/.venv/bin:$PATH"
    - tribunal search tribunal/$SUITE.yaml --for 30m --keep-going --corpus corpus/$SUITE --shard $SHARD/4 --out runs || status=$?
    - tribunal report artifacts runs --small artifacts/$SUITE/$SHARD --full artifacts/$SUITE/$SHARD
    - exit ${status:-0}
  artifacts:
    when: always
    paths: [artifacts/, tribunal/$SUITE.failures/, corpus/]
    expire_in: 2 weeks

tribunal-merge:
  extends: .tribunal
  stage: .post
  rules:
    - if: $CI_PIPELINE_SOURCE == "schedule"
      when: always    # also after a violation
  parallel:
    matrix:
      - SUITE: [suite]
  cache:
    - *program
    - { key: tribunal-corpus-$SUITE, paths: [corpus/$SUITE/], when: always }
  script:
    - tribunal report merge artifacts/$SUITE --html artifacts/$SUITE/index.html --junit junit.xml --summary summary.md
  artifacts:
    when: always
    paths: ["artifacts/$SUITE/**/*.html", tribunal/$SUITE.failures/, summary.md]
    reports:
      junit: junit.xml
