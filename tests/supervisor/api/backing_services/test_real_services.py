"""Applications that need Redis, PostgreSQL and MariaDB, from their folder to stored data, with one
command for all services.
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
from tests.support.plans.another_user import another_user
from tests.support.ports import free_port
from tests.support.supervisor.real_supervisor import STEAD, supervised

pytestmark = [pytest.mark.slow, pytest.mark.network, pytest.mark.timeout(1400)]
APPLICATIONS = {"chat": ("node", "npm"), "notes": ("python3",), "orders": ("php",)}


def environment(root: Root) -> dict[str, str]:
    clean = {
        name: value for name, value in os.environ.items() if not name.startswith(("STEAD_", "HAB_"))
    }
    return clean | {
        "STEAD_ROOT": str(root.path),
        "STEAD_ORIGIN": "me",
        "STEAD_PACKAGE_FORMAT": "stead",
    }


@pytest.mark.parametrize("name", APPLICATIONS)
def test_an_application_stores_and_reads_after_one_command(name: str, tmp_path: Path) -> None:
    """Its password is generated, and stands in no log and no command line. What it stores is there
    after a restart of all services.
    """
    if missing := [
        program for program in (*APPLICATIONS[name], "apt-get") if shutil.which(program) is None
    ]:
        pytest.skip(f"{', '.join(missing)} not found on PATH")
    folder, root = tmp_path / name, Root(tmp_path / "root")
    shutil.copytree(PROJECT / "tests/builder/applications" / name, folder)

    def stead(*words: str, given: str = "") -> str:
        command = [*another_user(), *STEAD, *words]
        done = subprocess.run(
            command,
            cwd=folder,
            env=environment(root),
            input=given,
            capture_output=True,
            text=True,
            check=False,
        )
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout + done.stderr

    stead("origin", "key", "generate", "me")
    stead("plan", "init")
    stead("pkg", "build")
    stead("pkg", "install", *map(str, (folder / "results").glob("*.hart")))
    with supervised(root, "--http-disable", within=another_user()) as host:
        port = free_port()  # the usual one may belong to another test
        stead("config", "apply", f"{name}.default", given=f"port = {port}")
        told = stead("svc", "load", f"me/{name}", "--with-needs", "--wait", "600")
        with urlopen(
            Request(
                f"http://127.0.0.1:{port}/", data=b"stored", headers={"Content-Type": "text/plain"}
            ),
            timeout=20,
        ):
            pass
        # the application connects when it starts
        services = sorted((row["service"] for row in host.ask("status")), reverse=True)
        assert len(services) == 2
        stead("svc", "restart", *services)
        host.until_state(name, "ready")
        with urlopen(f"http://127.0.0.1:{port}/", timeout=20) as answer:
            assert json.load(answer) == ["stored"]
        (password,) = set(
            re.findall(r"\b[0-9a-f]{64}\b", (root.service(name) / "hooks/run").read_text())
        )
        commands = subprocess.run(
            ["ps", "-eo", "args"], capture_output=True, text=True, check=True
        ).stdout
        logs = "".join(stead("svc", "logs", service) for service in services)
        assert (
            password
            not in told
            + commands
            + logs
            + host.log()
            + host.settings.journal.read_text()
            + stead("export")
        )
