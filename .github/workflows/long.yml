# The tests that are too long for each push. release.yml calls it for a tag.
name: Long tests

on:
  schedule:
    - cron: "41 2 * * 6"
  workflow_dispatch:
  workflow_call:

permissions:
  contents: read

jobs:
  shard:
    strategy:
      fail-fast: false
      matrix:
        tier: [long, images]
        shard: [1, 2, 3, 4, 5, 6, 7, 8, 9, 10]
    runs-on: ubuntu-24.04
    container:
      # ci.yml explains the image and the options. Loop devices that the tests create appear only in the host's /dev.
      image: buildpack-deps:bookworm-scm
      options: --privileged --cgroupns host --volume /tmp --volume /dev:/dev --init
    timeout-minutes: 150
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
          # The upgrade tests build the released commits.
          fetch-depth: 0
      - run: .github/scripts/prepare
      - run: tests/run "--$TIER" --shard "$SHARD/10" --turn "$GITHUB_RUN_NUMBER"
        env:
          TIER: ${{ matrix.tier }}
          SHARD: ${{ matrix.shard }}
      - uses: actions/upload-artifact@cf430e030ddbb5b0abf93d22962f4752f3646cd9 # v7.0.2
        if: failure()
        with:
          name: test-results-${{ matrix.tier }}-${{ matrix.shard }}
          path: target/test-results/*-rust
          retention-days: 14
