# The checks, and everything that a user installs, for each push. release.yml calls it for a tag.
name: CI

on:
  push:
    branches: ["**"]
  pull_request:
  workflow_call:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  checks:
    runs-on: ubuntu-24.04
    container:
      # Debian 12 with git, which the checkout needs.
      image: buildpack-deps:bookworm-scm
      # The tests create network namespaces and run systemd in a Docker engine of their own, whose
      # data in /tmp cannot be on overlayfs. Patroni takes an unreaped PostgreSQL for a running one.
      options: --privileged --cgroupns host --volume /tmp --init --shm-size 1g
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - run: .github/scripts/prepare
      - run: .ci/run
      - uses: actions/upload-artifact@cf430e030ddbb5b0abf93d22962f4752f3646cd9 # v7.0.2
        if: failure()
        with:
          name: test-results
          path: target/test-results/*-rust
          retention-days: 14

  binary:
    strategy:
      # One target's failure must not withhold the other binaries.
      fail-fast: false
      matrix:
        target: [x86_64, aarch64, armv7, armv6]
    runs-on: ubuntu-24.04
    container:
      image: buildpack-deps:bookworm-scm
      options: --privileged --cgroupns host --volume /tmp --init
    timeout-minutes: 60
    env:
      TARGET: ${{ matrix.target }}
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - run: .github/scripts/prepare
      - run: image/build "$TARGET" --to dist
      - run: sha256sum -- * >SHA256SUMS
        working-directory: dist
      # The binary votes in a Raft group; one for ARM runs in qemu.
      - run: tests/run --images -- --published -k "test_programs and votes_in_a_cluster and $TARGET"
      - uses: actions/upload-artifact@cf430e030ddbb5b0abf93d22962f4752f3646cd9 # v7.0.2
        with:
          name: binary-${{ matrix.target }}
          path: dist
          if-no-files-found: error
          retention-days: 30

  programs:
    needs: binary
    runs-on: ubuntu-24.04
    container: buildpack-deps:bookworm-scm
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - run: .github/scripts/prepare
      - run: image/build --to dist
      - run: image/packages --to dist
      - run: image/container --to dist
      - run: cp image/compose.yml image/compose-new-cluster.yml image/pg-witness.container image/systemd/pg-witness.service dist
      - run: sha256sum -- * >SHA256SUMS
        working-directory: dist
      - uses: actions/upload-artifact@cf430e030ddbb5b0abf93d22962f4752f3646cd9 # v7.0.2
        with:
          name: programs
          path: dist
          if-no-files-found: error
          retention-days: 30

  raspberry-pi:
    runs-on: ubuntu-24.04
    container:
      image: buildpack-deps:bookworm-scm
      options: --privileged --cgroupns host --volume /tmp --init
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - run: .github/scripts/prepare
      - run: image/cards pi-lts --release --to /tmp/cards/published
      - run: mkdir dist && cp /tmp/cards/published/pg-witness-pi-lts.img.xz dist
      - run: sha256sum -- * >SHA256SUMS
        working-directory: dist
      # The test boots a copy of that image.
      - run: tests/run --images -- -k 'finds_its_disk and lts'
        env:
          PG_WITNESS_CARDS: /tmp/cards
      - uses: actions/upload-artifact@cf430e030ddbb5b0abf93d22962f4752f3646cd9 # v7.0.2
        with:
          name: raspberry-pi
          path: dist
          if-no-files-found: error
          retention-days: 30

  dockerfile:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - run: docker build -f image/Dockerfile -t pg-witness .
      - run: docker run --rm pg-witness --version

  manual:
    runs-on: ubuntu-24.04
    container: buildpack-deps:bookworm-scm
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - run: .github/scripts/prepare
      - run: .github/scripts/book
      - uses: actions/upload-artifact@cf430e030ddbb5b0abf93d22962f4752f3646cd9 # v7.0.2
        with:
          name: manual
          path: target/manual
          if-no-files-found: error
          retention-days: 30

  cross:
    # A release contains nothing that cross builds.
    if: github.ref_type != 'tag'
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - run: .github/scripts/cross
