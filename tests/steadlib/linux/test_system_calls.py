"""Tests for the pidfd and memfd wrappers, on Python builds with and without native support."""

import os
import re
import select
import signal
import subprocess
from pathlib import Path

import pytest

from steadlib.linux.system_calls import memfd_create, pidfd_open, pidfd_send_signal

PROJECT = Path(__file__).resolve().parents[3]


@pytest.fixture(params=["complete", "compiled for old systems"])
def python_build(request, monkeypatch):
    if request.param != "complete":
        for name in ("os.pidfd_open", "os.memfd_create", "signal.pidfd_send_signal"):
            monkeypatch.delattr(name, raising=False)


@pytest.mark.usefixtures("python_build")
def test_pidfd_signals_a_process_until_it_exits():
    with subprocess.Popen(["sleep", "60"]) as child:
        pidfd = pidfd_open(child.pid)
        assert not os.get_inheritable(pidfd)
        pidfd_send_signal(pidfd, signal.SIGUSR1)
        assert select.select([pidfd], [], [], 30)[0]
        assert child.wait() == -signal.SIGUSR1
    with pytest.raises(ProcessLookupError):
        pidfd_send_signal(pidfd, 0)
    with pytest.raises(ProcessLookupError):
        pidfd_open(child.pid)
    os.close(pidfd)


@pytest.mark.usefixtures("python_build")
def test_memfd_is_usable_and_not_inheritable():
    with open(memfd_create("stead"), "w+b", buffering=0) as file:
        file.write(b"value")
        assert (os.pread(file.fileno(), 9, 0), os.get_inheritable(file.fileno())) == (
            b"value",
            False,
        )


def test_other_modules_use_the_wrappers():
    direct_call = re.compile(r"\b(?:os|signal)\.(?:pidfd_\w+|memfd_create|P_PIDFD|MFD_\w+)")
    files = (
        file
        for part in ("hart", "builder", "depot", "supervisor", "stead", "steadlib")
        for file in (PROJECT / part).rglob("*.py")
    )
    assert [file.name for file in files if direct_call.search(file.read_text())] == [
        "system_calls.py"
    ]
