"""Tests for `stead pipeline show` and `stead pkg where`, which show where releases run.

The test uses a real depot (package server) and a real supervisor that reports to it.
"""

from __future__ import annotations

import json
import subprocess
from pathlib import Path
from typing import Any

import pytest

from hart.root import Root
from tests.support import forked
from tests.support.ring.queries import EPHEMERAL_PORTS, read_journal_entries
from tests.support.supervisor.real_depot import TestDepot, depot
from tests.support.supervisor.real_supervisor import run_supervisor

pytestmark = pytest.mark.slow
OLD, NEW = "t/web/1.0.0/20260101000000", "t/web/1.1.0/20260102000000"


def test_pipeline_combines_depot_channels_with_running_hosts(tmp_path: Path) -> None:
    """If either the depot or the supervisor is unavailable, the other one's data is still shown."""
    root = Root(tmp_path / "h1")
    with depot(tmp_path / "depot") as depot_server:
        for release, channel in ((OLD, "stable"), (NEW, "beta")):
            depot_server.publish(release, channel)
        depot_server.install_key_in(root)
        env = {**depot_server.env, "STEAD_ROOT": str(root.path)}

        def run(*arguments: str, **extra_env: str) -> subprocess.CompletedProcess[str]:
            return forked.stead(*arguments, env={**env, **extra_env})

        def show_pipeline(**extra_env: str) -> tuple[list[Any], dict[str, str]]:
            """Return (release, channels, host count) rows and the unavailable data sources."""
            result = run("pipeline", "show", "t/web", "--json", **extra_env)
            assert result.returncode == 0, result.stderr
            pipeline = json.loads(result.stdout)
            rows = [
                (row["package"], [entry["channel"] for entry in row["channels"]], len(row["hosts"]))
                for row in pipeline["releases"]
            ]
            return rows, pipeline["missing"]

        # At first only the depot is running.
        assert "no ring reports" in run("pkg", "where", "t/web").stderr
        published = [(NEW, ["beta"], 0), (OLD, ["stable"], 0)]
        rows, missing = show_pipeline()
        assert (rows, list(missing)) == (published, ["hosts"])
        depot_env = {name: depot_server.env[name] for name in ("STEAD_DEPOT_URL", "STEAD_TOKEN")}
        with run_supervisor(root, *EPHEMERAL_PORTS, "--report-releases", env=depot_env) as host:
            assert run("svc", "load", "t/web", "--wait", "60").returncode == 0
            assert show_pipeline() == ([published[0], (OLD, ["stable"], 1)], {})
            assert "ready since 20" in run("pipeline", "show", "t/web").stdout
            # With an unreachable depot, only the running release is known.
            rows, missing = show_pipeline(STEAD_DEPOT_URL="http://127.0.0.1:1")
            assert (rows, list(missing)) == ([(OLD, [], 1)], ["depot"])
            assert run("pipeline", "show", "t/none").returncode == 5  # Not found.
            host.until("the host has reported to the depot", lambda: find_hosts(depot_server, OLD))
            check_running_release_is_protected(depot_server, run)
            assert [
                line["because"]
                for line in read_journal_entries(host)
                if line["subject"] == "running releases"
            ] == ["reported to the depot"]


def find_hosts(depot_server: TestDepot, ident: str) -> list[Any]:
    """Return the rows of `stead pkg where`."""
    rows: list[Any] = json.loads(depot_server.stead("pkg", "where", ident, "--json"))
    return rows


def check_running_release_is_protected(depot_server: TestDepot, run: Any) -> None:
    """Check that the depot knows that OLD is running, and deletes it only with --running."""
    (row,) = find_hosts(depot_server, "t/web/1.0.0")
    # `since` is a timestamp, so it starts with the century.
    assert (row["package"], row["needs"], row["since"][:2]) == (OLD, [OLD], "20")
    assert find_hosts(depot_server, NEW) == []
    assert (
        f"no reporting host runs {NEW} or a release that depends on it (searched origins: t)"
        in run("pkg", "where", NEW).stderr
    )
    depot_server.demote(OLD)
    refused = run("pkg", "delete", OLD)
    # Exit code 3 means invalid input.
    assert (refused.returncode, "runs on" in refused.stderr) == (3, True), refused.stderr
    assert f"stead pkg delete {OLD} --running" in refused.stderr
    assert run("pkg", "delete", OLD, "--running").returncode == 0
