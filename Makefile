# Every target makes what it needs: `make test` and `make demo` work on a fresh clone.
PYTHON ?= python3
VENV := .venv
BIN := $(VENV)/bin
STAMP := $(VENV)/.installed
LINT_STAMP := $(VENV)/.installed-lint
SERVERS_STAMP := $(VENV)/.installed-servers
DOCS_STAMP := $(VENV)/.installed-docs
FUZZ_STAMP := $(VENV)/.installed-fuzz
# For two cores. Tests have a third worker, since some wait for processes. Override with JOBS=8.
TESTERS := $(or $(JOBS),3)
JOBS ?= 2
# Each worker takes a piece of the suite, so that not all of them wait at the same time.
PYTEST := $(BIN)/python -m pytest -q -n $(TESTERS) --dist worksteal
# A test that never ends is named and fails, after so many seconds; the longest take two minutes.
HANGS := -o faulthandler_timeout=1200 -o faulthandler_exit_on_timeout=true
SEEDS ?= 1000
MINUTES ?= 10

.PHONY: help demo test test-long test-all peers seeds soak mutants fuzz lint format cover bench docs clean

help:
	@echo "make demo    three agents on loopback: one dies, returns, one leaves"
	@echo "make test    the quick tests (under three minutes on two cores)"
	@echo "make test-long the tests marked long, real servers included (about 15 minutes)"
	@echo "make test-all  the quick and the long tests in one run"
	@echo "make peers   members in Go and Prometheus on loopback, fetched if they are missing (Debian)"
	@echo "make seeds   $(SEEDS) seeds of simulated clusters with faults (SEEDS=n)"
	@echo "make soak    fresh seeds for $(MINUTES) minutes; failing ones are shrunk (MINUTES=n)"
	@echo "make mutants which planted bugs of the protocol the tests notice"
	@echo "make fuzz    every parser under atheris for $(MINUTES) minutes (MINUTES=n, RUNS=n, TARGET=name)"
	@echo "make lint    ruff, mypy --strict, pyright"
	@echo "make cover   tests with branch coverage and its limits"
	@echo "make bench   every benchmark, a few minutes"
	@echo "make docs    the documentation, into docs/_build/html"

$(VENV)/bin/python:
	$(PYTHON) -c 'import sys; sys.exit(sys.version_info < (3, 11) and "trio-gossip needs Python 3.11 or later; say make PYTHON=/path/to/python3.11")'
	$(PYTHON) -m venv $(VENV)

$(STAMP): pyproject.toml constraints.txt | $(VENV)/bin/python
	$(BIN)/python -m pip install --quiet --disable-pip-version-check "pip>=25.1"
	$(BIN)/python -m pip install --quiet --disable-pip-version-check -c constraints.txt --group test -e '.[cli]'
	@touch $@

$(LINT_STAMP): $(STAMP)
	$(BIN)/python -m pip install --quiet --disable-pip-version-check -c constraints.txt --group lint
	@touch $@

$(SERVERS_STAMP): $(STAMP)
	$(BIN)/python -m pip install --quiet --disable-pip-version-check -c constraints.txt --group servers
	@touch $@

$(DOCS_STAMP): $(STAMP)
	$(BIN)/python -m pip install --quiet --disable-pip-version-check -c constraints.txt --group docs
	@touch $@

$(FUZZ_STAMP): $(STAMP)
	$(BIN)/python -m pip install --quiet --disable-pip-version-check -c constraints.txt --group fuzz
	@touch $@

demo: $(STAMP)
	$(BIN)/trio-gossip demo

# Where Python may not keep what it compiled, each program that a test starts compiles all anew.
test test-long test-all: export PYTHONDONTWRITEBYTECODE =

# Lists the tests that took over a second, as candidates for the mark `long`, without failing.
test: $(STAMP)
	$(PYTEST) -m "not slow and not long and not peers" $(HANGS) --durations=0 --durations-min=1

test-long: $(SERVERS_STAMP)
	$(PYTEST) -m "long and not slow and not peers" $(HANGS)

test-all: $(SERVERS_STAMP)
	$(PYTEST) -m "not slow and not peers" $(HANGS)

peers: $(STAMP)
	tests/peers/install.sh $(BIN)
	PATH="$(CURDIR)/$(BIN):$$PATH" $(BIN)/python -m pytest -q -m peers tests/peers

seeds: $(STAMP)
	$(BIN)/python -m tests.soak --seeds $(SEEDS) --first 0 --jobs $(JOBS)

soak: $(STAMP)
	$(BIN)/python -m tests.soak --minutes $(MINUTES) --jobs $(JOBS)

mutants: $(STAMP)
	$(BIN)/python -m tests.mutants.noticing --jobs $(JOBS)

fuzz: $(FUZZ_STAMP)
	$(BIN)/python -m tests.fuzz.run $(if $(RUNS),--runs $(RUNS),--minutes $(MINUTES)) $(if $(TARGET),--target $(TARGET))

lint: $(LINT_STAMP)
	$(BIN)/ruff check .
	$(BIN)/ruff format --check .
	$(BIN)/mypy
	$(BIN)/pyright

format: $(LINT_STAMP)
	$(BIN)/ruff check --fix .
	$(BIN)/ruff format .

cover: $(STAMP)
	$(BIN)/coverage erase
	$(BIN)/coverage run -m pytest -q -n $(JOBS) -m "not slow and not peers"
	$(BIN)/coverage combine -q
	$(BIN)/coverage report --include='trio_gossip/engine/*' --fail-under=100
	$(BIN)/coverage report --fail-under=95

bench: $(STAMP)
	@for script in benchmarks/bench_*.py; do echo; echo "== $$script"; $(BIN)/python $$script || exit 1; done

docs: $(DOCS_STAMP)
	$(BIN)/sphinx-build -W -n -q -b html docs docs/_build/html
	@echo "docs/_build/html/index.html"

clean:
	rm -rf $(VENV) docs/_build .coverage .coverage.* .pytest_cache .mypy_cache .ruff_cache .hypothesis dist
