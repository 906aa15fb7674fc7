"""Sample data and helpers for tests that fetch dependencies with real package managers."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import pytest

from builder.source.scheme import FetchContext

FETCH_CONTEXT = FetchContext(plan_dir=Path("/plan"), cache=Path("/cache"), environ={})
needs_npm = pytest.mark.skipif(shutil.which("npm") is None, reason="npm is not installed")
PACKAGE_JSON = json.dumps({"name": "shop", "version": "1.0.0", "dependencies": {"ms": "2.1.3"}})
SHA512 = (
    "sha512-6FlzubTLZG3J2a/NVCAleEhjzq5oxgHyaCU9yYXvcLsvoVaHJq/s5xXI6/XXP6tz7R9xAOtHnSO/"
    "tXtF3WRTlA=="
)
PLAN = """
    [package]
    name = "shop"
    version = "1"
    [build]
    network = false
    [[source]]
    folder = "."
    [[source]]
    lock = "{lock}"
    [steps]
    build = "{build}"
    install = 'cp node_modules/ms/index.js "$out/"'
    """


def install_package_manager(package: str, base: Path) -> dict[str, str]:
    """Install a package manager under `base` and return an environment with it on PATH."""
    # These two need their install scripts, which select the binary for this platform.
    scripts = [] if package in {"pnpm@12", "bun"} else ["--ignore-scripts"]
    argv = ["npm", "install", "--prefix", str(base), *scripts, "--no-audit", "--no-fund", package]
    subprocess.run(argv, capture_output=True, check=True)
    return dict(os.environ) | {"PATH": f"{base}/node_modules/.bin:{os.environ['PATH']}"}


class QuietHandler(SimpleHTTPRequestHandler):
    # The base class defines the parameter name.
    def log_message(self, format: str, *args: Any) -> None:  # noqa: A002
        """Print nothing."""


@contextmanager
def package_server(directory: Path) -> Iterator[str]:
    """Serve a directory on loopback and yield its URL."""
    with ThreadingHTTPServer(
        ("127.0.0.1", 0), partial(QuietHandler, directory=str(directory))
    ) as server:
        thread = threading.Thread(target=server.serve_forever)
        thread.start()
        try:
            yield f"http://127.0.0.1:{server.server_port}"
        finally:
            server.shutdown()
            thread.join()
