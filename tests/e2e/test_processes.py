"""One application with a web process, a worker and a job: from its Procfile to hosts that run all
of them as one service.
"""

from __future__ import annotations

import json
import os
import shutil
from pathlib import Path
from typing import Any
from urllib.request import urlopen

import pytest
from click.testing import CliRunner

from builder.cli import package, plan
from hart.installed.tree import InstalledTree
from hart.keys.cache import KeyCache, generate_signing_pair
from hart.root import Root
from steadlib.errors import ServiceError
from tests.support.builder.application_commands import APPLICATIONS
from tests.support.fleet.fleet import GROUP, Fleet, fleet
from tests.support.ports import free_port
from tests.support.supervisor.real_supervisor import Supervised, supervised
from tests.support.waiting import DEADLINE_S

# the first build of an interpreter fetches patchelf
pytestmark = [pytest.mark.slow, pytest.mark.network]

ALL = {"worker": "ready", "nightly": "scheduled"}


@pytest.fixture
def root(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Root:
    """With a key; the application's folder is the current one."""
    for variable in [name for name in os.environ if name.startswith(("STEAD_", "HAB_"))]:
        monkeypatch.delenv(variable)
    made = Root(tmp_path / "root")
    for name, value in {
        "STEAD_ROOT": str(made.path),
        "STEAD_ORIGIN": "me",
        "STEAD_PACKAGE_FORMAT": "stead",
    }.items():
        monkeypatch.setenv(name, value)
    keys = KeyCache(made.path / "cache/keys")
    keys.path.mkdir(parents=True, mode=0o700)
    keys.store_pair(generate_signing_pair("me", "20260101000000"))
    shutil.copytree(APPLICATIONS / "invoices", tmp_path / "invoices")
    monkeypatch.chdir(tmp_path / "invoices")
    return made


def build(root: Root) -> str:
    """Build and install the application; its release."""
    result = CliRunner().invoke(
        package.build, ["--json"], standalone_mode=False, catch_exceptions=False
    )
    built: dict[str, str] = json.loads(result.stdout)
    InstalledTree(root).install(Path(built["artifact"]), KeyCache(root.path / "cache/keys").public)
    return built["ident"]


def states(host: Supervised, name: str = "invoices") -> dict[str, str]:
    return {each["process"]: each["state"] for each in host.row(name).get("processes", [])}


def test_a_procfile_becomes_one_service(root: Root) -> None:
    """All processes have one database and one configuration, and go back together."""
    CliRunner().invoke(plan.plan_init, [], standalone_mode=False, catch_exceptions=False)
    first = build(root)
    port = free_port()
    user = root.user_config("invoices")
    user.parent.mkdir(parents=True)
    user.write_text(f"port = {port}\n")

    def shown() -> Any:
        with urlopen(f"http://127.0.0.1:{port}/", timeout=DEADLINE_S) as answer:
            return json.load(answer)

    with supervised(root, "--own-user") as host:
        host.load("me/invoices", wait_s=60)
        assert states(host) == ALL
        urlopen(f"http://127.0.0.1:{port}/", data=b"Ann", timeout=DEADLINE_S).close()
        host.until(
            "the worker has sent it",
            lambda: shown() == {"currency": "EUR", "invoices": [["Ann", "in EUR"]]},
        )
        assert (
            host.ask("run once", id="0123456789", ident="invoices", process="nightly")["exit_code"]
            == 0
        )
        assert "1 invoices" in (root.service("invoices") / "logs/process-nightly.log").read_text()
        pids = [each["pid"] for each in host.row("invoices")["processes"]]
        host.kill_supervisor()
        host.until("the next one finds them", lambda: states(host) == ALL)
        assert [each["pid"] for each in host.row("invoices")["processes"]] == pids
        host.apply("invoices.default", 1, 'currency = "CHF"')
        host.until("all run", lambda: states(host) == ALL and shown()["currency"] == "CHF")
        urlopen(f"http://127.0.0.1:{port}/", data=b"Bob", timeout=DEADLINE_S).close()
        host.until("the worker has it too", lambda: shown()["invoices"][1:] == [["Bob", "in CHF"]])
        Path("worker.py").write_text("raise SystemExit('no mail server')\n")
        build(root)
        with pytest.raises(ServiceError, match=r"rolled back to me/invoices/.*no mail server"):
            host.load("me/invoices", force=True, wait_s=60)
        host.until(
            "all run again",
            lambda: states(host) == ALL and host.row("invoices")["release"] == first,
        )
        assert len(shown()["invoices"]) == 2


def with_processes(made: Fleet, number: int, worker: str, release: str = "") -> str:
    """A release for all members, whose release hook notes where it has run."""
    ident = made.lay(number)
    for host in made.members:
        place = host.root.path / "pkgs" / ident
        notes = host.root.path.parent / "released"
        for name, text in {
            "process-worker": f"#!/bin/sh\n{worker}\n",
            "process-nightly": "#!/bin/sh\ntrue\n",
            "release": f"#!/bin/sh\necho {number} >>{notes}\n{release}\n",
        }.items():
            (place / "hooks" / name).write_text(text)
        with (place / "service.toml").open("a") as table:
            table.write('[process.worker]\n[process.nightly]\ncron = "0 3 * * *"\n')
    return ident


def test_all_processes_of_a_group_change_together(tmp_path: Path) -> None:
    """Three hosts: the first one runs the release hook for all, and a worker that crashes ends the
    rollout.
    """
    with fleet(tmp_path, 3, max_unavailable="2") as made:
        good = with_processes(made, 2, "exec sleep 1000")
        made.deploy(good)
        assert made.until_over()["result"] == "done", made.told()
        assert all(states(host, "web") == ALL for host in made.members)
        assert (tmp_path / "released").read_text() == "2\n"
        made.watcher.apply(GROUP, 1, 'word = "second"')
        made.until(
            "all have it",
            lambda: all(
                host.row("web")["config"] == 1 and states(host, "web") == ALL
                for host in made.members
            ),
        )
        made.deploy(with_processes(made, 3, "echo no mail server; exit 7"))
        found = made.until_over()
        assert found["result"] == "rolled back", made.told()
        assert "process worker" in found["because"]
        made.until(
            "all run again",
            lambda: (
                made.all_serve(good) and all(states(host, "web") == ALL for host in made.members)
            ),
        )
        assert (tmp_path / "released").read_text() == "2\n3\n"
        made.deploy(
            with_processes(made, 4, "exec sleep 1000", release="echo the table is locked; exit 4")
        )
        found = made.until_over()
        assert (found["result"], "the table is locked" in found["because"]) == (
            "rolled back",
            True,
        ), made.told()
        assert (tmp_path / "released").read_text() == "2\n3\n4\n"
