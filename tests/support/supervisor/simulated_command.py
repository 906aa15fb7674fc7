"""Run the `stead` CLI inside the test process, so that it can talk to a simulated supervisor."""

from __future__ import annotations

import gc
import io
import os
import subprocess
import sys
from collections.abc import Callable
from contextlib import redirect_stderr, redirect_stdout
from typing import Any
from unittest.mock import patch

import stead
from hart.root import Root
from supervisor.base.control import client


def run(
    root: Root, send_request: Callable[..., Any], arguments: tuple[str, ...], stdin: str
) -> subprocess.CompletedProcess[str]:
    """Run a command line, with `send_request` replacing the control socket client."""
    environ = {
        name: value for name, value in os.environ.items() if not name.startswith(("STEAD_", "HAB_"))
    }
    with (
        patch.object(client, "send_raw", send_request),
        patch.dict(os.environ, {**environ, "STEAD_ROOT": str(root.path)}, clear=True),
    ):
        return run_in_process(arguments, stdin)


def run_in_process(arguments: tuple[str, ...], stdin: str = "") -> subprocess.CompletedProcess[str]:
    stdin_stream = io.TextIOWrapper(io.BytesIO(stdin.encode()))
    out, err = (
        io.TextIOWrapper(io.BytesIO(), encoding="utf-8", write_through=True) for _ in range(2)
    )
    with patch.object(sys, "stdin", stdin_stream), redirect_stdout(out), redirect_stderr(err):
        threshold = gc.get_threshold()  # The CLI changes the threshold, so restore it afterwards.
        try:
            stead.main(list(arguments))
        except SystemExit as system_exit:
            code = system_exit.code
        finally:
            gc.set_threshold(*threshold)
    assert isinstance(code, int)
    return subprocess.CompletedProcess(
        ["stead", *arguments], code, _read_text(out), _read_text(err)
    )


def _read_text(stream: io.TextIOWrapper) -> str:
    buffer = stream.buffer
    assert isinstance(buffer, io.BytesIO)
    return buffer.getvalue().decode()
