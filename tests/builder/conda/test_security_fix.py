"""Follow the guide on security fixes, with a real advisory and depot, and constructed reports."""

import asyncio
import json
import subprocess
from urllib.request import urlopen

import pytest

from depot.client.api import Depot
from depot.client.lifecycle import report_running
from hart.package import read_artifact
from tests.support.builder.conda_mirror import render_plan
from tests.support.paths import PROJECT
from tests.support.supervisor.real_depot import depot
from tests.support.supervisor.real_supervisor import STEAD

pytestmark = pytest.mark.slow
WHERE = ("pkg", "where", "openssl>=3,<3.0.7")
AUDIT = ("pkg", "audit", "--running", f"--database={PROJECT}/tests/vectors/advisories")


async def report(server, release):
    hosts = {"a" * 32: {"name": "web1", "services": {"app.prod": release}}}
    async with Depot(server.url, token=server.env["STEAD_TOKEN"]) as client:
        await report_running(client, "a" * 32, {"releases": {}, "hosts": hosts})


def test_a_library_is_found_until_its_fix_runs(mirror, tmp_path):
    (plans := tmp_path / "plans").joinpath("app").mkdir(parents=True)
    (plans / "app/plan.toml").write_text(render_plan(["conda:openssl"]))
    with depot(tmp_path / "depot") as server:

        def run(*arguments, code=0):
            env = {**server.env, **mirror.environ, "STEAD_ORIGIN": "t"}
            # A fork would lack the solver's threads if an earlier test had started them.
            result = subprocess.run(
                [*STEAD, *arguments],
                env=env,
                cwd=plans,
                capture_output=True,
                text=True,
                check=False,
            )
            assert result.returncode == code, result.stderr
            return result.stdout

        def ship():
            run("pkg", "build", "--all")
            archives = sorted(plans.glob("results/*.hart"))
            run("pkg", "upload", *map(str, archives), "--channel", "stable")
            release = str(read_artifact(archives[-1]).metadata.ident)
            asyncio.run(report(server, release))
            return release

        run(*WHERE, code=5)
        mirror.add("openssl", "3.0.5")
        old = ship()
        with urlopen(f"{server.url}/pkgs/{old}") as page:
            assert b"<td>openssl</td><td>3.0.5</td>" in page.read()
        for command in (WHERE, AUDIT):
            assert "web1" in run(*command, code=12)
            answer = json.loads(run(*command, "--json", code=12))
            assert (answer["rebuild"], answer["unchecked_releases"]) == (["t/app"], [])
        run("pkg", "where", "opensl", code=5)
        run(*AUDIT[:-1], f"{AUDIT[-1]}/PYSEC-2023-62.json", code=12)  # OpenSSL needs NVD.
        mirror.add("openssl", "3.0.7")
        run("plan", "pin", "--all")
        ship()
        for command in (WHERE, AUDIT):
            assert json.loads(run(*command, "--json"))["services"] == []
