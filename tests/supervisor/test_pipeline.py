"""`stead pipeline show` and `stead pkg where` with a real depot and a real supervisor."""

from __future__ import annotations

import json
import subprocess
from pathlib import Path
from typing import Any

import pytest

from hart.root import Root
from tests.support import forked
from tests.support.ring.queries import OWN_PORTS, journal
from tests.support.supervisor.real_depot import TestDepot, depot
from tests.support.supervisor.real_supervisor import supervised

pytestmark = pytest.mark.slow
OLD, NEW = "t/web/1.0.0/20260101000000", "t/web/1.1.0/20260102000000"


def test_releases_are_followed_from_the_depot_to_their_hosts(tmp_path: Path) -> None:
    """Without one of both the other is shown. The depot keeps what runs."""
    root = Root(tmp_path / "h1")
    with depot(tmp_path / "depot") as packages:
        for release, channel in ((OLD, "stable"), (NEW, "beta")):
            packages.publish(release, channel)
        packages.trusted_by(root)
        env = {**packages.env, "STEAD_ROOT": str(root.path)}

        def run(*arguments: str, **more: str) -> subprocess.CompletedProcess[str]:
            return forked.stead(*arguments, env={**env, **more})

        def shown(**more: str) -> tuple[list[Any], dict[str, str]]:
            done = run("pipeline", "show", "t/web", "--json", **more)
            assert done.returncode == 0, done.stderr
            found = json.loads(done.stdout)
            rows = [
                (row["package"], [each["channel"] for each in row["channels"]], len(row["hosts"]))
                for row in found["releases"]
            ]
            return rows, found["missing"]

        assert "no ring reports" in run("pkg", "where", "t/web").stderr
        published = [(NEW, ["beta"], 0), (OLD, ["stable"], 0)]
        rows, missing = shown()
        assert (rows, list(missing)) == (published, ["hosts"])
        token = {name: packages.env[name] for name in ("STEAD_DEPOT_URL", "STEAD_TOKEN")}
        with supervised(root, *OWN_PORTS, "--report-releases", env=token) as host:
            assert run("svc", "load", "t/web", "--wait", "60").returncode == 0
            assert shown() == ([published[0], (OLD, ["stable"], 1)], {})
            assert "ready since 20" in run("pipeline", "show", "t/web").stdout
            rows, missing = shown(STEAD_DEPOT_URL="http://127.0.0.1:1")
            assert (rows, list(missing)) == ([(OLD, [], 1)], ["depot"])
            assert run("pipeline", "show", "t/none").returncode == 5
            host.until("the depot knows what runs", lambda: where(packages, OLD))
            check_kept(packages, run)
            assert [
                line["because"] for line in journal(host) if line["subject"] == "running releases"
            ] == ["reported to the depot"]


def where(packages: TestDepot, ident: str) -> list[Any]:
    found: list[Any] = json.loads(packages.stead("pkg", "where", ident, "--json"))
    return found


def check_kept(packages: TestDepot, run: Any) -> None:
    (row,) = where(packages, "t/web/1.0.0")
    assert (row["package"], row["needs"], row["since"][:2]) == (OLD, [OLD], "20")
    assert where(packages, NEW) == []
    assert (
        f"no reporting host runs {NEW} or a release that depends on it (searched origins: t)"
        in run("pkg", "where", NEW).stderr
    )
    packages.demote(OLD)
    refused = run("pkg", "delete", OLD)
    assert (refused.returncode, "runs on" in refused.stderr) == (3, True), refused.stderr
    assert f"stead pkg delete {OLD} --running" in refused.stderr
    assert run("pkg", "delete", OLD, "--running").returncode == 0
