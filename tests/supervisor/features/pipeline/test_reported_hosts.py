"""Test what real supervisors tell the depot about a host that is off during a rollout."""

import json

import pytest

from tests.support import forked
from tests.support.fleet.fleet import fleet
from tests.support.fleet.web_service import install_web_release
from tests.support.supervisor.real_depot import depot
from tests.support.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]


def test_the_old_release_counts_until_the_last_host_has_updated(tmp_path):
    """The releases have no SBOMs, so the search lists each of them as unchecked."""
    with depot(tmp_path / "depot") as server:
        env = {name: server.env[name] for name in ("STEAD_DEPOT_URL", "STEAD_TOKEN")}

        def await_answer(releases, hosts):
            def has_answer():
                result = forked.stead("pkg", "where", "openssl", "--json", env=server.env)
                answer = json.loads(result.stdout) if result.returncode == 12 else {}
                return [*map(answer.get, ("unchecked_releases", "unreported_hosts"))] == [
                    releases,
                    hosts,
                ]

            until(f"the depot lists {releases} and {hosts}", has_answer, within_s=150, interval_s=3)

        with fleet(
            tmp_path,
            3,
            environ=lambda _: env,
            extra_arguments=["--report-releases"],
            hostnames="abcd",
        ) as cluster:
            old, new = (
                cluster.members[0].service_status("web")["release"],
                cluster.install_release(2),
            )
            install_web_release(cluster.watcher.root, 2)
            await_answer([old], [])
            cluster.members[2].stop()
            cluster.deploy(new)
            assert cluster.wait_for_rollout(within_s=120)["result"] == "done"
            await_answer([old, new], ["c"])
            cluster.boot(cluster.members[2])
            await_answer([new], [])
