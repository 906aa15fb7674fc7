"""Trace the critical path of a command: its longest chain of sequential requests to hosts.

When run as a script, this module runs the interpreter's installed Stead and writes the chain to the
file named by $TRACE.
"""

import json
import os
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from contextvars import ContextVar, copy_context
from pathlib import Path
from unittest.mock import patch

from stead import main
from stead.hosts.connection import Agent
from stead.hosts.host import HostConnection
from stead.hosts.operations import BuildPackage
from stead.hosts.ssh import Ssh
from supervisor.fleet.messages import AwaitFleet
from supervisor.model.messages.deploy import StartRollout

BUILD = BuildPackage.wire_name()
ROLLOUTS = (StartRollout.command_name(), AwaitFleet.command_name())
CHAIN = ContextVar("chain", default=())


class BranchingPool(ThreadPoolExecutor):
    """A pool whose tasks extend copies of the caller's chain. The caller keeps the longest."""

    contexts = ()

    def submit(self, work, *arguments):
        self.contexts += (copy_context(),)
        return super().submit(self.contexts[-1].run, work, *arguments)

    def shutdown(self, **options):
        CHAIN.set(max([CHAIN.get(), *(context[CHAIN] for context in self.contexts)], key=len))
        super().shutdown(**options)


def record_calls(owner, name):
    method = getattr(owner, name)

    def record(self, *arguments, **options):
        label, started_at = f"ssh {name}", time.monotonic()
        if owner is Agent:
            label = getattr(arguments[0], "command", None) or arguments[0].wire_name()
        try:
            return method(self, *arguments, **options)
        finally:
            if isinstance(self, HostConnection | Ssh) or label == BUILD:
                CHAIN.set((*CHAIN.get(), (label, time.monotonic() - started_at)))

    return patch.object(owner, name, record)


@contextmanager
def trace_round_trips():
    """Yield a function that returns the name and duration of each request and build so far."""
    CHAIN.set(())
    with ExitStack() as stack:
        stack.enter_context(patch("stead.hosts.host.ThreadPoolExecutor", BranchingPool))
        for owner, name in ((Agent, "call"), (Ssh, "start"), (Ssh, "_probe")):
            stack.enter_context(record_calls(owner, name))
        yield CHAIN.get


if __name__ == "__main__":
    with trace_round_trips() as get_chain:
        try:
            main()
        finally:
            Path(os.environ["TRACE"]).write_text(json.dumps(get_chain()))
