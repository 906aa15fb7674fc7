"""Tests that a blocked restore, service or rollout becomes an incident and can be unblocked.

The tests use a simulated AWS fleet, whose new hosts restore the cluster's state from a snapshot
before they start services. A service or rollout counts as blocked after about ten minutes.
"""

import pytest

from hart.config.redacted import REDACTED
from tests.support.sim.fleet.aws import Instance
from tests.support.sim.fleet.fleet import BALANCER, simulated_fleet

pytestmark = pytest.mark.slow
SILENT = "i-silent"  # An instance on which Stead does not respond.


@pytest.fixture
def fleet(tmp_path):
    with simulated_fleet(tmp_path, snapshot=True) as fleet:
        fleet.publish("t/web/1")
        yield fleet


def replace_fleet(fleet, lifecycle_state):
    """Scale a fleet to zero, then launch two hosts and one instance that never responds."""
    fleet.load("t/web", strategy="rolling")
    first = fleet.add_host()
    fleet.until_serving()
    first.apply("web.default", 1, 'word = "saved"', wait_s=0)
    fleet.until_serving(word="saved")
    fleet.until(
        "the rollout ends", lambda: not first.send_command("deploy status", group="web")["open"]
    )
    fleet.remove_host(first)
    fleet.aws.instances[SILENT] = Instance(SILENT, "10.0.0.99", lifecycle_state=lifecycle_state)
    return fleet.add_hosts(2, load=False)


def is_awaiting_restore(host):
    return bool(host.internals.sync.hold_reason)


def assert_restored(fleet, within_s):
    fleet.until(
        "a host has restored",
        lambda: not all(map(is_awaiting_restore, fleet.hosts)),
        within_s=within_s,
    )
    for host in sorted(fleet.hosts, key=is_awaiting_restore):
        host.load("t/web", strategy="rolling")
    fleet.until_serving(word="saved")


def list_incidents(host):
    return host.send_command("incident list")["incidents"]


def test_a_restore_stops_waiting_for_an_instance_that_was_terminated(fleet):
    replace_fleet(fleet, "InService")
    fleet.wait(30)
    fleet.aws.instances[SILENT].state = "terminated"
    assert_restored(fleet, within_s=45)


def test_a_restore_does_not_wait_for_an_instance_that_has_never_been_in_service(fleet):
    replace_fleet(fleet, "Pending:Wait")
    assert_restored(fleet, within_s=120)


def test_a_restore_waits_for_an_instance_in_service_until_it_is_forced(fleet):
    hosts = replace_fleet(fleet, "InService")
    fleet.wait(150)
    assert all(map(is_awaiting_restore, hosts))
    assert any(SILENT in incident["because"] for incident in list_incidents(hosts[0]))
    assert hosts[0].stead("ring", "snapshot", "restore").returncode == 7  # Unavailable.
    assert hosts[0].stead("ring", "snapshot", "restore", "--force").returncode == 0
    assert_restored(fleet, within_s=60)


@pytest.mark.parametrize(
    ("options", "outage", "unblocking_options"),
    [
        # The service waits for a missing dependency, a leader election, or the load balancer API.
        ({"requires_ready": ["db"]}, "", ("--requires-ready", "")),
        ({"topology": "leader"}, "", ("--topology", "standalone")),
        ({"load_balancers": [BALANCER]}, "elbv2", ("--load-balancer", "")),
    ],
)
def test_a_long_wait_of_a_service_is_an_incident_until_it_ends(
    fleet, options, outage, unblocking_options
):
    fleet.aws.outages.add(outage)
    fleet.load("t/web", **options)
    host = fleet.add_host()
    fleet.wait(500)
    assert list_incidents(host) == []
    fleet.wait(150)
    # The Auto Scaling group is waiting for the host too.
    assert {(row["event"], row["group"]) for row in list_incidents(host)} == {
        ("degraded", "web.default"),
        ("degraded", "stead.ring"),
    }
    assert REDACTED not in [row["because"] for row in list_incidents(host)]
    assert host.stead("svc", "load", "--force", "t/web", *unblocking_options).returncode == 0
    fleet.until("the incidents end", lambda: not list_incidents(host), within_s=90)


def test_a_halted_rollout_is_an_incident_until_it_is_aborted(fleet):
    fleet.load("t/web", strategy="rolling")
    survivor, lost_host = fleet.add_hosts(2)
    fleet.until_serving()
    lost_host.power_off()
    survivor.apply("web.default", 1, 'word = "second"', wait_s=0)

    def is_reported():
        return any(row.get("topic") == "rollout" for row in list_incidents(survivor))

    assert not is_reported()
    fleet.wait(630)
    assert is_reported()
    assert survivor.stead("rollout", "abort", "web.default").returncode == 0
    fleet.until("the incident ends", lambda: not is_reported(), within_s=60)


def test_a_job_waits_only_if_a_run_is_due(fleet):
    host = fleet.add_host()
    assert host.stead("svc", "load", "t/web", "--every", "1d").returncode == 0
    fleet.wait(650)
    assert list_incidents(host) == []
    options = ("--force", "--every", "1m", "--topology", "leader")
    assert host.stead("svc", "load", "t/web", *options).returncode == 0
    fleet.until("the wait is reported", lambda: list_incidents(host), within_s=750)
    assert [row["event"] for row in list_incidents(host)] == ["degraded"]
