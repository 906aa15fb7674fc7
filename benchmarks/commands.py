"""Measure the run time of short commands, including startup, relative to `python -c pass`.

    python benchmarks/commands.py [COMMAND …] [--runs 15]

The commands and the baseline run alternately, with their files on tmpfs. Commands that need a
supervisor talk to a real one, which has a running service and an applied configuration. Every run
must succeed.
"""

from __future__ import annotations

import argparse
import os
import resource
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import NamedTuple

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from benchmarks.quick import parse_arguments
from benchmarks.report.figure import RATIO, record
from benchmarks.supervisors import STEAD, Stead

BASELINE = "python -c pass"
# The goals are multiples of the baseline's run time.
MAX_RATIOS = {"--help": 8.0, "svc status": 8.0, "config show": 8.0, "plan check": 14.0}
STANDALONE_COMMANDS = {
    "plan check": "plan check web",
    "pkg build": "pkg build web",
    "pkg install": "pkg install DATA",  # DATA is replaced with the path of a 1 MB artifact.
    "--help": "--help",
    "--version": "--version",
    "completion": "",
    "pkg list": "pkg list",
}
SUPERVISOR_COMMANDS = {
    "svc status": "svc status",
    "svc start": "svc start s0",  # The service is already running, so only the command is timed.
    "config show": "config show s0",
    "rollout status": "rollout status",
    "why": "why s0",
}
COMMANDS = STANDALONE_COMMANDS | SUPERVISOR_COMMANDS
CONFIGURATION = 'greeting = "hello"\n[http]\nport = 8080\nworkers = 4\n'


class Timing(NamedTuple):
    """The wall-clock time and CPU time of one process."""

    elapsed_ms: float
    cpu_ms: float


class Bench:
    """A temporary Stead root with a signing key, a default plan and a 1 MB package.

    The supervisor, if one is started, has a separate root.
    """

    def __init__(self, home: Path) -> None:
        self.home, self.root, self.supervisor_root = home, home / "root", home / "host"
        self.env = {
            name: value
            for name, value in os.environ.items()
            if not name.startswith(("STEAD_", "HAB_", "PYTHON"))
        }
        self.env |= {"STEAD_ROOT": str(self.root), "STEAD_ORIGIN": "bench"}
        self.time_stead("origin key generate bench")
        self.time_stead("plan init web")
        self.time_stead("plan init data")
        (home / "data" / "hello.sh").write_bytes(os.urandom(1_000_000))
        self.time_stead("pkg build data")
        self.package = next((home / "results").glob("*-data-*.hart"))

    def start_supervisor(self, stack: ExitStack) -> None:
        self.supervisor_root.mkdir()
        supervisor = Stead(self.supervisor_root, services=1)
        stack.callback(supervisor.stop)
        self.supervisor_root = supervisor.root.path
        (self.home / "config.toml").write_text(CONFIGURATION)
        self.time_stead(f"config apply s0.default config.toml --root {self.supervisor_root}")

    def time_stead(self, command: str, **variables: str) -> Timing:
        return self.time_process([STEAD, *command.split()], self.env | variables)

    def time_process(self, argv: list[str], env: dict[str, str]) -> Timing:
        started_at, before = time.perf_counter(), resource.getrusage(resource.RUSAGE_CHILDREN)
        result = subprocess.run(
            argv, cwd=self.home, env=env, capture_output=True, text=True, check=False
        )
        elapsed_s, after = (
            time.perf_counter() - started_at,
            resource.getrusage(resource.RUSAGE_CHILDREN),
        )
        if result.returncode != 0:
            sys.exit(f"{' '.join(argv)} failed: {result.stderr}")
        return Timing(
            1000 * elapsed_s,
            1000 * (after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime),
        )

    def run(self, name: str) -> Timing:
        if name == BASELINE:
            return self.time_process([sys.executable, "-c", "pass"], self.env)
        if name == "completion":
            return self.time_stead(
                "", _STEAD_COMPLETE="bash_complete", COMP_WORDS="stead svc st", COMP_CWORD="2"
            )
        if name in SUPERVISOR_COMMANDS:
            return self.time_stead(COMMANDS[name], STEAD_ROOT=str(self.supervisor_root))
        if name == "pkg install":
            shutil.rmtree(self.root / "pkgs", ignore_errors=True)
        elif name == "pkg build":
            # Releases have one-second resolution, so consecutive builds could collide.
            shutil.rmtree(self.root / "cache" / "artifacts", ignore_errors=True)
        return self.time_stead(COMMANDS[name].replace("DATA", str(self.package)))


def measure(names: Sequence[str], runs: int) -> dict[str, list[Timing]]:
    """Return the timings of the baseline and of the named commands.

    Timings with the same list index belong to the same round.
    """
    with (
        tempfile.TemporaryDirectory(dir="/dev/shm", prefix="stead-commands-") as home,
        ExitStack() as stack,
    ):
        bench = Bench(Path(home))
        if SUPERVISOR_COMMANDS.keys() & names:
            bench.start_supervisor(stack)
        rounds = [{name: bench.run(name) for name in (BASELINE, *names)} for _ in range(runs + 1)]
    # Discard the first round, in which Python writes its bytecode cache.
    return {name: [turn[name] for turn in rounds[1:]] for name in rounds[0]}


def print_report(timings: dict[str, list[Timing]]) -> None:
    baseline_cpu_ms = min(run.cpu_ms for run in timings[BASELINE])
    for name, runs in timings.items():
        elapsed, cpu_times_ms = zip(*runs, strict=True)
        ratios = [
            ours.elapsed_ms / python.elapsed_ms
            for ours, python in zip(runs, timings[BASELINE], strict=True)
        ]
        median_cpu_text = f"{statistics.median(cpu_times_ms):.0f} ms"
        if name == BASELINE:
            record(f"Run time of `{BASELINE}`", elapsed, "ms", processor=median_cpu_text)
        else:
            label = "shell completion" if name == "completion" else f"`{name}`"
            if name == "pkg install":
                label += " for 1 MB"
            record(
                f"Run time of {label} relative to `{BASELINE}`",
                ratios,
                RATIO,
                at_most=MAX_RATIOS.get(name),
                processor=median_cpu_text,
            )
        spread = f"{min(elapsed):.0f} to {max(elapsed):.0f}"
        goal = f", at most {MAX_RATIOS[name]}" if name in MAX_RATIOS else ""
        times = (
            f"{statistics.median(elapsed):5.0f} ms   "
            f"{spread:<14}{f'{statistics.median(ratios):.2f} {RATIO}{goal}':<22}"
        )
        print(
            f"{name:<16}{times}minimum CPU time: {min(cpu_times_ms):.1f} ms, "
            f"{min(cpu_times_ms) / baseline_cpu_ms:.2f} {RATIO}"
        )


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument(
        "commands",
        nargs="*",
        metavar="COMMAND",
        help=", ".join(name.lstrip("-") for name in COMMANDS),
    )
    parser.add_argument("--runs", type=int, default=15)
    args = parse_arguments(parser, runs=1)
    names = [f"--{name}" if f"--{name}" in COMMANDS else name for name in args.commands or COMMANDS]
    if unknown := set(names) - COMMANDS.keys():
        parser.error(f"unknown commands: {', '.join(sorted(unknown))}")
    print_report(measure(names, args.runs))


if __name__ == "__main__":
    main()
