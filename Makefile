# Each target creates the virtual environment that it needs. `make help` lists the targets.
# A system's own python3 is often too old, and a newer one is installed beside it.
PYTHON ?= $(shell command -v python3.15 || echo python3)
VENV   := .venv
BIN    := $(VENV)/bin
READY  := $(VENV)/.ready
AWS    := $(VENV)/.aws-ready
MUTMUT := $(VENV)/.mutmut-ready
DEMO_VENV := .demo/venv
DEMO   := $(DEMO_VENV)/.ready
PIP_OPTIONS := --quiet --disable-pip-version-check --require-hashes --only-binary :all:
INSTALL = $(BIN)/python -m pip install $(PIP_OPTIONS)

# Some machines disable cached bytecode. With it, test and demo processes start a third faster.
unexport PYTHONDONTWRITEBYTECODE

# Name missing Debian packages now, before the environment is created or a test fails obscurely.
ifneq ($(filter demo test check,$(MAKECMDGOALS)),)
  need = $(shell { $(1); } >/dev/null 2>&1 || echo $(2))
  MISSING := $(call need,command -v git,git)
  ifneq ($(filter test check,$(MAKECMDGOALS)),)
    MISSING += $(call need,command -v cc,gcc) $(call need,cc -E -include stdio.h - </dev/null,libc6-dev)
    MISSING += $(call need,command -v curl,curl) $(call need,command -v ip,iproute2) \
      $(call need,command -v ssh-keygen,openssh-client) $(call need,command -v xz,xz-utils) \
      $(call need,test -e /usr/share/zoneinfo/Europe/Berlin,tzdata)
  endif
  ifneq ($(strip $(MISSING)),)
    $(error make $(MAKECMDGOALS) needs more packages; on Debian and Ubuntu, run `apt-get install $(strip $(MISSING))`)
  endif
endif

.PHONY: help docs screenshots recording demo test test-postgres plans check lint types kill-loops change-seeds fleet-seeds soak rollouts mutants benchmarks fix lock release clean

help:
	@echo "make demo            Deploy to three local hosts, and survive a bad commit and a lost leader"
	@echo "make test            Run make check, the simulations, the tutorials and the stored formats"
	@echo "make check           Run the linter, the type checker, the import rules and the fast tests"
	@echo "make docs            Build the manual in site/ and check its links"
	@echo "make screenshots     Regenerate the manual's screenshots (needs Chromium)"
	@echo "make recording       Regenerate the README's recording of the demo"
	@echo "make fix             Regenerate the command index and references, format and fix the code"
	@echo "make lock            Pin the dependencies again (needs uv)"
	@echo "make release         Build the host bundle and install.sh in dist/; SIGNING_KEY=FILE signs them"
	@echo "make benchmarks      Run all benchmarks, or NAMES='commands depot', and update the results"
	@echo "make clean           Remove the virtual environment, the built manual and the demo's files"
	@echo
	@echo "Longer tests (the nightly workflow runs every suite and make plans):"
	@echo "make test-NAME       Run one suite, such as test-depot; CONTRIBUTING.md lists them"
	@echo "make test-all        Run all suites, and print one summary (needs root)"
	@echo "make test-postgres   Run the depot's tests with PostgreSQL"
	@echo "make plans           Build, test and upgrade each plan in plans/, or PLANS='redis guestbook'"
	@echo "make kill-loops      Kill supervisor, holder and services repeatedly: LOOPS='--minutes 60'"
	@echo "make change-seeds    Simulate rollouts and leases with random faults: COUNT=5000"
	@echo "make fleet-seeds     Simulate fleets of whole supervisors with random faults: SEEDS=2000"
	@echo "make soak            Operate three tiers on test hosts, with faults: SEED=1 MINUTES=30"
	@echo "make rollouts        Run rollouts of real processes with random faults: COUNT=100"
	@echo "make mutants         Check that the tests notice faults in the decision logic: SEED=1 COUNT=200"

define create_environment
	@$(PYTHON) -c 'import sys; sys.exit(sys.version_info < (3, 15))' || { \
	  echo "error: stead needs Python 3.15 or newer, but $(PYTHON) is $$($(PYTHON) --version 2>&1)" >&2; \
	  echo "  next: make PYTHON=/path/to/python3.15 $(MAKECMDGOALS)" >&2; exit 1; }
	@$(PYTHON) -c 'import ensurepip, venv' 2>/dev/null || { \
	  echo "error: $(PYTHON) has no venv module" >&2; \
	  echo "  next: on Debian and Ubuntu, apt-get install python3-venv" >&2; exit 1; }
	@echo "creating the environment in $(1) (once)"
	@rm -rf $(1) && $(PYTHON) -m venv $(1)
endef

$(READY): requirements/dev.lock pyproject.toml
	$(call create_environment,$(VENV))
	@$(INSTALL) -r requirements/pip.lock
	@$(INSTALL) --no-compile -r requirements/dev.lock
	@$(BIN)/python -m pip install --quiet --disable-pip-version-check --no-deps --no-build-isolation --editable .
	@touch $(READY)

$(AWS): $(READY) requirements/aws-test.lock
	@$(INSTALL) --no-compile -r requirements/aws-test.lock
	@touch $(AWS)

$(MUTMUT): $(READY) requirements/mutants.lock
	@$(INSTALL) --no-compile -r requirements/mutants.lock
	@touch $(MUTMUT)

