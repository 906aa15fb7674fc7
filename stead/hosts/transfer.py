"""Copy files between this machine and the agents on other ones."""

from __future__ import annotations

import tempfile
from functools import partial
from pathlib import Path

from stead.hosts import operations
from stead.hosts.connection import Agent
from stead.hosts.protocol import CHUNK_SIZE, Operation


def upload(host: Agent, request: Operation[None], file: Path) -> None:
    with file.open("rb") as content:
        host.call(request, source=iter(partial(content.read, CHUNK_SIZE), b""))


def download(source: Agent, path: str, directory: Path) -> Path:
    """Copy a file from an agent into a directory of this machine, and return the copy."""
    file = directory / Path(path).name
    with file.open("wb") as sink:
        source.call(operations.ReadFile(path), sink=sink.write)
    return file


def copy_file(source: Agent, path: str, target: Agent, target_path: str) -> None:
    """Copy a file from one agent to another, through this machine unless they share a host."""
    if target.can_copy_from(source):
        target.call(operations.CopyFile(path, target_path))
        return
    with tempfile.TemporaryDirectory(prefix="stead-") as directory:
        upload(target, operations.WriteFile(target_path), download(source, path, Path(directory)))
