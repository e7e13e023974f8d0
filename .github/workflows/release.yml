# Publishes a release for a tag vVERSION. CONTRIBUTING.md lists the secrets.
# Compiling, signing and publishing are separate jobs: the first has neither the key nor write access.
name: Release

on:
  push:
    tags: ["v[0-9]*"]

permissions:
  contents: read

jobs:
  ci:
    uses: ./.github/workflows/ci.yml

  long:
    uses: ./.github/workflows/long.yml

  build:
    runs-on: ubuntu-24.04
    container: buildpack-deps:bookworm-scm
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - run: .github/scripts/prepare
      - name: Compare the tag with Cargo.toml and the changelog
        run: image/publish notes "$GITHUB_REF_NAME"
      - run: image/release dist
        env:
          PG_WITNESS_MAINTAINER: ${{ secrets.PG_WITNESS_MAINTAINER }}
      - run: image/cards --release --to dist --url "$GITHUB_SERVER_URL/$GITHUB_REPOSITORY/releases/download/$GITHUB_REF_NAME"
      - run: image/publish licences dist
      - uses: actions/upload-artifact@cf430e030ddbb5b0abf93d22962f4752f3646cd9 # v7.0.2
        with:
          name: unsigned
          path: dist
          if-no-files-found: error
          retention-days: 7

  sign:
    needs: [ci, long, build]
    runs-on: ubuntu-24.04
    container: buildpack-deps:bookworm-scm
    environment: release
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - run: .github/scripts/prepare
      - uses: actions/download-artifact@9000827ccba6bdab643e8b6fd33ac0654aef8333 # v8.0.2
        with:
          name: unsigned
          path: dist
      - run: image/publish sign dist
        env:
          MINISIGN_SECRET_KEY: ${{ secrets.MINISIGN_SECRET_KEY }}
          MINISIGN_PASSWORD: ${{ secrets.MINISIGN_PASSWORD }}
      - uses: actions/upload-artifact@cf430e030ddbb5b0abf93d22962f4752f3646cd9 # v7.0.2
        with:
          name: signed
          path: dist
          if-no-files-found: error
          retention-days: 7

  publish:
    needs: sign
    # Not in a container: the runner has gh and skopeo.
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      contents: write # the release
      packages: write # the container image
      id-token: write # the certificate that signs the provenance
      attestations: write # the provenance
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: actions/download-artifact@9000827ccba6bdab643e8b6fd33ac0654aef8333 # v8.0.2
        with:
          name: signed
          path: dist
      - run: sha256sum --check --strict SHA256SUMS
        working-directory: dist
      # A private repository has attestations only with GitHub Enterprise Cloud.
      - name: Attest the provenance of the files
        continue-on-error: ${{ github.event.repository.private }}
        uses: actions/attest@1e69f48acb82d1966a394da916b4c1698aa569d6 # v4.2.2
        with:
          subject-path: dist/*
      - id: container
        run: .github/scripts/push-container dist "ghcr.io/$GITHUB_REPOSITORY" "${GITHUB_REF_NAME#v}" >>"$GITHUB_OUTPUT"
        env:
          REGISTRY_USER: ${{ github.actor }}
          REGISTRY_TOKEN: ${{ github.token }}
      - name: Attest the provenance of the container image
        continue-on-error: ${{ github.event.repository.private }}
        uses: actions/attest@1e69f48acb82d1966a394da916b4c1698aa569d6 # v4.2.2
        with:
          subject-name: ${{ steps.container.outputs.name }}
          subject-digest: ${{ steps.container.outputs.digest }}
      - run: image/publish notes "$GITHUB_REF_NAME" >"$RUNNER_TEMP/notes.md"
      - run: >-
          gh release create "$GITHUB_REF_NAME" dist/* --verify-tag --prerelease="$PRERELEASE"
          --title "pg-witness ${GITHUB_REF_NAME#v}" --notes-file "$RUNNER_TEMP/notes.md"
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
          PRERELEASE: ${{ contains(github.ref_name, '-') }}
