"""Fixtures for tests of isolation between services that run as separate system users.

The sample service puts a secret in its environment, its data directory and /tmp, so tests can check
that another service cannot read them.
"""

from __future__ import annotations

import os
import pwd
import subprocess
from collections.abc import Iterator
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from hart.root import Root
from hart.runtime.private_view import find_view_obstacle
from steadlib.linux.service_user import list_service_users
from tests.support.supervisor.real_supervisor import install_package

# The users are real, so their names must not collide with those of another test process.
BANK, BLOG = (f"{name}{os.getpid()}" for name in ("bank", "blog"))
RUN = """#!/bin/sh
export API_KEY=secret-{{pkg.name}}
[ -e data/note ] || echo secret-data > data/note
echo secret-tmp > /tmp/note-{{pkg.name}}
exec sleep 600
"""


@pytest.fixture
def root() -> Iterator[Root]:
    """Yield a root directory that other users can enter, and delete service users afterwards."""
    if obstacle := find_view_obstacle():
        pytest.skip(obstacle)
    with TemporaryDirectory() as directory:  # Other users cannot enter pytest's directories.
        Path(directory).chmod(0o711)
        root = Root(Path(directory, "root"))
        yield root
        for user in list_service_users(root.path / "svc"):
            subprocess.run(["userdel", user], check=True)


def install_service(
    root: Root, name: str, settings: str = "", files=None, version: int = 1, **metafiles
):
    """Install the sample service as `t/<name>`, with `settings` added to its service.toml."""
    ready = "[ready]\nexec = 'test -e /tmp/note-{{pkg.name}}'\ninterval_s = 0.05\n"
    content = {"hooks/run": RUN, "service.toml": settings + ready, **(files or {})}
    return install_package(
        root, f"t/{name}/{version}/20260101000000", files=content, metafiles=metafiles
    )


def get_owner(path: Path) -> str:
    return pwd.getpwuid(path.stat().st_uid).pw_name
