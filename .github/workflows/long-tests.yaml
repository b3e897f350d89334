name: Long tests
on:
  schedule:
    - cron: "17 2 * * 6"
  workflow_dispatch:
  workflow_call:
permissions:
  contents: read
jobs:
  suite:
    name: make ${{ matrix.arguments }}
    strategy:
      fail-fast: false
      matrix:
        arguments:
          - suite NAME=before-merge
          - compat
          - guards
          - suite NAME=faults
          - histories
          - suite NAME=outage
          - suite NAME=failures
          - suite NAME=lint-upstream
          - suite NAME=client-go
    uses: ./.github/workflows/make.yaml
    with:
      arguments: ${{ matrix.arguments }}

  vulnerabilities:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      # govulncheck also judges the standard library, so this is the Go that builds a release.
      - uses: actions/setup-go@b7ad1dad31e06c5925ef5d2fc7ad053ef454303e # v7.0.0
        with:
          go-version: "1.27"
          check-latest: true
      - run: make suite NAME=govulncheck
