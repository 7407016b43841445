name: CI
on: [push, pull_request]
permissions:
  contents: read
jobs:
  linux:
    strategy:
      fail-fast: false
      matrix:
        python: ["3.11", "3.12", "3.13", "3.14", "3.15"]
    runs-on: ubuntu-latest
    timeout-minutes: 60
    env: {REQUIRE_OLD_VERSIONS: "1"}
    steps:
      - uses: actions/checkout@v7
        with: {fetch-depth: 0} # tests extract the previous release from the history
      - uses: actions/setup-python@v7
        with: {python-version: "${{ matrix.python }}"}
      - run: make test
      # The tests that need web servers are skipped here, and run in the job `make`.
      - run: .venv/bin/python -m pytest -q -n 3 -m "long and not slow and not peers"
  pythons:
    strategy:
      fail-fast: false
      matrix:
        target: [test-lowest, test-newest, test-free-threaded]
    runs-on: ubuntu-latest
    timeout-minutes: 60
    env: {REQUIRE_OLD_VERSIONS: "1"}
    steps:
      - uses: actions/checkout@v7
        with: {fetch-depth: 0}
      - uses: mamba-org/setup-micromamba@v2 # each target installs its own Python with it
      - run: make ${{ matrix.target }}
  portable:
    strategy:
      fail-fast: false
      matrix:
        os: [macos-latest, windows-latest]
        python: ["3.11", "3.12", "3.13", "3.14", "3.15"]
    runs-on: ${{ matrix.os }}
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-python@v7
        with: {python-version: "${{ matrix.python }}"}
      - run: python -m pip install "pip>=25.1"
      - run: python -m pip install -c constraints.txt --group test -e ".[cli]"
      # The whole suite needs Linux. `make windows` runs this selection under Wine.
      - run: python -m pytest -q "@tests/portable.txt"
  make:
    strategy:
      fail-fast: false
      matrix:
        target: [lint, test-long, test-slow, cover, seeds, fuzz-short]
    runs-on: ubuntu-latest
    timeout-minutes: 90
    env: {REQUIRE_OLD_VERSIONS: "1"}
    steps:
      - uses: actions/checkout@v7
        with: {fetch-depth: 0}
      - uses: actions/setup-python@v7
        with: {python-version: "3.13"}
      - run: make ${{ matrix.target }}
