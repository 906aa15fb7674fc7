"""Test that the members of a service group take turns to restart, whatever the cause.

A restart is caused by a rollout, a changed secret or a changed bind (the addresses of a service
that this one depends on). Each time a host leaves the load balancer, `healthy_counts` records how
many others are healthy, so [2, 2, 2] means that three hosts restarted one at a time.
"""

import json

import pytest

from supervisor.model.messages.supervisor import ReserveTurns
from tests.support.sim.fleet.fleet import BALANCER, simulated_fleet
from tests.support.sim.fleet.service import CONFIG, CRASH, WRONG_PASSWORD

pytestmark = [pytest.mark.simulation, pytest.mark.long]
BIND = {"binds": ["db:db.default"]}


@pytest.fixture
def fleet(tmp_path):
    with simulated_fleet(tmp_path) as fleet:
        yield fleet


def start_group(fleet, files=None, **options):
    """Start `web` on three hosts with one database, and record the healthy hosts at each stop."""
    fleet.publish("t/db/1")
    fleet.publish("t/web/1", files)
    fleet.load("t/web", **{"strategy": "rolling", "load_balancers": [BALANCER], **BIND, **options})
    hosts = fleet.add_hosts(3)
    hosts[0].load("t/db")
    fleet.until_serving(db="10.0.0.1 ")
    fleet.wait(15)
    healthy_counts = []
    fleet.balancer.on_deregister.append(
        lambda name: healthy_counts.append(len(set(fleet.balancer.healthy) - {name}))
    )
    return hosts, healthy_counts


def add_database(host):
    host.load("t/db")


def count_with_two_databases(hosts):
    return sum(host.serves() and len(host.process().config["db"].split()) == 2 for host in hosts)


def set_password(host, value, *options):
    arguments = ("config", "apply", "--secret", "web.default", "password", "--no-wait", *options)
    result = host.stead(*arguments, stdin=value)
    assert result.returncode == 0, result.stderr


def list_incident_kinds(host):
    host.wait(5)
    return [row["event"] for row in host.send_command("incident list")["incidents"]]


def use_secret(fleet, host, healthy_counts):
    """Give all hosts an initial password, and reset `healthy_counts`."""
    set_password(host, "one", "--for", "h1,h2,h3")
    fleet.until_serving(password="one")
    fleet.wait(15)
    healthy_counts.clear()


def test_a_new_bind_member_restarts_one_host_at_a_time(fleet):
    hosts, healthy_counts = start_group(fleet)
    add_database(hosts[1])
    fleet.until("all hosts use both databases", lambda: count_with_two_databases(hosts) == 3)
    assert healthy_counts == [2, 2, 2]


def test_hosts_with_stale_load_balancer_health_still_take_turns(fleet):
    hosts, healthy_counts = start_group(fleet)
    fleet.balancer.warm_up_s = 45  # By then, the hosts poll only every ten seconds.
    for host in hosts:
        host.send_command("restart", name="web", wait_s=0)
    fleet.until("all targets are initial", lambda: not fleet.balancer.healthy)
    fleet.until("all targets are healthy", lambda: len(fleet.balancer.healthy) == 3)
    fleet.balancer.warm_up_s = 5
    healthy_counts.clear()
    add_database(hosts[1])
    fleet.until("all hosts use both databases", lambda: count_with_two_databases(hosts) == 3)
    assert healthy_counts == [2, 2, 2]


def test_a_group_that_updates_at_once_also_applies_a_bind_at_once(fleet):
    hosts, healthy_counts = start_group(fleet, strategy="at-once")
    add_database(hosts[1])
    fleet.until("all hosts use both databases", lambda: count_with_two_databases(hosts) == 3)
    assert healthy_counts == [2, 1, 0]


def test_a_changed_secret_waits_until_the_previous_host_is_healthy_at_the_balancer(fleet):
    hosts, healthy_counts = start_group(fleet)
    use_secret(fleet, hosts[0], healthy_counts)
    fleet.balancer.warm_up_s = 40
    set_password(hosts[0], "two")
    fleet.until_serving(password="two")
    assert healthy_counts == [2, 2, 2]


def test_a_secret_that_breaks_the_service_stops_at_the_first_host(fleet):
    crashes = '{{#if (eq cfg.password "bad")}}true{{else}}false{{/if}}'
    files = {"config/service.json": CONFIG.replace(CRASH, crashes)}
    hosts, healthy_counts = start_group(fleet, files, policy={"progress_deadline": "1m"})
    use_secret(fleet, hosts[0], healthy_counts)
    # --revoke-old prevents an automatic rollback to the previous password.
    set_password(hosts[0], "bad", "--revoke-old")
    fleet.until(
        "an incident is opened", lambda: "degraded" in list_incident_kinds(hosts[0]), within_s=180
    )
    assert healthy_counts == [2]
    (broken,) = (host for host in hosts if not host.serves())
    waiting = next(host for host in hosts if host.serves())
    # The waiting host's current status names the host that blocks it.
    assert broken.name in waiting.stead("why", "web").stdout.rpartition("now:")[2]

    set_password(hosts[0], "two")
    fleet.until_serving(password="two")
    assert min(healthy_counts) == 2


