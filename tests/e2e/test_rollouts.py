"""End-to-end tests of rollouts with real supervisors.

A good release must reach every host without a failed request, and a bad release must be rolled
back. `Traffic` sends requests continuously through a load balancer. In the rollout status, each
row describes a host, and `because` explains the result.
"""

from __future__ import annotations

import os
import signal
import time
import tomllib
from contextlib import suppress
from pathlib import Path

import pytest

from steadlib.errors import ConflictError, InputError, ServiceError
from tests.support.fleet.balancer import Traffic
from tests.support.fleet.fleet import GROUP, Fleet, fleet, kill_supervisor
from tests.support.waiting import DEADLINE_S

pytestmark = pytest.mark.slow

FIRST_RELEASE = "t/web/1.0/20260101000001"


def send_traffic(cluster: Fleet) -> Traffic:
    return Traffic(cluster.gateways, members=len(cluster.members), rate=60)


def assert_rolled_back(
    cluster: Fleet, status: dict[str, object], traffic: Traffic, *, reason: str, detail: str = ""
) -> None:
    """Assert that the first batch failed and was rolled back without a failed request."""
    assert status["result"] == "rolled back", cluster.format_status()
    rows = status["rows"]
    assert isinstance(rows, list)
    failed = [row for row in rows if row["step"] == "failed"]
    # `turn` is the host's position in the rollout.
    assert [row["turn"] for row in failed] == [1], rows
    assert {row["step"] for row in rows} == {"failed", "unchanged"}
    explanation = str(status["because"])
    assert failed[0]["host"] in explanation
    assert reason in explanation, explanation
    assert detail in explanation, explanation
    cluster.until("all members serve the first release", lambda: cluster.all_serve(FIRST_RELEASE))
    assert traffic.report.failed == []
    assert traffic.report.max_unavailable <= 1


def test_good_release_rolls_out_to_one_member_at_a_time(tmp_path: Path) -> None:
    """No request fails, and the history records the author, the reason and each host's result."""
    with fleet(tmp_path, 4) as cluster:
        good_release = cluster.install_release(2)
        with send_traffic(cluster) as traffic:
            cluster.deploy(good_release, why="a release")
            status = cluster.wait_for_rollout(within_s=90)
        assert status["result"] == "done", cluster.format_status()
        assert cluster.all_serve(good_release)
        assert traffic.report.failed == []
        assert traffic.report.max_unavailable <= 1
        assert traffic.report.releases.keys() == {1, 2}, "requests went to one release only"
        # Each release must have served enough requests for the test to be meaningful.
        assert min(traffic.report.releases.values()) > 50
        # This member learns the result slightly later.
        cluster.wait_for_rollout(cluster.members[3])
        (row,) = cluster.members[3].send_command("deploy history", group=GROUP)["rows"]
        assert (row["result"], row["why"], row["by"].partition("@")[0], len(row["hosts"])) == (
            "done",
            "a release",
            "ann",
            4,
        )
        assert {member["step"] for member in row["hosts"]} == {"done"}


@pytest.mark.parametrize(
    ("behaviour", "deadline", "reason", "detail"),
    [
        ({"fails": "crash"}, "40s", "exited with code 1", "no such table"),
        ({"fails": "never ready"}, "4s", "did not pass its health-check period within 4 s", "503"),
        ({"fails": "sickens", "after_s": 1.5}, "40s", "unhealthy", "500"),
        ({"fails": "hangs"}, "4s", "did not pass its health-check period within 4 s", "init"),
    ],
    ids=["crashes", "never-ready", "sickens", "hangs-in-init"],
)
def test_bad_release_is_rolled_back_in_the_first_batch(
    tmp_path: Path, behaviour: dict[str, object], deadline: str, reason: str, detail: str
) -> None:
    """The status names the host, the failed check and its output. The release is quarantined."""
    with fleet(tmp_path, 2, deadline=deadline, min_healthy_time="3s") as cluster:
        bad_release = cluster.install_release(2, **behaviour)
        with send_traffic(cluster) as traffic:
            cluster.deploy(bad_release)
            status = cluster.wait_for_rollout()
            assert_rolled_back(cluster, status, traffic, reason=reason, detail=detail)
        with pytest.raises(ConflictError, match="quarantine"):
            cluster.deploy(bad_release)
        assert status["quarantine"][0]["release"] == bad_release


def test_release_that_becomes_unhealthy_later_is_rolled_back_on_all_hosts(tmp_path: Path) -> None:
    """Health is monitored throughout the rollout, also on hosts that are already updated."""
    with fleet(tmp_path, 4, min_healthy_time="0.5s") as cluster:
        bad_release = cluster.install_release(2, fails="sickens", after_s=3.0)
        cluster.deploy(bad_release)
        status = cluster.wait_for_rollout()
        assert status["result"] == "rolled back", cluster.format_status()
        cluster.until(
            "all members serve the first release", lambda: cluster.all_serve(FIRST_RELEASE)
        )


