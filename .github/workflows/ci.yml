# docs/internals/testing.md describes the tests. They run as root in Debian, which has the packages
# that they install.
name: CI
on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 4 * * 1" # vulnerabilities are found without a change here
permissions:
  contents: read
jobs:
  test:
    runs-on: ubuntu-latest
    timeout-minutes: 180
    container:
      image: golang:1.26
      options: --init --privileged # namespaces and loop devices
    steps:
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0 # tests of upgrades build earlier releases
          persist-credentials: false
      - run: chown -R root . # git refuses the repository of another user
      - run: .ci/run
  vulncheck:
    runs-on: ubuntu-latest
    timeout-minutes: 30
    container:
      image: golang:1.26
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: make vulncheck
        env:
          CHRONIK_REQUIRE_VULNDB: "1"
