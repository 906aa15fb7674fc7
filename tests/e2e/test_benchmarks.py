"""Check every command in benchmarks/README.md, so that the results stay reproducible."""

from __future__ import annotations

import re
import shlex
import subprocess
import sys
from collections.abc import Iterator

import pytest

from tests.suites import SUITES
from tests.support.paths import PROJECT

SECTIONS = (PROJECT / "benchmarks" / "README.md").read_text().split("\n## ")
EXCLUDED_TARGETS = ("demo", *(f"test-{name}" for name in SUITES))  # The suites run these targets.
# These download sources to build packages.
FETCHING_COMMANDS = (
    "benchmarks/compose_plan.py",
    "benchmarks/fleet_data.py",
    "benchmarks/isolation/cost.py",
    "benchmarks/isolation/image.py",
    "benchmarks/large/image_update.py",
    "benchmarks/lease_under_load.py",
    "benchmarks/redis_durability.py",
    "benchmarks/up.py",
)
# These commands only import their modules and parse their options.
PARSE_ONLY_COMMANDS = (
    # Even with --quick, these build a release or deploy one. `make benchmarks NAMES=...` runs them.
    "benchmarks/bundle.py",
    "benchmarks/failover.py",
    "benchmarks/fleet_apply.py",
    "benchmarks/idle_deployment.py --pairs 3",
    "benchmarks/idle_host.py",
    "benchmarks/large/environment_update.py",
    "benchmarks/large/image_conversion.py",
    "benchmarks/set_variables.py",
    "benchmarks/nomad.py",  # This requires Nomad.
    # With --quick, these do the same as another documented command.
    "benchmarks/ring_sim.py lifeguard --hours 0.7",
    "make kill-loops LOOPS='--supervisor 0 --holder 0 --services 0'",
)
PARSE_ONLY_SCRIPT = """
import runpy, sys
from benchmarks import quick

parse_arguments = quick.parse_arguments
def parse_and_exit(parser, **quick_values):
    parse_arguments(parser, **quick_values)
    sys.exit(0)

quick.parse_arguments = parse_and_exit
del sys.argv[0]
runpy.run_path(sys.argv[0], run_name="__main__")
"""


def find_commands(page: str) -> Iterator[str]:
    """Yield the benchmark, make and pytest commands in a text, expanding any aliases it defines."""
    aliases = dict(re.findall(r"`(\w+)` is `(benchmarks/\w+\.py)`", page))
    for span in dict.fromkeys(re.findall(r"`([^`\n]+)`", page)):
        program, _, options = span.partition(" ")
        if program in aliases and options:
            yield f"{aliases[program]} {options}"
        elif (program.startswith("benchmarks/") and program not in aliases.values()) or (
            program in ("make", "-m") and options not in EXCLUDED_TARGETS
        ):
            yield span


def build_quick_arguments(command: str) -> list[str]:
    """Return the Python arguments that run a command with its smallest workload.

    Test commands only collect their tests, because the suites already run them.
    """
    words = shlex.split(command)
    if words[0] == "make":
        recipe = subprocess.run(
            ["make", "--no-print-directory", "-n", *words[1:]],
            cwd=PROJECT,
            capture_output=True,
            text=True,
            check=True,
        ).stdout
        program, *words = shlex.split(recipe.splitlines()[-1])
        words = ["-m", "pytest", *words] if program.endswith("/pytest") else words
    if words[:2] == ["-m", "pytest"]:
        return [*words, "--collect-only", "--quiet", "-n0"]
    if command in PARSE_ONLY_COMMANDS:
        return ["-c", PARSE_ONLY_SCRIPT, *words]
    return [*words, "--quick"]


def test_commands_are_found_with_their_options() -> None:
    page = (
        "`sim` is `benchmarks/s.py`: `sim speed --x`. `benchmarks/p.py` and `benchmarks/p.py --y`; "
        "`make z`, not `make demo` or `sim`."
    )
    assert list(find_commands(page)) == [
        "benchmarks/s.py speed --x",
        "benchmarks/p.py",
        "benchmarks/p.py --y",
        "make z",
    ]


@pytest.mark.slow
@pytest.mark.timeout(900)
@pytest.mark.parametrize(
    "command",
    [
        pytest.param(command, marks=[pytest.mark.network] if command in FETCHING_COMMANDS else [])
        for command in sorted({line for section in SECTIONS for line in find_commands(section)})
    ],
)
def test_a_documented_command_works(command: str) -> None:
    subprocess.run([sys.executable, *build_quick_arguments(command)], cwd=PROJECT, check=True)