# The demo needs none of the development tools, which take a while to install.
$(DEMO): requirements/package.lock
	$(call create_environment,$(DEMO_VENV))
	@$(DEMO_VENV)/bin/python -m pip install $(PIP_OPTIONS) --no-compile -r $<
	@cd $(DEMO_VENV)/lib/python3*/site-packages && echo "$(CURDIR)" >stead.pth
	@touch $@

demo: $(DEMO)
	@$(DEMO_VENV)/bin/python examples/demo/demo.py

check: $(AWS)
	@$(MAKE) --no-print-directory --jobs 2 --output-sync --keep-going test-fast lint types docs

lint: $(READY)
	@$(BIN)/ruff format --check --quiet . || { echo "next: make fix"; exit 1; }
	@$(BIN)/ruff check --quiet .
	@output=$$($(BIN)/lint-imports --no-cache) || { echo "$$output"; exit 1; }

docs: $(READY)
	@output=$$($(BIN)/zensical build --clean --strict 2>&1) || { echo "$$output"; exit 1; }

screenshots: $(READY)
	@$(BIN)/python -m tests.support.fleet.screenshots

recording: $(READY)
	@$(BIN)/python -m tests.support.recording

types: $(READY)
	@$(BIN)/mypy --no-error-summary

# The seed fixes the order of the tests and Python's hashes. SEED=N varies both.
SEED ?= 1
SEEDED = PYTHONHASHSEED=$(SEED) PYTEST_ADDOPTS="$$PYTEST_ADDOPTS --randomly-seed=$(SEED)"

# The fast tests keep two cores busy. The core suite often waits, so the linters run beside it.
test: $(AWS)
	@$(MAKE) --no-print-directory test-fast; status=$$?; \
	  $(MAKE) --no-print-directory --jobs 2 --output-sync --keep-going test-core lint types docs \
	  && exit $$status

test-%: $(AWS)
	@$(SEEDED) $(BIN)/python -m tests.run_suites $*

plans: $(READY)
	@PLANS="$(PLANS)" $(BIN)/pytest -q tests/plans/test_every_plan.py

test-postgres: $(AWS)
	@STEAD_TEST_STORAGE=postgres $(BIN)/pytest -m "not slow" tests/depot/server \
	  --ignore tests/depot/server/storage --ignore tests/depot/server/storage/test_blobs.py --ignore tests/depot/server/storage/test_disk_space.py
	@$(BIN)/pytest tests/depot/server/storage

kill-loops: $(READY)
	@$(BIN)/python benchmarks/kill_loops.py $(LOOPS)

COUNT ?= 5000
change-seeds: $(READY)
	@$(BIN)/python -m tests.support.sim.rollouts.seeds --from 100000 --count $(COUNT) --jobs 2
	@$(BIN)/python -m tests.support.sim.lease_seeds --from 100000 --count $(COUNT) --jobs 2

SEEDS ?= 2000
fleet-seeds: $(READY)
	@$(BIN)/python -m tests.support.sim.fleet.seeds --count $(SEEDS) --jobs 2
	@$(BIN)/python -m tests.support.sim.fleet.seeds --count $(SEEDS) --jobs 2 --declared
	@$(BIN)/python -m tests.support.sim.fleet.file_seeds --count $(SEEDS) --jobs 2
	@$(BIN)/python -m tests.support.sim.fleet.file_seeds --count $(SEEDS) --jobs 2 --pairs
	@$(BIN)/python -m tests.support.sim.fleet.file_seeds --count $(SEEDS) --jobs 2 --steps
	@$(BIN)/python -m tests.support.sim.fleet.owner_seeds --count $(SEEDS) --jobs 2

MINUTES ?= 30
soak: $(AWS)
	@$(BIN)/python -m tests.support.soak.run --seed $(SEED) --minutes $(MINUTES) $(OPTIONS)

rollouts: $(READY)
	@$(BIN)/python benchmarks/rollouts.py --count $(COUNT)

mutants: COUNT = 200
mutants: $(AWS) $(MUTMUT)
	@PYTHONHASHSEED=1 $(BIN)/python -m tests.support.mutants.run --seed $(SEED) --count $(COUNT) $(OPTIONS)

benchmarks: $(READY)
	@$(BIN)/python benchmarks/report/run.py $(NAMES)

fix: $(READY)
	@$(BIN)/python -m stead.cli.generate
	@$(BIN)/python -m depot.server.api_reference
	@$(BIN)/ruff format .
	@$(BIN)/ruff check --fix .

COMPILE = uv pip compile --universal --python-version 3.15 --generate-hashes --no-emit-index-url --no-header --quiet
# The example's container runs only the supervisor.
FOR_CONTAINERS = --no-emit-package py-rattler
DECLARED = pyproject.toml requirements/platforms.in
lock:
	$(COMPILE) $(FOR_CONTAINERS) $(DECLARED) -o requirements/run.lock
	$(COMPILE) --extra audit --extra aws --extra certificates --extra openid --extra postgres --extra s3 -c requirements/run.lock $(DECLARED) -o requirements/package.lock
	$(COMPILE) --extra dev $(DECLARED) -o requirements/dev.lock
	$(COMPILE) --extra dev --extra aws-test $(DECLARED) -o requirements/aws-test.lock
	echo mutmut | $(COMPILE) -c requirements/dev.lock - -o requirements/mutants.lock
	echo pip | $(COMPILE) - -o requirements/pip.lock

# ARCHITECTURES='x86_64 aarch64' builds both bundles. The default is this machine's architecture.
release: $(READY)
	@$(BIN)/python -m stead.bundle.publish dist

clean:
	rm -rf $(VENV) .demo site
