"""Run an S3-compatible object store on loopback: SeaweedFS if it is installed, otherwise moto."""

from __future__ import annotations

import os
import shutil
import socket
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from tempfile import mkdtemp
from urllib.request import Request, urlopen

import pytest

from tests.support.waiting import DEADLINE_S, until

PORT_OPTIONS = (
    "master.port",
    "master.port.grpc",
    "volume.port",
    "volume.port.grpc",
    "filer.port",
    "filer.port.grpc",
    "s3.port",
    "s3.port.grpc",
)


@contextmanager
def object_store() -> Iterator[str]:
    """Yield the URL of a store with the bucket `packages`, or skip if none is installed."""
    pytest.importorskip("obstore", reason="obstore is not installed")
    directory = Path(mkdtemp(prefix="stead-s3-"))
    try:
        program = shutil.which("weed")
        with _run_seaweedfs(program, directory) if program else _run_moto() as url:
            with urlopen(Request(f"{url}/packages", method="PUT"), timeout=DEADLINE_S):
                pass
            yield url
    finally:
        shutil.rmtree(directory)


@contextmanager
def _run_seaweedfs(program: str, directory: Path) -> Iterator[str]:
    data = directory / "data"
    data.mkdir()
    ports = dict(zip(PORT_OPTIONS, _free_ports(len(PORT_OPTIONS)), strict=True))
    options = [
        "-ip=127.0.0.1",
        "-ip.bind=127.0.0.1",
        f"-dir={data}",
        "-s3",
        "-master.volumeSizeLimitMB=64",
        "-volume.max=8",
    ]
    # Disable authentication and the Iceberg endpoint, which has a fixed port.
    options += ["-s3.iam=false", "-s3.port.iceberg=0"]
    with (directory / "log").open("wb") as log:
        command = [
            program,
            "server",
            *options,
            *(f"-{name}={port}" for name, port in ports.items()),
        ]
        # With AWS credentials in its environment, SeaweedFS would refuse all other clients.
        environ = {name: value for name, value in os.environ.items() if not name.startswith("AWS_")}
        process = subprocess.Popen(command, stdout=log, stderr=log, cwd=directory, env=environ)
    url = f"http://127.0.0.1:{ports['s3.port']}"
    try:

        def is_ready() -> bool:
            assert process.poll() is None, (directory / "log").read_text()
            return _is_responding(f"{url}/status")

        until(
            "the object store is ready",
            is_ready,
            retry_on=(),
            details=(directory / "log").read_text,
        )
        yield url
    finally:
        process.kill()  # A graceful shutdown takes 30 seconds.
        process.wait()


def _is_responding(url: str) -> bool:
    try:
        with urlopen(url, timeout=5):
            return True
    except OSError:
        return False


@contextmanager
def _run_moto() -> Iterator[str]:
    pytest.importorskip("moto", reason="neither SeaweedFS (weed) nor moto is installed")
    from tests.support.aws.fake_aws import moto

    with moto() as port:
        yield f"http://127.0.0.1:{port}"


def _free_ports(count: int) -> list[int]:
    with ExitStack() as stack:
        sockets = [stack.enter_context(socket.socket()) for _ in range(count)]
        for sock in sockets:
            sock.bind(("127.0.0.1", 0))
        return [int(sock.getsockname()[1]) for sock in sockets]
