name: Release
on:
  push:
    tags: ["v[0-9]+.[0-9]+.[0-9]+"]
permissions:
  contents: read
jobs:
  ci:
    uses: ./.github/workflows/ci.yaml

  long-tests:
    uses: ./.github/workflows/long-tests.yaml

  release:
    needs: [ci, long-tests]
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    permissions:
      contents: write # the release and its files
      packages: write # the images and the chart
      id-token: write # the identity with which cosign signs
    env:
      VERSION: ${{ github.ref_name }}
      REPOSITORY: ${{ github.repository }}
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      # A release uses no cache that another run could have written.
      - uses: actions/setup-go@b7ad1dad31e06c5925ef5d2fc7ad053ef454303e # v7.0.0
        with:
          go-version: "1.27"
          check-latest: true
          cache: false
      - uses: mamba-org/setup-micromamba@d7c9bd84e824b79d2af72a2d4196c7f4300d3476 # v3.0.0
        with:
          micromamba-version: 2.0.5-0
          init-shell: none
          generate-run-shell: false
      - name: Install the emulator for arm64
        run: sudo apt-get update -qq && sudo apt-get install -y -qq qemu-user-static
      # As root, buildah needs no user namespace.
      - name: Build everything
        run: sudo env "PATH=$PATH" GOFLAGS=-trimpath make bin/cosign dist "VERSION=$VERSION" "REPOSITORY=$REPOSITORY"
      - name: Sign and publish
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          sudo buildah login --username "$GITHUB_ACTOR" --password-stdin ghcr.io <<<"$GH_TOKEN"
          sudo bin/helm registry login --username "$GITHUB_ACTOR" --password-stdin ghcr.io <<<"$GH_TOKEN"
          sudo bin/cosign login --username "$GITHUB_ACTOR" --password-stdin ghcr.io <<<"$GH_TOKEN"
          sudo --preserve-env=VERSION,REPOSITORY,ACTIONS_ID_TOKEN_REQUEST_URL,ACTIONS_ID_TOKEN_REQUEST_TOKEN hack/release.sh sign push
          sudo chmod a+r bin/dist/* # cosign lets only root read its file
          gh release create "$VERSION" --repo "$REPOSITORY" --verify-tag --generate-notes bin/dist/*
