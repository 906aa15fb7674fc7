"""A change that is requested during a rollback is queued, and starts after the rollback."""

from __future__ import annotations

from pathlib import Path

import pytest

from steadlib.errors import ConflictError
from tests.support.aws.instances import crash
from tests.support.fleet.fleet import GROUP, fleet

pytestmark = pytest.mark.slow

FIRST_RELEASE = "t/web/1.0/20260101000001"


def test_configuration_applied_during_a_rollback_is_rolled_out_afterwards(tmp_path: Path) -> None:
    """One host crashes while it is being updated. The rollback does not wait for that host."""
    with fleet(tmp_path, 3, deadline="20s", min_healthy_time="0.5s") as cluster:
        # This release becomes unhealthy four seconds after it starts.
        bad_release = cluster.install_release(2, fails="sickens", after_s=4.0)
        cluster.deploy(bad_release)
        cluster.until(
            "the second host is being updated",
            lambda: [row["step"] for row in cluster.status()["rows"]][:2] == ["done", "switching"],
        )
        crashed_host = cluster.find_member(cluster.status()["rows"][1]["host"])
        crash(crashed_host)
        survivors = [host for host in cluster.members if host is not crashed_host]
        cluster.until(
            "the rollback has started",
            lambda: cluster.status(survivors[0])["result"] == "turning back",
        )

        response = survivors[0].send_command(
            "config apply", group=GROUP, body=b'word = "later"\n', by="ann", wait_s=0
        )
        # The rollback is still running, and `next` describes the queued change.
        assert response["change"]["result"] == "turning back"
        assert response["change"]["next"].startswith("configuration 1, requested by ann@")
        with pytest.raises(ConflictError, match="is quarantined"):
            survivors[1].send_command("deploy start", group=GROUP, release=bad_release, by="bob")
        cluster.until(
            "the survivors run the first release",
            lambda: (
                {host.service_status("web")["release"] for host in survivors} == {FIRST_RELEASE}
            ),
        )
        cluster.until(
            "the survivors are ready",
            lambda: all(host.service_status("web")["ready"] for host in survivors),
        )

        cluster.until(
            "the queued change has started",
            lambda: cluster.status()["to"] == f"{FIRST_RELEASE} with configuration 1",
        )
        assert cluster.status()["next"] is None
        cluster.boot(crashed_host)
        assert cluster.wait_for_rollout()["result"] == "done", cluster.format_status()
        assert cluster.all_serve(FIRST_RELEASE)
        assert [
            host.send_command("config show", target=GROUP)["config"]["word"]
            for host in cluster.members
        ] == ["later"] * 3
        history = cluster.watcher.send_command("deploy history", group=GROUP)["rows"]
        # The newest rollout is listed first.
        assert [row["result"] for row in history] == ["done", "rolled back"]
