"""Peak memory use while uploading, downloading, verifying and installing a large package."""

import os
import signal
import subprocess
import sys
import urllib.request
from pathlib import Path

import pytest

from tests.support.paths import PROJECT
from tests.support.ports import free_port
from tests.support.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]
PACKAGE_BYTES = 110_000_000
MEMORY_LIMIT_BYTES = 100_000_000

# This script runs a command, and writes its peak resident memory (VmHWM, in kB) to a file on exit.
MEASURE_SCRIPT = """
import atexit, pathlib, re, sys
import stead
status = pathlib.Path("/proc/self/status")
atexit.register(lambda: pathlib.Path(sys.argv[1]).write_text(re.search(r"VmHWM:\\s+(\\d+)", status.read_text())[1]))
stead.main(sys.argv[2:])
"""  # noqa: E501

BUILD_PACKAGE_SCRIPT = """
import pathlib, random, sys
from hart.artifact import sign_payload
from hart.archive.pack import pack
from tests.support.packages.building import KEY, ident, metadata, write_tree
home, size = pathlib.Path(sys.argv[1]), int(sys.argv[2])
tree, large = home / "tree", ident("large")
tree.mkdir()
write_tree(tree, {"bin/x": b"#!/bin/sh\\n"}, metadata(large), signed=False)
rng = random.Random(1)
with (tree / "blob").open("wb") as blob:
    for _ in range(size // 1_000_000):
        blob.write(rng.randbytes(1_000_000))
with (home / "payload").open("wb") as out:
    pack(tree, large, out, mtime=1_700_000_000, level=0)
sign_payload(home / "payload", home / "large.hart", KEY)
(home / "key.pub").write_text(KEY.public.text())
"""


class MemoryMeter:
    """A command runner that records each command's peak resident memory in bytes."""

    def __init__(self, home: Path) -> None:
        self.home = home
        self.peaks: dict[str, int] = {}

    def build_command(self, name: str, *args: str, **env: str) -> list[str]:
        return [sys.executable, "-c", MEASURE_SCRIPT, str(self.home / f"{name}.peak"), *args]

    def build_environment(self, root: str, **variables: str) -> dict[str, str]:
        inherited = {
            name: value
            for name, value in os.environ.items()
            if not name.startswith(("STEAD_", "HAB_"))
        }
        return inherited | {"STEAD_ROOT": str(self.home / root)} | variables

    def run(self, name: str, *args: str, root: str, stdin: str = "", **env: str) -> str:
        """Run `stead` with `args`, and record its peak memory under the label `name`."""
        result = subprocess.run(
            self.build_command(name, *args),
            env=self.build_environment(root, **env),
            input=stdin,
            capture_output=True,
            text=True,
            timeout=300,
            check=False,
        )
        assert result.returncode == 0, result.stderr
        self.record_peak(name)
        return result.stdout

    def record_peak(self, name: str) -> None:
        self.peaks[name] = int((self.home / f"{name}.peak").read_text()) * 1024


def test_no_process_needs_more_than_100_mb_for_a_110_mb_package(tmp_path: Path) -> None:
    """Packages are streamed, so no process holds a whole package in memory."""
    subprocess.run(
        [sys.executable, "-c", BUILD_PACKAGE_SCRIPT, str(tmp_path), str(PACKAGE_BYTES)],
        check=True,
        timeout=300,
        cwd=PROJECT,
    )
    artifact, key = str(tmp_path / "large.hart"), (tmp_path / "key.pub").read_text()
    assert Path(artifact).stat().st_size > PACKAGE_BYTES
    meter = MemoryMeter(tmp_path)
    url = f"http://127.0.0.1:{free_port()}"
    serve = meter.build_command("serve", "depot", "serve", "--listen", url.removeprefix("http://"))
    with (tmp_path / "depot.log").open("wb") as log:
        server = subprocess.Popen(
            serve, env=meter.build_environment("depot"), stdout=log, stderr=log
        )
    try:
        until(
            "the depot responds",
            lambda: urllib.request.urlopen(f"{url}/v1/status", timeout=5).status == 200,
        )
        token = meter.run(
            "token", "depot", "token", "create", "--account", "a", root="depot"
        ).strip()
        publisher = {"STEAD_DEPOT_URL": url, "STEAD_TOKEN": token}
        meter.run("create", "origin", "create", "acme", root="publisher", **publisher)
        for root in ("publisher", "host"):
            meter.run("import", "origin", "key", "import", root=root, stdin=key)
        meter.run("upload", "pkg", "upload", artifact, root="publisher", **publisher)
        meter.run(
            "promote",
            "pkg",
            "promote",
            "acme/large/1.0/20260102030405",
            "stable",
            root="publisher",
            **publisher,
        )
        meter.run("install", "pkg", "install", "acme/large", root="host", STEAD_DEPOT_URL=url)
        meter.run("verify", "pkg", "verify", artifact, root="host")
    finally:
        server.send_signal(signal.SIGTERM)
        assert server.wait(timeout=60) == 0, (tmp_path / "depot.log").read_text()
    meter.record_peak("serve")
    installed = next((tmp_path / "host" / "pkgs").glob("*/*/*/*/blob"))
    assert installed.stat().st_size == PACKAGE_BYTES
    print({name: f"{peak / 1e6:.0f} MB" for name, peak in meter.peaks.items()})
    assert {name: peak for name, peak in meter.peaks.items() if peak > MEMORY_LIMIT_BYTES} == {}
