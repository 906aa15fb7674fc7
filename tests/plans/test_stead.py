"""Stead from its own package: it upgrades itself while services run, and is process 1 of an
exported image.
"""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.support.builder.containers import Container, impossible
from tests.support.builder.exports import WEB
from tests.support.ports import free_port
from tests.support.waiting import until

PROJECT = Path(__file__).parents[2]
FIRST, SECOND = "20260102030405", "20260102030406"

pytestmark = [pytest.mark.network, pytest.mark.timeout(1200)]


class Host:
    """A root with Stead's own packages in two releases, and a service that is not installed by
    anything else.
    """

    def __init__(self, base: Path) -> None:
        self.base = base
        self.environment = {
            "PATH": os.environ["PATH"],
            "HOME": str(base),
            "STEAD_ROOT": str(base / "root"),
        }
        self.port = free_port()

    def checkout(self, *words: str) -> str:
        """A command of this checkout."""
        return self._run([sys.executable, "-P", "-m", "stead", *words], self.environment)

    def own(self, *words: str) -> str:
        """A command of the installed package, without any other Python."""
        return self._run(
            [str(self.base / "bin/stead"), *words], self.environment | {"PATH": "/usr/bin:/bin"}
        )

    def _run(self, words: list[str], environment: dict[str, str]) -> str:
        done = subprocess.run(
            words, env=environment, cwd=self.base, capture_output=True, text=True, check=False
        )
        assert done.returncode == 0, done.stderr
        return done.stdout

    def install(self, release: str) -> None:
        self.checkout(
            "pkg", "install", str(next(self.base.glob(f"results/stead-stead-*{release}*.hart")))
        )
        self.checkout("pkg", "binlink", "stead/stead", "--dest", str(self.base / "bin"), "--force")


@pytest.fixture(scope="module")
def host(tmp_path_factory: pytest.TempPathFactory) -> Host:
    made = Host(tmp_path_factory.mktemp("stead"))
    plan = made.base / "web"
    plan.mkdir()
    (plan / "plan.toml").write_text(WEB)
    (plan / "default.toml").write_text(f"port = {made.port}\n")
    for origin in ("stead", "acme"):
        made.checkout("origin", "key", "generate", origin)
    made.checkout("pkg", "build", str(plan), "--origin", "acme")
    made.checkout("pkg", "install", *map(str, made.base.glob("results/acme-web-*.hart")))
    for release in (FIRST, SECOND):
        made.checkout(
            "pkg",
            "build",
            str(PROJECT / "plans/stead"),
            "--release",
            release,
            "--format",
            "habitat",
            "--compression",
            "0",
        )
    made.install(FIRST)
    return made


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
    host: Host, supervisor: subprocess.Popen[bytes]
) -> None:
    def service() -> dict[str, Any]:
        (row,) = json.loads(host.own("svc", "status", "web", "--json"))
        return row  # type: ignore[no-any-return]

    host.own("sup", "status", "--wait", "60")
    host.own("svc", "load", "acme/web", "--wait", "60")
    before = service()
    host.install(SECOND)
    host.own("sup", "upgrade")
    after = service()
    assert (after["pid"], after["state"]) == (before["pid"], "ready")
    assert SECOND in Path(f"/proc/{supervisor.pid}/cmdline").read_text()


@pytest.mark.skipif(bool(impossible()), reason=impossible())
def test_an_exported_image_runs_its_service_and_stops_it(host: Host, tmp_path: Path) -> None:
    host.own("pkg", "export", "container", "acme/web", "-o", str(tmp_path / "web.tar"))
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
        first = container.first_process(unshare)
        healthy = container.run(first, *container.config["Healthcheck"]["Test"][1:])
        assert healthy.returncode == 0, healthy.stderr
        os.kill(first, signal.SIGTERM)
        assert unshare.wait(60) == 0
        assert b"web: down: SIGTERM" in (tmp_path / "output").read_bytes()
    finally:
        unshare.kill()
        unshare.wait()
