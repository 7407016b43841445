name: CI
on: [push, pull_request]
permissions:
  contents: read
jobs:
  quick:
    strategy:
      fail-fast: false
      matrix:
        os: [ubuntu-latest, macos-latest, windows-latest]
        python: ["3.11", "3.12", "3.13", "3.14", "3.15"]
    runs-on: ${{ matrix.os }}
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v4
        with: {fetch-depth: 0} # tests extract older versions from the history
      - uses: actions/setup-python@v5
        with: {python-version: "${{ matrix.python }}"}
      # The commands of `make test`, whose paths do not exist on Windows.
      - run: python -m pip install "pip>=25.1"
      - run: python -m pip install -c constraints.txt --group test -e ".[cli]"
      - run: python -m pytest -q -n 3 --dist worksteal -m "not slow and not long and not peers"
  make:
    strategy:
      fail-fast: false
      matrix:
        target: [lint, docs, test-long, cover, seeds, fuzz-short]
    runs-on: ubuntu-latest
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
        with: {fetch-depth: 0}
      - uses: actions/setup-python@v5
        with: {python-version: "3.13"}
      - run: make ${{ matrix.target }}