def test_a_member_that_serves_after_a_failed_turn_applies_the_corrected_secret(fleet):
    hook = '#!/bin/sh\n{{#if (eq cfg.password "bad")}}exit 1{{/if}}\n'
    policy = {"deadline": "20s"}
    hosts, healthy_counts = start_group(fleet, {"hooks/reconfigure": hook}, policy=policy)

    def count_hosts_with(password):
        paths = (host.root.service("web") / "config" / "service.json" for host in hosts)
        return sum(json.loads(path.read_text())["password"] == password for path in paths)

    set_password(hosts[0], "one", "--for", "h1,h2,h3")
    fleet.until("the rollout ends", lambda: count_hosts_with("one") == 3)
    fleet.wait(15)
    # --revoke-old prevents an automatic rollback to the previous password.
    set_password(hosts[0], "bad", "--revoke-old")
    fleet.wait(30)
    assert count_hosts_with("bad") == 1
    set_password(hosts[0], "two")
    fleet.until("all hosts reload", lambda: count_hosts_with("two") == 3, within_s=60)
    assert healthy_counts == []


@pytest.mark.parametrize("rollout_first", [False, True])
def test_a_rollout_and_a_bind_share_the_limit(fleet, rollout_first):
    hosts, healthy_counts = start_group(fleet)
    changes = [lambda: add_database(hosts[1]), lambda: fleet.publish("t/web/2")]
    # The flag is the index of the first change. The other one follows during its restarts.
    changes[rollout_first]()
    fleet.until("a host restarts", lambda: healthy_counts)
    changes[not rollout_first]()
    fleet.until_serving(release="t/web/2/20260101000000")
    fleet.until("all hosts use both databases", lambda: count_with_two_databases(hosts) == 3)
    assert set(healthy_counts) == {2}


def test_minority_side_of_a_partition_does_not_restart(fleet):
    hosts, healthy_counts = start_group(fleet)
    second, third, first = hosts
    use_secret(fleet, first, healthy_counts)
    fleet.partition([first], [second, third])
    fleet.wait(30)
    set_password(first, "two")
    set_password(second, "two")
    fleet.until(
        "the majority uses the new password",
        lambda: second.serves(password="two") and third.serves(password="two"),
    )
    assert first.serves(password="one")
    fleet.heal()
    fleet.until_serving(password="two")
    assert set(healthy_counts) == {2}


@pytest.mark.parametrize("strategy", ["rolling", "at-once"])
def test_restart_is_deferred_while_a_required_bind_is_unavailable(fleet, strategy):
    hosts, healthy_counts = start_group(fleet, strategy=strategy)
    use_secret(fleet, hosts[0], healthy_counts)
    assert hosts[0].stead("svc", "stop", "db").returncode == 0
    set_password(hosts[0], "two")
    fleet.wait(30)
    assert healthy_counts == []
    assert hosts[0].stead("svc", "start", "db").returncode == 0
    fleet.until_serving(password="two")


def test_bind_that_the_release_does_not_use_delays_no_restart(fleet):
    hosts, healthy_counts = start_group(fleet, binds=["db:db.default", "cache:redis.default"])
    use_secret(fleet, hosts[0], healthy_counts)
    set_password(hosts[0], "two")
    fleet.until_serving(password="two")


def test_turn_survives_a_supervisor_crash(fleet):
    hosts, healthy_counts = start_group(fleet)
    restarting = []
    fleet.balancer.on_deregister.append(restarting.append)
    add_database(hosts[1])
    fleet.until("a host drains", lambda: restarting)
    next(host for host in hosts if host.name == restarting[0]).kill_supervisor()
    fleet.until("all hosts use both databases", lambda: count_with_two_databases(hosts) == 3)
    assert set(healthy_counts) == {2}


@pytest.mark.parametrize("is_planned", [False, True])
def test_a_member_that_has_not_recovered_keeps_its_turn_through_a_reboot(fleet, is_planned):
    hosts, healthy_counts = start_group(fleet)
    use_secret(fleet, hosts[0], healthy_counts)
    set_password(hosts[0], WRONG_PASSWORD, "--revoke-old")
    fleet.wait(120)
    (broken,) = (host for host in hosts if not host.serves())
    others = [host.process() for host in hosts if host is not broken]
    if is_planned:
        broken.send_command(ReserveTurns.command_name(), wait_s=60)
    broken.shut_down()
    fleet.wait(60)
    assert [process.ended_at for process in others] == [None, None]
