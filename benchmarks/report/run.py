"""Run the benchmarks in sequence and update the pages that show their results.

    python benchmarks/report/run.py [NAME …] [--long]

Benchmarks that are skipped or fail keep their previous results. The exit code is 1 if a benchmark
fails, or if a result is worse than in the last commit by more than its range. Fix the regression,
or explain it in the commit that records the new result.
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

from benchmarks.quick import parse_arguments
from benchmarks.report import page
from benchmarks.report.figure import OUTPUT_FILE_VARIABLE, Measurement
from benchmarks.report.programs import PROGRAMS, Program

PROJECT = Path(__file__).resolve().parents[2]
RESULTS_FILE = "benchmarks/report/figures.json"
# The benchmarks whose tables each page shows. The manual has those that its other pages cite.
PAGES = {
    "benchmarks/results.md": tuple(PROGRAMS),
    "docs/internals/benchmarks.md": ("depot", "isolation", "image", "failover"),
}


def describe_machine() -> str:
    model = re.search(r"^model name\s*: (.+)$", Path("/proc/cpuinfo").read_text(), re.MULTILINE)
    return (
        f"{len(os.sched_getaffinity(0))} cores of {model[1] if model else platform.machine()} with "
        f"Python {platform.python_version()}"
    )


def read_commit() -> str:
    command = ["git", "rev-parse", "--short=8", "HEAD"]
    result = subprocess.run(command, cwd=PROJECT, capture_output=True, text=True, check=False)
    return result.stdout.strip()


def children_cpu_s() -> float:
    return sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])


def stolen_s() -> float:
    """Return the CPU steal time: how long the hypervisor has kept this VM's CPUs waiting."""
    return int(Path("/proc/stat").read_text().split(maxsplit=9)[8]) / os.sysconf("SC_CLK_TCK")


def measure(
    program: Program, *options: str, before: page.Result | None = None
) -> page.Result | None:
    """Run a benchmark and return its result, or None if it failed.

    A nonzero exit code is not a failure if the benchmark missed a goal and still reported every
    measurement in `before`.
    """
    with tempfile.NamedTemporaryFile("r", prefix="stead-figures-") as file:
        started_at, cpu_before_s, steal_before_s = time.monotonic(), children_cpu_s(), stolen_s()
        command = [sys.executable, *shlex.split(program.command), *options]
        process = subprocess.run(
            command, cwd=PROJECT, env=os.environ | {OUTPUT_FILE_VARIABLE: file.name}, check=False
        )
        figures = tuple(Measurement(**json.loads(line)) for line in file)
    missing_names = {figure.name for figure in (before.figures if before else ())} - {
        figure.name for figure in figures
    }
    if process.returncode and (missing_names or not any(figure.misses_goal for figure in figures)):
        return None
    return page.Result(
        title=program.title,
        command=program.command,
        day=time.strftime("%Y-%m-%d"),
        machine=describe_machine(),
        elapsed_s=round(time.monotonic() - started_at),
        processor_s=round(children_cpu_s() - cpu_before_s),
        stolen_s=round(stolen_s() - steal_before_s),
        commit=read_commit(),
        figures=figures,
    )


def load_committed_results() -> page.Results:
    """Load the results from HEAD, so that a second run cannot hide a regression."""
    result = subprocess.run(
        ["git", "show", f"HEAD:{RESULTS_FILE}"],
        cwd=PROJECT,
        capture_output=True,
        text=True,
        check=False,
    )
    return page.loads(
        result.stdout if result.returncode == 0 else (PROJECT / RESULTS_FILE).read_text()
    )


def store(name: str, result: page.Result) -> None:
    stored_results = page.loads((PROJECT / RESULTS_FILE).read_text()) | {name: result}
    results = {
        program_name: stored_results[program_name]
        for program_name in PROGRAMS
        if program_name in stored_results
    }
    (PROJECT / RESULTS_FILE).write_text(page.dumps(results))
    for path, names in PAGES.items():
        file = PROJECT / path
        file.write_text(page.render_page(file.read_text(), results, names))


def main() -> int:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument(
        "names", nargs="*", metavar="NAME", help=f"benchmarks to run: {', '.join(PROGRAMS)}"
    )
    parser.add_argument(
        "--long",
        action="store_true",
        help="also run the long benchmarks, which take several hours in total",
    )
    args = parse_arguments(parser, names=["template"])
    if unknown := [name for name in args.names if name not in PROGRAMS]:
        parser.error(f"unknown benchmark: {', '.join(unknown)}; choose from {', '.join(PROGRAMS)}")
    committed_results, problems = load_committed_results(), list[str]()
    for name in args.names or [
        name for name, program in PROGRAMS.items() if args.long or not program.long
    ]:
        print(f"\n{name}: {PROGRAMS[name].command}", flush=True)
        options = ["--quick"] if args.quick else []
        result = measure(
            PROGRAMS[name], *options, before=None if args.quick else committed_results.get(name)
        )
        if result is None:
            problems.append(f"{name}: the benchmark failed")
        elif result.figures and not args.quick:
            store(name, result)
            problems += (
                f"{name}: {line}"
                for line in page.describe_regressions(committed_results.get(name), result)
            )
    print(
        "",
        *problems or ["no benchmark failed, and no result is worse than in the last commit"],
        sep="\n",
    )
    return int(bool(problems))


if __name__ == "__main__":
    sys.exit(main())
