"""Tests for `stead sup upgrade`, which replaces Stead's own code while services keep running.

The holder, the parent process of all services, keeps its PID during an upgrade.
"""

from __future__ import annotations

import asyncio
import json
import subprocess
import sys
import threading
import urllib.request
from pathlib import Path
from typing import Self

import pytest

from hart.root import Root
from steadlib.errors import ServiceError
from steadlib.version import VERSION
from supervisor.holder.client.connection import HolderClient
from tests.support import forked
from tests.support.ports import free_port
from tests.support.supervisor.other_version import install_other_version
from tests.support.supervisor.real_supervisor import STEAD, install_package, run_supervisor

pytestmark = pytest.mark.slow

SERVER = """#!/bin/sh
exec python3 -c '
import http.server, itertools, threading, time
def count():
    for number in itertools.count(1):
        print(f"line {number}", flush=True)
        time.sleep(0.002)
class Answer(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200); self.send_header("Content-Length", "2"); self.end_headers(); self.wfile.write(b"ok")
    def log_message(self, *_):
        pass
threading.Thread(target=count, daemon=True).start()
http.server.ThreadingHTTPServer(("127.0.0.1", {{cfg.port}}), Answer).serve_forever()
'
"""  # noqa: E501


class LoadGenerator:
    """A client that sends requests continuously from a background thread."""

    def __init__(self, port: int) -> None:
        self.url, self.successes, self.failures = f"http://127.0.0.1:{port}/", 0, list[str]()
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._run)

    def __enter__(self) -> Self:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._stop.set()
        self._thread.join()

    def _run(self) -> None:
        while not self._stop.wait(0.005):
            try:
                with urllib.request.urlopen(self.url, timeout=5) as response:
                    self.successes += response.read() == b"ok"
            except OSError as error:
                self.failures.append(str(error))


@pytest.fixture
def root(tmp_path: Path) -> Root:
    return Root(tmp_path / "root")


def upgrade(program: str, root: Root, *options: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        [
            str(Path(sys.executable).with_name("stead")),
            "sup",
            "upgrade",
            "--json",
            f"--root={root.path}",
            f"--python={program}",
            *options,
        ],
        capture_output=True,
        text=True,
        timeout=120,
        check=False,
    )


def test_upgrade_and_downgrade_lose_no_requests_or_log_lines(root: Root, tmp_path: Path) -> None:
    port = free_port()
    files = {
        "service.toml": f'[ready]\ntcp = "127.0.0.1:{port}"\n',
        "hooks/run": SERVER,
        "config/service.json": "",
        "default.toml": f"port = {port}\n",
    }
    install_package(root, "t/web/1.0/20260101000000", files=files)
    install_package(root, "t/db/1.0/20260101000000")
    with run_supervisor(root, stead=STEAD) as host:
        rows = {name: host.load(f"t/{name}") for name in ("web", "db")}
        status = host.send_command("sup status")
        with LoadGenerator(port) as load:
            for version, program in (
                ("9.1", install_other_version(tmp_path, "9.1")),
                (status["version"], install_other_version(tmp_path, status["version"])),
            ):
                before = host.send_command("sup status")
                result = upgrade(program, root)
                assert result.returncode == 0, result.stderr
                # The report has the new version, the same holder, two services and no exited
                # process.
                change = json.loads(result.stdout)
                assert (
                    change["after"],
                    change["holder_pid"],
                    change["services"],
                    change["ended"],
                ) == (
                    version,
                    status["holder_pid"],
                    2,
                    [],
                )
                after = host.send_command("sup status")
                assert (after["version"], after["holder_version"], after["holder_pid"]) == (
                    version,
                    version,
                    status["holder_pid"],
                )
                assert after["pid"] != before["pid"]
                for name, row in rows.items():
                    host.until_state(name, "ready")
                    assert (
                        host.service_status(name)["pid"],
                        host.service_status(name)["restarts"],
                    ) == (row["pid"], 0)
        # The lower bounds here and below only prove that there was activity during the upgrades.
        assert load.successes > 50
        assert load.failures == []
        host.send_command("stop", name="web")
        lines = (root.service("web") / "logs" / "run.log").read_text().splitlines()
        numbers = [int(line.rpartition(" ")[2]) for line in lines if " line " in line]
        assert numbers == list(range(1, len(numbers) + 1))
        assert len(numbers) > 500


def test_changed_template_engine_does_not_restart_service(root: Root, tmp_path: Path) -> None:
    """The new version quotes differently, so the run hook is rewritten without a restart.

    A later configuration change still restarts the service.
    """
    install_package(root, "t/web/1.0/20260101000000")
    with run_supervisor(root, "--own-user", "--no-mdns", "--http-disable", stead=STEAD) as host:
        pid, run_hook = host.load("t/web")["pid"], root.service("web") / "hooks/run"
        assert f"exec {sys.executable} " in run_hook.read_text()
        program = install_other_version(tmp_path, "9.1")
        helpers = tmp_path / "9.1/hart/template/vocabulary.py"
        helpers.write_text(helpers.read_text().replace("shlex.quote(text)", "f\"'{text}'\""))
        original_program = install_other_version(tmp_path, VERSION)
        for next_program, text in (
            (program, f"exec '{sys.executable}' "),
            (original_program, f"exec {sys.executable} "),
        ):
            assert upgrade(next_program, root).returncode == 0
            host.until("the run hook is rewritten", lambda text=text: text in run_hook.read_text())
            assert host.until_state("web", "ready")["pid"] == pid
        host.apply("web.default", 1, 'word = "second"\n')
        host.until_restarted("web", pid)


def test_exit_code_of_a_timeout(root: Root, tmp_path: Path) -> None:
    program = install_other_version(tmp_path, "9.1")
    with run_supervisor(root, stead=STEAD):
        result = upgrade(program, root, "--wait=0.001")
        assert result.returncode == 7, result.stderr
        assert forked.stead("sup", "status", f"--root={root.path}", "--wait=60").returncode == 0


def test_failed_upgrade_is_reported_and_changes_nothing(root: Root, tmp_path: Path) -> None:
    """The upgrade fails if no supervisor is running or if the new holder cannot be imported."""
    program = install_other_version(tmp_path, "9.1")
    result = upgrade(program, root)
    assert result.returncode != 0
    assert "is not responding" in result.stderr
    install_package(root, "t/db/1.0/20260101000000")
    with run_supervisor(root, stead=STEAD) as host:
        row, status = host.load("t/db"), host.send_command("sup status")
        # Replace the new version's holder with a module that fails on import.
        supervisor = tmp_path / "9.1" / "supervisor"
        supervisor.unlink()
        (supervisor / "holder").mkdir(parents=True)
        (supervisor / "__init__.py").touch()
        (supervisor / "holder" / "__init__.py").touch()
        (supervisor / "holder" / "main.py").write_text("import nothing_like_this\n")

        async def upgrade_holder() -> None:
            client = await HolderClient.connect(host.settings.holder_socket)
            try:
                await client.upgrade_holder(program)
            finally:
                await client.close()

        with pytest.raises(ServiceError, match="No module named 'nothing_like_this'"):
            asyncio.run(upgrade_holder())
        after = host.send_command("sup status")
        assert (after["pid"], after["holder_pid"], host.service_status("db")["pid"]) == (
            status["pid"],
            status["holder_pid"],
            row["pid"],
        )
