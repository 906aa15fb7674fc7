"""The command line in the process of the tests, so that a simulated supervisor can answer it."""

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
    root: Root, ask: Callable[..., Any], arguments: tuple[str, ...], stdin: str
) -> subprocess.CompletedProcess[str]:
    """`ask` takes the place of client.ask."""
    given = io.TextIOWrapper(io.BytesIO(stdin.encode()))
    out, err = (
        io.TextIOWrapper(io.BytesIO(), encoding="utf-8", write_through=True) for _ in range(2)
    )
    environ = {
        name: value for name, value in os.environ.items() if not name.startswith(("STEAD_", "HAB_"))
    }
    with (
        patch.object(client, "send_raw", ask),
        patch.object(sys, "stdin", given),
        patch.dict(os.environ, {**environ, "STEAD_ROOT": str(root.path)}, clear=True),
        redirect_stdout(out),
        redirect_stderr(err),
    ):
        threshold = gc.get_threshold()  # a command sets one for its short life
        try:
            stead.main(list(arguments))
        except SystemExit as end:
            code = end.code
        finally:
            gc.set_threshold(*threshold)
    assert isinstance(code, int)
    return subprocess.CompletedProcess(["stead", *arguments], code, _text(out), _text(err))


def _text(stream: io.TextIOWrapper) -> str:
    written = stream.buffer
    assert isinstance(written, io.BytesIO)
    return written.getvalue().decode()
