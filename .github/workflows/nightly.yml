# Runs .ci/nightly every night, and keeps the track record that it writes. The search benchmark
# takes up to two and a half hours, so it has a job of its own.
name: nightly
on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
permissions:
  contents: read
jobs:
  nightly:
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    strategy:
      fail-fast: false
      matrix:
        part: ["", search]
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # cargo semver-checks compares with an earlier commit
      - name: Allow namespaces for ordinary users
        run: sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0
      # mdBook and some releases with published bugs come from conda-forge.
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: ${{ runner.temp }}/bin/micromamba
          init-shell: none
      # The tests use Debian's packages, and need namespaces, FUSE and TUN devices.
      - run: >-
          docker run --rm --init --privileged --volume "$PWD:/tribunal" --workdir /tribunal
          --volume "$RUNNER_TEMP/bin/micromamba:/usr/local/bin/micromamba:ro"
          --volume /usr/libexec/docker/cli-plugins:/usr/libexec/docker/cli-plugins:ro rust:1-bookworm
          sh -c 'git config --global safe.directory /tribunal && rustup component add clippy rustfmt && .ci/nightly ${{ matrix.part }}'
      - uses: actions/upload-artifact@v4
        if: always() && matrix.part == ''
        with:
          name: track-record
          include-hidden-files: true
          path: |
            .ci/score.json
            docs/findings.md
            docs/track-record.md
      - uses: actions/upload-artifact@v4
        if: failure() && matrix.part == 'search'
        with:
          name: search-benchmark
          path: results/runs/benchmark/*/output.txt
