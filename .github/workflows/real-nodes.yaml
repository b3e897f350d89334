# A release does not wait for these jobs: the runners have cgroup v2, on which these suites are untested.
name: Real nodes
on:
  schedule:
    - cron: "47 2 * * 6"
  workflow_dispatch:
permissions:
  contents: read
jobs:
  suite:
    name: make suite NAME=${{ matrix.name }}
    strategy:
      fail-fast: false
      matrix:
        name: [real, chaos, conformance]
    uses: ./.github/workflows/make.yaml
    with:
      arguments: suite NAME=${{ matrix.name }}
