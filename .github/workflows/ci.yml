# Runs each stage of .ci/run in a job of its own: for each pull request, and for each change of main.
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
    strategy:
      fail-fast: false
      matrix:
        stage: [lint, readme, full, planted]
    steps:
      - uses: actions/checkout@v5
      - name: Find the version of Rust
        id: rust
        run: echo "version=$(docker run --rm rust:1-bookworm printenv RUST_VERSION)" >> "$GITHUB_OUTPUT"
      - uses: actions/cache@v4
        with:
          path: |
            target
            ${{ runner.temp }}/registry
          key: ${{ matrix.stage }}-${{ steps.rust.outputs.version }}-${{ hashFiles('Cargo.lock', 'Cargo.toml', '.ci/lint') }}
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
          --volume "$RUNNER_TEMP/registry:/usr/local/cargo/registry"
          --volume "$RUNNER_TEMP/bin/micromamba:/usr/local/bin/micromamba:ro"
          --volume /usr/libexec/docker/cli-plugins:/usr/libexec/docker/cli-plugins:ro rust:1-bookworm
          sh -c 'git config --global safe.directory /tribunal && rustup component add clippy rustfmt && .ci/run ${{ matrix.stage }}'
      - name: Let the cache read what the container wrote
        run: sudo chown -R "$USER" target "$RUNNER_TEMP/registry"
