# .github/workflows/tribunal.yml, with docs/ci/action.yml as .github/actions/tribunal/action.yml and
# docs/ci/install.yml as .github/actions/install-tribunal/action.yml
name: tribunal
on:
  pull_request:
  schedule:
    - cron: "17 2 * * *"
jobs:
  gate:
    if: github.event_name == 'pull_request'
    runs-on: ubuntu-latest
    steps:
      - uses: actions/checkout@v5
      - uses: ./.github/actions/install-tribunal
      - name: Allow user namespaces, for containers, disk faults and the switch
        run: sudo sysctl --ignore kernel.apparmor_restrict_unprivileged_userns=0
      - uses: ./.github/actions/tribunal
        with:
          arguments: --profile pr
  nightly:
    if: github.event_name == 'schedule'
    runs-on: ubuntu-latest
    strategy:
      fail-fast: false
      matrix:
        shard: [1, 2, 3, 4]
    steps:
      - uses: actions/checkout@v5
      - uses: ./.github/actions/install-tribunal
      - name: Allow user namespaces, for containers, disk faults and the switch
        run: sudo sysctl --ignore kernel.apparmor_restrict_unprivileged_userns=0
      - uses: ./.github/actions/tribunal
        with:
          arguments: --profile nightly --shard ${{ matrix.shard }}/4
          name: tribunal-${{ matrix.shard }}
  # Each shard starts from the corpus of the last night, to which `merge-search` has added those of all shards.
  search:
    if: github.event_name == 'schedule'
    runs-on: ubuntu-latest
    strategy:
      fail-fast: false
      matrix:
        shard: [1, 2, 3, 4]
    steps:
      - uses: actions/checkout@v5
      - uses: ./.github/actions/install-tribunal
      - name: Allow user namespaces, for containers, disk faults and the switch
        run: sudo sysctl --ignore kernel.apparmor_restrict_unprivileged_userns=0
      - uses: actions/cache/restore@v4
        with: { path: corpus, key: "corpus-${{ github.run_id }}", restore-keys: corpus- }
      - run: tribunal search tribunal/suite.yaml --for 30m --corpus corpus --shard ${{ matrix.shard }}/4 --out runs
      - if: always()
        run: tribunal report artifacts runs --small keep/small --full keep/full
      - if: always()
        uses: actions/upload-artifact@v6
        with: { name: "search-${{ matrix.shard }}", path: keep }
      - if: always()
        uses: actions/upload-artifact@v6
        with: { name: "corpus-${{ matrix.shard }}", path: corpus }
  merge-search:
    if: always() && github.event_name == 'schedule'
    needs: search
    runs-on: ubuntu-latest
    steps:
      - uses: actions/checkout@v5
      - uses: ./.github/actions/install-tribunal
      - uses: actions/download-artifact@v7
        with: { pattern: corpus-*, path: corpus, merge-multiple: true }
      - uses: actions/cache/save@v4
        with: { path: corpus, key: "corpus-${{ github.run_id }}" }
      - uses: actions/download-artifact@v7
        with: { pattern: search-*, path: runs }
      - run: tribunal report merge runs/*/small
  merge:
    if: always() && github.event_name == 'schedule'
    needs: nightly
    runs-on: ubuntu-latest
    steps:
      - uses: actions/checkout@v5
      - uses: ./.github/actions/install-tribunal
      - uses: actions/download-artifact@v7
        with:
          pattern: tribunal-*-small
          path: runs
      - run: tribunal report merge runs --junit junit.xml --summary summary.md
