"""Runs the benchmarks one after the other, and writes docs/performance.md: `benchmarks/report/run.py [NAME …] [--long]`.

Benchmarks that are not run, or that fail, keep their figures. The exit code is 1 if one fails, or if a figure is worse than that of the
last commit by more than its range: repair that, or give the reason in the commit that has the new figure.
"""

from __future__ import annotations

import argparse
import json
import os
import platform
import re
import resource
import shlex
import subprocess
import sys
import tempfile
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))

from benchmarks.quick import arguments
from benchmarks.report import page
from benchmarks.report.figure import FILE, Figure
from benchmarks.report.programs import PROGRAMS, Program

PROJECT = Path(__file__).resolve().parents[2]
STORED, PAGE = "benchmarks/report/figures.json", "docs/performance.md"


def machine() -> str:
    model = re.search(r"^model name\s*: (.+)$", Path("/proc/cpuinfo").read_text(), re.MULTILINE)
    return f"{len(os.sched_getaffinity(0))} cores of {model[1] if model else platform.machine()} with Python {platform.python_version()}"


def processor_s() -> float:
    return sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])


def stolen_s() -> float:
    """Time in which a core of this virtual machine had work, and its host ran something else."""
    return int(Path("/proc/stat").read_text().split(maxsplit=9)[8]) / os.sysconf("SC_CLK_TCK")


def measure(program: Program, *options: str, before: page.Result | None = None) -> page.Result | None:
    """None: it has failed. A program that only misses a goal may say that with its exit code, and has all the figures of `before`."""
    with tempfile.NamedTemporaryFile("r", prefix="stead-figures-") as file:
        began_s, used_s, lost_s = time.monotonic(), processor_s(), stolen_s()
        command = [sys.executable, *shlex.split(program.command), *options]
        done = subprocess.run(command, cwd=PROJECT, env=os.environ | {FILE: file.name}, check=False)
        figures = tuple(Figure(**json.loads(line)) for line in file)
    lacking = {figure.name for figure in (before.figures if before else ())} - {figure.name for figure in figures}
    if done.returncode and (lacking or not any(figure.misses_goal for figure in figures)):
        return None
    return page.Result(
        title=program.title,
        command=program.command,
        day=time.strftime("%Y-%m-%d"),
        machine=machine(),
        elapsed_s=round(time.monotonic() - began_s),
        processor_s=round(processor_s() - used_s),
        stolen_s=round(stolen_s() - lost_s),
        figures=figures,
    )


def committed() -> page.Results:
    """So that a second run does not hide what the first has found."""
    found = subprocess.run(["git", "show", f"HEAD:{STORED}"], cwd=PROJECT, capture_output=True, text=True, check=False)
    return page.loads(found.stdout if found.returncode == 0 else (PROJECT / STORED).read_text())


def store(name: str, result: page.Result) -> None:
    known = page.loads((PROJECT / STORED).read_text()) | {name: result}
    results = {each: known[each] for each in PROGRAMS if each in known}
    (PROJECT / STORED).write_text(page.dumps(results))
    (PROJECT / PAGE).write_text(page.written((PROJECT / PAGE).read_text(), results))


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("names", nargs="*", metavar="NAME", help=", ".join(PROGRAMS))
    parser.add_argument("--long", action="store_true", help="also those that take ten minutes and more; together some hours")
    given = arguments(parser, names=["template"])
    if unknown := [name for name in given.names if name not in PROGRAMS]:
        parser.error(f"no such benchmark: {', '.join(unknown)}; there are {', '.join(PROGRAMS)}")
    before, problems = committed(), list[str]()
    for name in given.names or [name for name, program in PROGRAMS.items() if given.long or not program.long]:
        print(f"\n{name}: {PROGRAMS[name].command}", flush=True)
        if (result := measure(PROGRAMS[name], *["--quick"] * given.quick, before=None if given.quick else before.get(name))) is None:
            problems.append(f"{name}: it has failed")
        elif result.figures and not given.quick:
            store(name, result)
            problems += (f"{name}: {line}" for line in page.losses(before.get(name), result))
    print("", *problems or ["no benchmark has failed, and no figure is worse than in the last commit"], sep="\n")
    return int(bool(problems))


if __name__ == "__main__":
    sys.exit(main())