def test_rollout_waits_for_a_rebooting_host_and_then_completes(
    tmp_path: Path,
) -> None:
    """A stopped host counts as unavailable, so no other host is updated until it returns.

    The host keeps its new release and does not need a second rollout.
    """
    with fleet(tmp_path, 3, min_healthy_time="2s") as cluster:
        good_release = cluster.install_release(2)
        cluster.deploy(good_release)
        cluster.until(
            "one member is updated",
            lambda: "done" in [row["step"] for row in cluster.status()["rows"]],
        )
        host = cluster.find_member(
            next(row["host"] for row in cluster.status()["rows"] if row["step"] == "done")
        )
        host.stop()
        cluster.until(
            "the rollout waits for the stopped host",
            lambda: (
                "was stopped" in cluster.format_status() or "not serving" in cluster.format_status()
            ),
        )
        running = [member for member in cluster.members if member is not host]
        cluster.until("no member is being updated", lambda: not cluster.get_updating_host())
        time.sleep(2.0)
        assert not cluster.get_updating_host()
        assert all(member.service_status("web")["state"] == "ready" for member in running)
        cluster.boot(host)
        assert cluster.wait_for_rollout()["result"] == "done", cluster.format_status()
        assert cluster.all_serve(good_release)
        assert len(cluster.watcher.send_command("deploy history", group=GROUP)["rows"]) == 1


def test_invalid_configuration_is_rejected_and_unhealthy_one_is_rolled_back(tmp_path: Path) -> None:
    """A schema violation restarts nothing. A failed health check restores the previous version."""
    with fleet(tmp_path, 3, deadline="20s", min_healthy_time="1.5s") as cluster:
        send = cluster.members[0].send_command
        pids = [host.service_status("web")["pid"] for host in cluster.members]
        with pytest.raises(InputError, match="wrod"):
            send("config apply", group=GROUP, body=b'wrod = "x"\n', by="ann")
        assert [host.service_status("web")["pid"] for host in cluster.members] == pids
        with send_traffic(cluster) as traffic:
            response = send(
                "config apply", group=GROUP, body=b'word = "second"\n', by="ann", wait_s=60
            )
            assert response["change"]["result"] == "done", cluster.format_status()
            cluster.until(
                "all members use the new configuration",
                lambda: (
                    [host.service_status("web")["config"] for host in cluster.members] == [1, 1, 1]
                ),
            )
            with pytest.raises(ServiceError, match="rolled back"):
                # This setting fails the health check, so all hosts return to configuration version
                # 1.
                send("config apply", group=GROUP, body=b"poison = true\n", by="ann", wait_s=60)
            cluster.until(
                "all members use the previous configuration",
                lambda: (
                    [host.service_status("web")["config"] for host in cluster.members] == [1, 1, 1]
                ),
            )
        assert traffic.report.failed == []
        assert traffic.report.max_unavailable <= 1
        current = send("config show", target=GROUP)
        assert (current["config"]["word"], current["config"]["poison"]) == ("second", False)
        send("config apply", group=GROUP, body=b'word = "third"\n', by="ann", wait_s=60)
        current = send("config show", target=GROUP)
        # The new value is not merged into the version that was rolled back.
        assert (current["config"]["word"], current["config"]["poison"]) == ("third", False)


def test_release_and_configuration_roll_out_and_roll_back_together(tmp_path: Path) -> None:
    with fleet(tmp_path, 3, deadline="40s", min_healthy_time="1s") as cluster:
        # Only the new releases accept the key `colour`.
        text = b'word = "both"\ncolour = "red"\n'
        with pytest.raises(InputError, match="colour"):
            cluster.members[0].send_command("config apply", group=GROUP, body=text, by="ann")
        bad_release = cluster.install_release(2, fails="crash", extra_keys=("colour",))
        with send_traffic(cluster) as traffic:
            cluster.members[0].send_command(
                "deploy start", group=GROUP, release=bad_release, body=text, by="ann"
            )
            status = cluster.wait_for_rollout(cluster.members[0])
            assert_rolled_back(cluster, status, traffic, reason="exited with code 1")
        # Version 0 means that no configuration is applied.
        assert [host.service_status("web")["config"] for host in cluster.members] == [0, 0, 0]
        good_release = cluster.install_release(3, extra_keys=("colour",))
        status = cluster.members[1].send_command(
            "deploy start", group=GROUP, release=good_release, body=text, by="ann", wait_s=60
        )
        # This must succeed even if the request races with the end of the previous rollout.
        assert status["result"] == "done", cluster.format_status()
        assert cluster.all_serve(good_release)
        assert [
            host.send_command("config show", target=GROUP)["config"]["colour"]
            for host in cluster.members
        ] == ["red"] * 3


