"""End-to-end tests of a service that has a web process, a worker and a scheduled job."""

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
from tests.support.supervisor.real_supervisor import RealSupervisor, run_supervisor
from tests.support.waiting import DEADLINE_S

# These tests need the network because the first build of an interpreter downloads patchelf.
pytestmark = [pytest.mark.slow, pytest.mark.network]

EXPECTED_STATES = {"worker": "ready", "nightly": "scheduled"}


@pytest.fixture
def root(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Root:
    """Create a root with a signing key, and change into a copy of the sample application."""
    for variable in [name for name in os.environ if name.startswith(("STEAD_", "HAB_"))]:
        monkeypatch.delenv(variable)
    stead_root = Root(tmp_path / "root")
    for name, value in {
        "STEAD_ROOT": str(stead_root.path),
        "STEAD_ORIGIN": "me",
        "STEAD_PACKAGE_FORMAT": "stead",
    }.items():
        monkeypatch.setenv(name, value)
    keys = KeyCache(stead_root.path / "cache/keys")
    keys.path.mkdir(parents=True, mode=0o700)
    keys.store_pair(generate_signing_pair("me", "20260101000000"))
    shutil.copytree(APPLICATIONS / "invoices", tmp_path / "invoices")
    monkeypatch.chdir(tmp_path / "invoices")
    return stead_root


def build(root: Root) -> str:
    """Build and install the application, and return its ident."""
    result = CliRunner().invoke(
        package.build, ["--json"], standalone_mode=False, catch_exceptions=False
    )
    built: dict[str, str] = json.loads(result.stdout)
    InstalledTree(root).install(Path(built["artifact"]), KeyCache(root.path / "cache/keys").public)
    return built["ident"]


def get_process_states(host: RealSupervisor, name: str = "invoices") -> dict[str, str]:
    return {
        process["process"]: process["state"]
        for process in host.service_status(name).get("processes", [])
    }


def test_a_procfile_becomes_one_service(root: Root) -> None:
    """The processes share their database and configuration, and are rolled back together."""
    CliRunner().invoke(plan.plan_init, [], standalone_mode=False, catch_exceptions=False)
    first_release = build(root)
    port = free_port()
    user_config = root.user_config("invoices")
    user_config.parent.mkdir(parents=True)
    user_config.write_text(f"port = {port}\ncurrency = 'EUR'\n")

    def fetch_page() -> Any:
        with urlopen(f"http://127.0.0.1:{port}/", timeout=DEADLINE_S) as response:
            return json.load(response)

    with run_supervisor(root, "--own-user") as host:
        host.load("me/invoices", wait_s=60)
        assert get_process_states(host) == EXPECTED_STATES
        urlopen(f"http://127.0.0.1:{port}/", data=b"Ann", timeout=DEADLINE_S).close()
        host.until(
            "the worker has sent the invoice",
            lambda: fetch_page() == {"currency": "EUR", "invoices": [["Ann", "in EUR"]]},
        )
        assert (
            host.send_command("run once", id="0123456789", ident="invoices", process="nightly")[
                "exit_code"
            ]
            == 0
        )
        assert "1 invoices" in (root.service("invoices") / "logs/process-nightly.log").read_text()
        # The processes survive a crash of the supervisor.
        pids = [process["pid"] for process in host.service_status("invoices")["processes"]]
        host.kill_supervisor()
        host.until(
            "the new supervisor adopts the processes",
            lambda: get_process_states(host) == EXPECTED_STATES,
        )
        assert [process["pid"] for process in host.service_status("invoices")["processes"]] == pids
        # A configuration change reaches both the web process and the worker.
        host.apply("invoices.default", 1, 'currency = "CHF"')
        host.until(
            "the new currency is applied",
            lambda: (
                get_process_states(host) == EXPECTED_STATES and fetch_page()["currency"] == "CHF"
            ),
        )
        urlopen(f"http://127.0.0.1:{port}/", data=b"Bob", timeout=DEADLINE_S).close()
        host.until(
            "the worker uses the new currency",
            lambda: fetch_page()["invoices"][1:] == [["Bob", "in CHF"]],
        )
        # A broken worker rolls back the whole service, and the data stays.
        Path("worker.py").write_text("raise SystemExit('no mail server')\n")
        build(root)
        with pytest.raises(ServiceError, match=r"rolled back to me/invoices/.*no mail server"):
            host.load("me/invoices", force=True, wait_s=60)
        host.until(
            "all processes run the previous release",
            lambda: (
                get_process_states(host) == EXPECTED_STATES
                and host.service_status("invoices")["release"] == first_release
            ),
        )
        assert len(fetch_page()["invoices"]) == 2


def install_with_processes(cluster: Fleet, number: int, worker: str, release_hook: str = "") -> str:
    """Install a release with a worker and a job on all members. Its release hook logs each run."""
    ident = cluster.install_release(number)
    for host in cluster.members:
        package_dir = host.root.path / "pkgs" / ident
        hook_log = host.root.path.parent / "released"
        for name, text in {
            "process-worker": f"#!/bin/sh\n{worker}\n",
            "process-nightly": "#!/bin/sh\ntrue\n",
            "release": f"#!/bin/sh\necho {number} >>{hook_log}\n{release_hook}\n",
        }.items():
            (package_dir / "hooks" / name).write_text(text)
        with (package_dir / "service.toml").open("a") as table:
            table.write('[process.worker]\n[process.nightly]\ncron = "0 3 * * *"\n')
    return ident


def test_rollout_updates_all_processes_together(tmp_path: Path) -> None:
    """The release hook runs on only one host. A failing worker or hook causes a rollback."""
    with fleet(tmp_path, 3, max_unavailable="2") as cluster:
        good_release = install_with_processes(cluster, 2, "exec sleep 1000")
        cluster.deploy(good_release)
        assert cluster.wait_for_rollout()["result"] == "done", cluster.format_status()
        assert all(get_process_states(host, "web") == EXPECTED_STATES for host in cluster.members)
        # The file has the release number once for each run of the hook.
        assert (tmp_path / "released").read_text() == "2\n"
        cluster.watcher.apply(GROUP, 1, 'word = "second"')
        cluster.until(
            "all members use the new configuration",
            lambda: all(
                host.service_status("web")["config"] == 1
                and get_process_states(host, "web") == EXPECTED_STATES
                for host in cluster.members
            ),
        )
        # Release 3 has a failing worker.
        cluster.deploy(install_with_processes(cluster, 3, "echo no mail server; exit 7"))
        status = cluster.wait_for_rollout()
        assert status["result"] == "rolled back", cluster.format_status()
        assert "process worker" in status["because"]
        cluster.until(
            "all processes run the previous release",
            lambda: (
                cluster.all_serve(good_release)
                and all(
                    get_process_states(host, "web") == EXPECTED_STATES for host in cluster.members
                )
            ),
        )
        assert (tmp_path / "released").read_text() == "2\n3\n"
        # Release 4 has a failing release hook.
        cluster.deploy(
            install_with_processes(
                cluster, 4, "exec sleep 1000", release_hook="echo the table is locked; exit 4"
            )
        )
        status = cluster.wait_for_rollout()
        assert (status["result"], "the table is locked" in status["because"]) == (
            "rolled back",
            True,
        ), cluster.format_status()
        assert (tmp_path / "released").read_text() == "2\n3\n4\n"
