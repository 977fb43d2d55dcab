# Runs .ci/run for each pull request, and for each change of main.
name: ci
on:
  pull_request:
  push:
    branches: [main]
permissions:
  contents: read
jobs:
  ci:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v5
      - name: Allow namespaces for ordinary users
        run: sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0
      # mdBook comes from conda-forge.
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: ${{ runner.temp }}/bin/micromamba
          init-shell: none
      # The tests use Debian's packages and the runner's Compose, and need namespaces, FUSE and TUN devices.
      - run: >-
          docker run --rm --init --privileged --volume "$PWD:/tribunal" --workdir /tribunal
          --volume "$RUNNER_TEMP/bin/micromamba:/usr/local/bin/micromamba:ro"
          --volume /usr/libexec/docker/cli-plugins:/usr/libexec/docker/cli-plugins:ro rust:1-bookworm
          sh -c 'git config --global safe.directory /tribunal && rustup component add clippy rustfmt && .ci/run'
