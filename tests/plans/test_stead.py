"""Tests for running Stead from its own package: self-upgrade, and as PID 1 of a container."""

from __future__ import annotations

import json
import os
import shutil
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.support.builder.containers import Container, find_container_obstacle
from tests.support.builder.exports import WEB_PLAN
from tests.support.builder.workshop import RELEASE, Workshop
from tests.support.plans.packages import (
    build_plan,
)
from tests.support.ports import free_port
from tests.support.waiting import until

NEXT_RELEASE = "20990102030405"

pytestmark = [pytest.mark.network, pytest.mark.timeout(1200)]


class Host:
    """A Stead root directory for Stead's own package and a web service."""

    def __init__(self, base: Path) -> None:
        self.base = base
        self.environment = {
            "PATH": os.environ["PATH"],
            "HOME": str(base),
            "STEAD_ROOT": str(base / "root"),
        }
        self.port = free_port()

    def run_from_source(self, *arguments: str) -> str:
        """Run `stead` from this source checkout, and return its stdout."""
        return self._run([sys.executable, "-P", "-m", "stead", *arguments], self.environment)

    def run_installed(self, *arguments: str) -> str:
        """Run `stead` from the installed package with a minimal PATH, and return its stdout."""
        return self._run(
            [str(self.base / "bin/stead"), *arguments], self.environment | {"PATH": "/usr/bin:/bin"}
        )

    def _run(self, arguments: list[str], environment: dict[str, str]) -> str:
        result = subprocess.run(
            arguments, env=environment, cwd=self.base, capture_output=True, text=True, check=False
        )
        assert result.returncode == 0, result.stderr
        return result.stdout

    def link_newest_release(self) -> None:
        self.run_from_source(
            "pkg", "binlink", "acme/stead", "--dest", str(self.base / "bin"), "--force"
        )


@pytest.fixture(scope="module")
def host(tmp_path_factory: pytest.TempPathFactory) -> Host:
    instance = Host(tmp_path_factory.mktemp("stead"))
    plan = instance.base / "web"
    plan.mkdir()
    (plan / "plan.toml").write_text(WEB_PLAN)
    (plan / "default.toml").write_text(f"port = {instance.port}\n")
    workshop = Workshop(instance.base)
    shutil.copytree(workshop.keys.path, workshop.root.keys)
    instance.run_from_source("pkg", "build", str(plan), "--origin", "acme")
    instance.run_from_source(
        "pkg", "install", *map(str, instance.base.glob("results/acme-web-*.hart"))
    )
    instance.run_from_source("pkg", "install", *map(str, build_plan("stead")))
    instance.link_newest_release()
    return instance


@pytest.fixture
def next_release(host: Host) -> Iterator[Path]:
    """Install a copy of Stead's package as a newer release, without linking its program."""
    (original,) = host.base.glob(f"root/pkgs/acme/stead/*/{RELEASE}")
    copy = original.with_name(NEXT_RELEASE)
    shutil.copytree(original, copy, symlinks=True, copy_function=os.link)
    # The files at the top hold the package's metadata, such as its name and its PATH.
    for file in filter(Path.is_file, original.iterdir()):
        (copy / file.name).unlink()
        content = file.read_bytes().replace(RELEASE.encode(), NEXT_RELEASE.encode())
        (copy / file.name).write_bytes(content)
    yield copy
    shutil.rmtree(copy)
    host.link_newest_release()


@pytest.fixture
def supervisor(host: Host) -> Iterator[subprocess.Popen[bytes]]:
    environment = host.environment | {"PATH": "/usr/bin:/bin"}
    with (host.base / "supervisor.log").open("wb") as log:
        process = subprocess.Popen(
            [host.base / "bin/stead", "sup", "run", "--own-user", "-D"],
            env=environment,
            stdout=log,
            stderr=log,
        )
    yield process
    process.send_signal(signal.SIGTERM)
    assert process.wait(60) == 0


def test_stead_upgrades_itself_from_its_own_package_while_services_run(
    host: Host, next_release: Path, supervisor: subprocess.Popen[bytes]
) -> None:
    def get_service_status() -> dict[str, Any]:
        (row,) = json.loads(host.run_installed("svc", "status", "web", "--json"))
        return row  # type: ignore[no-any-return]

    host.run_installed("sup", "status", "--wait", "60")
    host.run_installed("svc", "load", "acme/web", "--wait", "60")
    before = get_service_status()
    command_line = Path(f"/proc/{supervisor.pid}/cmdline")
    assert next_release.name not in command_line.read_text()
    host.link_newest_release()
    host.run_installed("sup", "upgrade")
    after = get_service_status()
    assert (after["pid"], after["state"]) == (before["pid"], "ready")
    # The supervisor has re-executed itself from the second release, keeping its PID.
    assert next_release.name in command_line.read_text()


@pytest.mark.skipif(bool(find_container_obstacle()), reason=find_container_obstacle())
def test_an_exported_image_runs_its_service_and_stops_it(host: Host, tmp_path: Path) -> None:
    host.run_installed("pkg", "export", "container", "acme/web", "-o", str(tmp_path / "web.tar"))
    container = Container(tmp_path / "web.tar", tmp_path / "run")
    unshare = container.start({"HAB_WEB": '{"port": 8085}'}, tmp_path / "output")
    try:
        until(
            "the service is ready",
            lambda: (
                b"ready: readiness probe passed: 127.0.0.1:8085"
                in (tmp_path / "output").read_bytes()
            ),
            retry_on=(),
            details=(tmp_path / "output").read_text,
        )
        init_pid = container.get_init_pid(unshare)
        health_check = container.run(init_pid, *container.config["Healthcheck"]["Test"][1:])
        assert health_check.returncode == 0, health_check.stderr
        os.kill(init_pid, signal.SIGTERM)
        assert unshare.wait(60) == 0
        assert b"web: down: SIGTERM" in (tmp_path / "output").read_bytes()
    finally:
        unshare.kill()
        unshare.wait()
