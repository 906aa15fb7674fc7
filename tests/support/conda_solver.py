"""Let one test process use both conda-forge and a mirror in its isolated network.

py-rattler starts its threads once, and they stay in that network namespace. They belong to the
isolated one, so tests with network access solve in a child process.
"""

import asyncio
import os
import pickle
import subprocess
import sys
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from unittest.mock import patch

import rattler

from builder.conda import solve
from steadlib.errors import SteadError


@contextmanager
def solving_in_child_process(isolation):
    """Run the conda solver in child processes, outside the isolated network namespace."""
    with isolation.entered():
        asyncio.run(rattler.solve([], []))  # This starts the threads.
    with patch.object(solve, "solve", solve_in_child):
        yield


def solve_in_child(request, context, preferred=(), runtimes=()):
    context = replace(context, environ=dict(context.environ), report=str)
    output = subprocess.check_output(
        [sys.executable, "-m", __name__],
        input=pickle.dumps((request, context, list(preferred), list(runtimes))),
        cwd=Path(__file__).parents[2],
    )
    error_type, result = pickle.loads(output)
    if error_type:
        raise error_type(result["thing"], result["cause"], next=result["next"], **result["data"])
    return result


if __name__ == "__main__":
    try:
        reply = None, solve.solve(*pickle.load(sys.stdin.buffer))
    except SteadError as error:
        reply = type(error), vars(error)
    pickle.dump(reply, sys.stdout.buffer)
    sys.stdout.flush()
    os._exit(0)  # py-rattler's threads can crash an interpreter that is shutting down.
