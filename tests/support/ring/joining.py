"""Helpers for tests in which new hosts join a ring of real supervisors."""

from __future__ import annotations

import os
import subprocess
import sys
from contextlib import AbstractContextManager
from pathlib import Path

from hart.keys.cache import KeyCache, generate_ring_key
from hart.root import Root
from tests.support import forked
from tests.support.ports import free_port
from tests.support.supervisor.real_supervisor import RealSupervisor, run_supervisor

STEAD = str(Path(sys.executable).with_name("stead"))
LOCAL = ("--local-gossip-mode", "--no-mdns", "--network=local", "--listen-http=127.0.0.1:0")
KEY = generate_ring_key("prod", "20260101000000")


def get_gossip_address(host: RealSupervisor) -> str:
    address: str = host.send_command("ring status")["address"]
    return address


def running_member(path: Path, *options: str) -> AbstractContextManager[RealSupervisor]:
    """Return a context manager that runs a supervisor that already has the ring key."""
    root = Root(path)
    KeyCache(root.keys).store(KEY)
    # Use a fixed port, so that the address survives a restart.
    return run_supervisor(root, f"--listen-gossip=127.0.0.1:{free_port()}", *LOCAL[1:], *options)


def stead(host: RealSupervisor, *arguments: str) -> subprocess.CompletedProcess[str]:
    return forked.stead(
        *arguments, env={**os.environ, "STEAD_ROOT": str(host.root.path)}, timeout_s=60
    )


def read_stderr_until(command: list[str], environ: dict[str, str], expected: str) -> str:
    """Run a command until its stderr contains `expected`, then terminate it and return stderr."""
    text = ""
    with subprocess.Popen(
        command, env={**os.environ, **environ}, stderr=subprocess.PIPE, text=True
    ) as process:
        assert process.stderr is not None
        try:
            while expected not in text:
                line = process.stderr.readline()
                assert line, f"the command exited without printing {expected!r}: {text}"
                text += line
        finally:
            process.terminate()
    return text


def read_journal_text(host: RealSupervisor) -> str:
    return host.settings.journal.read_text()
