"""Compare the start-up cost of the agent and the supervisor with that of an earlier release.

    python benchmarks/start_up.py [--against COMMIT] [--instructions]

The agent loads everything that an ordinary deployment needs. Counting instructions needs Valgrind.
"""

from __future__ import annotations

import argparse
import os
import re
import statistics
import subprocess
import sys
import tempfile
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

from benchmarks.packages import children_cpu_s
from benchmarks.quick import parse_arguments
from benchmarks.report.figure import RATIO, record
from stead.project.agent_protocol.operations import SurveyCopy
from stead.project.agent_protocol.protocol import Call, pack_frame
from tests.support.paths import PROJECT
from tests.support.released.releases import extract_release

# Each program's arguments, its goal, and the word in its output that shows that it has started.
PROGRAMS = {
    "the agent": ("stead agent --builder", 0.6, b"error"),
    "the supervisor": ("supervisor.run --help", 0.75, b"usage"),
}
VALGRIND = ["valgrind", "--tool=cachegrind", "--cache-sim=no", "--cachegrind-out-file=/dev/null"]
# The agent finds the last handler that a deployment uses, and then rejects the missing fields.
INVALID_REQUEST = pack_frame(Call(SurveyCopy.wire_name()))


def measure(code: Path, program: str, *, counts_instructions: bool = False) -> float:
    """Start a program once, and return its CPU time or its number of instructions."""
    arguments, _, word = PROGRAMS[program]
    argv = [*(VALGRIND if counts_instructions else ()), sys.executable, "-m", *arguments.split()]
    env, before_s = os.environ | {"PYTHONDONTWRITEBYTECODE": ""}, children_cpu_s()
    pipes = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
    with subprocess.Popen(argv, cwd=code, env=env, bufsize=0, **pipes) as process:
        process.stdin.write(INVALID_REQUEST)
        while word not in (output := process.stdout.read(65536)):
            assert output, process.stderr.read()
        report = process.communicate()[1].decode()
    if counts_instructions:
        return float(re.search(r"refs: +([\d,]+)", report)[1].replace(",", ""))
    return children_cpu_s() - before_s


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--against", default="89ebd8b4", metavar="COMMIT")
    parser.add_argument("--instructions", action="store_true")
    parser.add_argument("--pairs", type=int, default=7)
    args = parse_arguments(parser, pairs=1)
    with tempfile.TemporaryDirectory() as directory:
        former = extract_release(args.against, Path(directory))
        for program, (_, goal, _) in PROGRAMS.items():
            for code in (PROJECT, former):
                measure(code, program)  # Python writes its bytecode.
            ratios = [
                measure(PROJECT, program, counts_instructions=args.instructions)
                / measure(former, program, counts_instructions=args.instructions)
                for _ in range(1 if args.instructions else args.pairs)
            ]
            cost = "Instructions" if args.instructions else "CPU time"
            name = f"{cost} to start {program} relative to {args.against}"
            record(name, ratios, RATIO, at_most=goal)
            print(f"{name}: {statistics.median(ratios):.2f}")


if __name__ == "__main__":
    main()
