"""Each command of benchmarks/README.md works, so that its figures can be measured again."""

from __future__ import annotations

import re
import shlex
import subprocess
import sys
from collections.abc import Iterator

import pytest

from tests.suites import SUITES
from tests.support.paths import PROJECT

PARTS = (PROJECT / "benchmarks" / "README.md").read_text().split("\n## ")
OTHERS = ("demo", *(f"test-{name}" for name in SUITES))  # The suites run these targets.
FETCHING_COMMANDS = (
    "benchmarks/bundle.py --baseline 89ebd8b4",
    "benchmarks/large/image_update.py",
    "benchmarks/isolation/cost.py",
    "benchmarks/isolation/image.py",
)  # These download sources to build packages.


def commands(page: str) -> Iterator[str]:
    """Programs of `benchmarks/` with their options, also where the page gives one a short name, and
    what make and pytest run.
    """
    short = dict(re.findall(r"`(\w+)` is `(benchmarks/\w+\.py)`", page))
    for span in dict.fromkeys(re.findall(r"`([^`\n]+)`", page)):
        first, _, options = span.partition(" ")
        if first in short and options:
            yield f"{short[first]} {options}"
        elif (first.startswith("benchmarks/") and first not in short.values()) or (
            first in ("make", "-m") and options not in OTHERS
        ):
            yield span


def argv(command: str) -> list[str]:
    """The arguments of Python for a command, with the smallest sizes. Test commands only collect
    their tests, because the suites run them.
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
    return [*words, "--quick"]


def test_commands_are_found_with_their_options() -> None:
    page = (
        "`sim` is `benchmarks/s.py`: `sim speed --x`. `benchmarks/p.py` and `benchmarks/p.py --y`; "
        "`make z`, not `make demo` or `sim`."
    )
    assert list(commands(page)) == [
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
        for command in sorted({each for part in PARTS for each in commands(part)})
    ],
)
def test_a_documented_command_works(command: str) -> None:
    subprocess.run([sys.executable, *argv(command)], cwd=PROJECT, check=True)
