"""End-to-end tests of `svc load --with-needs` with real Redis, PostgreSQL and MariaDB servers.

The option also loads the database that an application needs.
"""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
from pathlib import Path
from urllib.request import Request, urlopen

import pytest

from hart.root import Root
from tests.support.paths import PROJECT
from tests.support.plans.packages import (
    share_downloads,
)
from tests.support.plans.unprivileged_user import get_unprivileged_prefix
from tests.support.ports import free_port
from tests.support.supervisor.real_supervisor import STEAD, run_supervisor

pytestmark = [pytest.mark.slow, pytest.mark.network, pytest.mark.timeout(1400)]
APPLICATIONS = {"chat": ("node", "npm"), "notes": ("python3",), "orders": ("php",)}


def build_environ(root: Root) -> dict[str, str]:
    clean = {
        name: value for name, value in os.environ.items() if not name.startswith(("STEAD_", "HAB_"))
    }
    return clean | {
        "STEAD_ROOT": str(root.path),
        "STEAD_ORIGIN": "me",
        "STEAD_PACKAGE_FORMAT": "stead",
        "STEAD_COMPRESSION": "1",
    }


@pytest.mark.parametrize("name", APPLICATIONS)
def test_application_stores_data_in_its_automatically_loaded_database(
    name: str, tmp_path: Path
) -> None:
    """The data survives a restart. The generated password appears in no log or command line."""
    if missing := [
        program for program in (*APPLICATIONS[name], "apt-get") if shutil.which(program) is None
    ]:
        pytest.skip(f"{', '.join(missing)} not found on PATH")
    directory, root = tmp_path / name, Root(tmp_path / "root")
    shutil.copytree(PROJECT / "tests/builder/applications" / name, directory)
    share_downloads(root)

    def stead(*args: str, stdin: str = "") -> str:
        command = [*get_unprivileged_prefix(), *STEAD, *args]
        result = subprocess.run(
            command,
            cwd=directory,
            env=build_environ(root),
            input=stdin,
            capture_output=True,
            text=True,
            check=False,
        )
        assert result.returncode == 0, result.stdout + result.stderr
        return result.stdout + result.stderr

    stead("origin", "key", "generate", "me")
    stead("plan", "init")
    stead("pkg", "build")
    stead("pkg", "install", *map(str, (directory / "results").glob("*.hart")))
    with run_supervisor(root, "--http-disable", within=get_unprivileged_prefix()) as host:
        port = free_port()  # Another test may use the default port.
        stead("config", "apply", f"{name}.default", stdin=f"port = {port}")
        load_output = stead("svc", "load", f"me/{name}", "--with-needs", "--wait", "600")
        with urlopen(
            Request(
                f"http://127.0.0.1:{port}/", data=b"stored", headers={"Content-Type": "text/plain"}
            ),
            timeout=20,
        ):
            pass
        # Restart the database first, because the application connects at startup.
        services = sorted((row["service"] for row in host.send_command("status")), reverse=True)
        assert len(services) == 2
        stead("svc", "restart", *services)
        host.until_state(name, "ready")
        with urlopen(f"http://127.0.0.1:{port}/", timeout=20) as response:
            assert json.load(response) == ["stored"]
        (password,) = set(
            re.findall(r"\b[0-9a-f]{64}\b", (root.service(name) / "hooks/run").read_text())
        )
        commands = subprocess.run(
            ["ps", "-ww", "-eo", "args"], capture_output=True, text=True, check=True
        ).stdout
        logs = "".join(stead("svc", "logs", service) for service in services)
        assert (
            password
            not in load_output
            + commands
            + logs
            + host.log()
            + host.settings.journal.read_text()
            + stead("export")
        )