@pytest.mark.parametrize("victim", ["updating supervisor", "initiating supervisor"])
def test_rollout_survives_a_killed_supervisor(tmp_path: Path, victim: str) -> None:
    """A rollout has no coordinator, so a restarted supervisor resumes where it stopped."""
    with fleet(tmp_path, 3) as cluster:
        good_release = cluster.install_release(2)
        with send_traffic(cluster) as traffic:
            cluster.members[0].send_command(
                "deploy start", group=GROUP, release=good_release, by="ann"
            )
            cluster.until("a member is being updated", cluster.get_updating_host)
            host = (
                cluster.members[0]
                if victim == "initiating supervisor"
                else cluster.find_member(cluster.get_updating_host())
            )
            kill_supervisor(host)
            status = cluster.wait_for_rollout()
        assert status["result"] == "done", cluster.format_status()
        assert cluster.all_serve(good_release)
        assert traffic.report.failed == []
        assert traffic.report.max_unavailable <= 1


def test_other_hosts_keep_serving_when_the_updating_host_is_killed(tmp_path: Path) -> None:
    """The rollout stays open, reports the host as unreachable, and updates no other host."""
    # The long health-check period keeps the first host updating until it is killed.
    with fleet(tmp_path, 3, min_healthy_time="30s") as cluster:
        with send_traffic(cluster) as traffic:
            cluster.deploy(cluster.install_release(2))
            cluster.until("a member is being updated", cluster.get_updating_host)
            victim = cluster.find_member(cluster.get_updating_host())
            service_pid = victim.service_status("web")["pid"]
            # The holder is the parent process that would restart the supervisor.
            os.kill(victim.send_command("sup status")["holder_pid"], signal.SIGKILL)
            victim.process.wait(timeout=DEADLINE_S)
            # The service may be restarting and have no process.
            with suppress(ProcessLookupError, TypeError):
                os.kill(service_pid, signal.SIGKILL)
            cluster.until(
                "the host is reported as unreachable",
                lambda: "has been unreachable" in str(cluster.status()["because"]),
            )
        assert cluster.status()["open"]
        cluster.members.remove(victim)
        assert cluster.all_serve(FIRST_RELEASE)
        # Only connections to the killed host may break. `lost` counts them by port.
        victim_port = tomllib.loads(victim.root.user_config("web").read_text())["port"]
        assert traffic.report.lost.keys() <= {victim_port}
        assert traffic.report.succeeded > 0
        assert traffic.report.max_unavailable <= 1


def test_rollout_can_be_controlled_from_any_member(tmp_path: Path) -> None:
    """Two members alternately send hold, lift, pause, abort, retry and rollback commands."""
    with fleet(tmp_path, 3) as cluster:
        good_release, send_to_first, send_to_second = (
            cluster.install_release(2),
            cluster.members[0].send_command,
            cluster.members[1].send_command,
        )
        # A hold blocks the rollout until it is lifted.
        send_to_first("deploy hold", group=GROUP, by="ann", why="a match")
        send_to_first("deploy start", group=GROUP, release=good_release, by="ann")
        cluster.until(
            "the hold blocks the rollout", lambda: "frozen by ann" in cluster.format_status()
        )
        cluster.until(
            "the second member sees the hold",
            lambda: send_to_second("deploy status", group=GROUP)["frozen"],
        )
        send_to_second("deploy lift", group=GROUP, by="bob")
        cluster.until("a member is being updated", cluster.get_updating_host)
        # A pause lets the current host finish, and starts no other.
        send_to_second("deploy pause", group=GROUP, by="bob")
        cluster.until(
            "the rollout is paused",
            lambda: (
                "done" in cluster.format_status()
                and not cluster.get_updating_host()
                and cluster.status()["result"] == "paused"
            ),
        )
        time.sleep(1.0)
        steps = [row["step"] for row in cluster.status()["rows"]]
        assert steps.count("done") == 1, steps
        with pytest.raises(ConflictError, match="already paused"):
            send_to_first("deploy pause", group=GROUP, by="ann")
        # An abort reverts the updated host, and a retry then completes the rollout.
        send_to_first("deploy abort", group=GROUP, by="ann", why="no")
        status = cluster.wait_for_rollout(cluster.members[0])
        assert (status["result"], "aborted by ann" in status["because"]) == ("aborted", True)
        cluster.until(
            "all members serve the first release", lambda: cluster.all_serve(FIRST_RELEASE)
        )
        send_to_first("deploy retry", group=GROUP, by="ann")
        assert cluster.wait_for_rollout(cluster.members[0])["result"] == "done"
        assert cluster.all_serve(good_release)
        # The second member may not know yet that the rollout has finished.
        send_to_second("deploy rollback", group=GROUP, by="bob")
        assert cluster.wait_for_rollout(cluster.members[1])["result"] == "rolled back"
        assert cluster.all_serve(FIRST_RELEASE)
        with pytest.raises(ConflictError, match="already rolled back"):
            send_to_second("deploy rollback", group=GROUP, by="ann")

        def list_results() -> list[str]:
            return [row["result"] for row in send_to_second("deploy history", group=GROUP)["rows"]]

        cluster.until(
            "the history has all three results",
            lambda: list_results() == ["rolled back", "done", "aborted"],
        )
        assert send_to_second("deploy history", group=GROUP)["rows"][1]["members"] == "3 done"
