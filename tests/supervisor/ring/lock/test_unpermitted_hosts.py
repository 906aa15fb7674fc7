"""Simulation tests for hosts that lack a permit to run a service group in a locked ring.

In a locked ring, an operator's signature grants the permit. A host without one stays out of
service, cannot disturb the group, and is named in status output.
"""

import json
from types import SimpleNamespace

import pytest

from stead.hosts.ring import is_behind
from supervisor.cluster.rollout import proposer
from supervisor.features.events.core.document_entries import build_rollout_entries
from supervisor.model.groups import release_hooks
from supervisor.model.groups.release_hooks import HookReport, HookState
from supervisor.model.spec.spec import ServiceGroup
from tests.support.ring.operator_keys import OperatorAccounts
from tests.support.sim.fleet.aws import SECRET_RULES
from tests.support.sim.fleet.commands import GROUP, run, set_password, start_web
from tests.support.sim.fleet.fleet import simulated_fleet

pytestmark = pytest.mark.simulation
WEB = ServiceGroup.parse(GROUP)


@pytest.fixture
def users(tmp_path, monkeypatch):
    return OperatorAccounts(tmp_path / "people", monkeypatch)


@pytest.fixture
def fleet(tmp_path, users):
    with simulated_fleet(tmp_path) as fleet:
        yield fleet


def lock_ring(host, users):
    """Lock the ring so that only permitted hosts may run the group."""
    host.wait(2)
    run(host, "ring", "lock", users.write_file("ann", extra="permitted-hosts *"))
    host.wait(2)


def test_a_release_hook_does_not_wait_for_a_host_without_a_permit(fleet, users, monkeypatch):
    a, _ = start_web(fleet, "rolling")
    outsider = fleet.add_host(load=False)
    lock_ring(a, users)
    # The outsider claims to be running the group's release hook.
    report = {
        release_hooks.RELEASE_HOOKS: release_hooks.write({GROUP: HookReport(HookState.RUNNING)})
    }
    get_facts = outsider.internals.ring._get_facts
    monkeypatch.setattr(outsider.internals.ring, "_get_facts", lambda: get_facts() | report)
    fleet.publish("t/blog/1")
    run(outsider, "svc", "load", "t/blog")
    fleet.until(
        "the hook report has arrived", lambda: a.internals.records.find_members_with_fact(*report)
    )
    release = fleet.publish("t/web/2", {"hooks/release": "#!/bin/sh\nexit 0\n"})
    fleet.until("the release is rolled out", lambda: a.serves(release=release))


def load_unsigned(host, users, *options):
    users.log_in("nobody")
    run(host, "svc", "load", "t/web", "--no-wait", *options)
    users.log_in("ann")


def add_serving_outsider(fleet, users, *options):
    """Add a host that starts the service before it can learn of the lock."""
    host = fleet._create_host({"auto_scaling": False})
    fleet.isolate(host)
    host.power_on()
    fleet.until("the host is up", lambda: host.is_up)
    load_unsigned(host, users, *options)
    fleet.until("the host serves", host.serves)
    fleet.heal()
    fleet.until("the host knows of the lock", lambda: host.internals.ring.lock.is_locked)
    fleet.wait(30)
    return host


def read_steps(host):
    status = json.loads(run(host, "rollout", "status", GROUP, "--json"))
    return status["result"], {row["host"]: row["step"] for row in status["rows"]}


def test_a_new_host_enters_service_only_with_a_permit(fleet, users):
    a, _ = start_web(fleet, "rolling")
    lock_ring(a, users)
    late = fleet.add_host(load=False)
    load_unsigned(late, users, "--strategy", "rolling")
    fleet.wait(120)
    instance = fleet.aws.instances[late.name]
    # Auto Scaling keeps the instance waiting, and the status reason names the fix.
    assert (late.process(), instance.lifecycle_state) == (None, "Pending:Wait")
    assert f"stead --on h3 ring permit {GROUP}" in late.service_status("web")["because"]
    run(a, "config", "apply", GROUP, "word=new")
    assert read_steps(a) == ("done", {"h1": "done", "h2": "done", "h3": "left out"})
    run(late, "ring", "permit", GROUP)
    assert fleet.wait_for(lambda: late.serves(word="new"), 5)
    fleet.until("the instance is in service", lambda: instance.lifecycle_state == "InService")


def test_rules_admit_the_first_hosts_of_a_group(fleet, users, tmp_path):
    """This is how a stack joins a locked ring by its fingerprint."""
    fleet.publish("t/web/1")
    admin = fleet.add_host(load=False)
    lock_ring(admin, users)
    first = fleet.add_host(load=False)
    load_unsigned(first, users, "--strategy", "rolling")
    (tmp_path / "rules").write_text(SECRET_RULES)
    run(admin, "config", "secret-readers", GROUP, "--rules", str(tmp_path / "rules"))
    fleet.until("the host is a group member", lambda: admin.internals.census.serving_members(GROUP))


def test_serving_hosts_without_permits_keep_serving_and_never_restart_together(fleet, users):
    fleet.publish("t/web/1")
    admin = fleet.add_host(load=False)
    lock_ring(admin, users)
    set_password(admin, "old", "--for", "h1")
    hosts = [add_serving_outsider(fleet, users, "--strategy", "rolling") for _ in range(2)]
    run(admin, "config", "secret-readers", GROUP, "--add", "h2", "--add", "h3")
    for host in hosts:
        host.restart()
    fleet.until("both serve", lambda: all(host.serves(password="old") for host in hosts))
    fleet.wait(60)
    result = admin.stead("config", "apply", "--secret", GROUP, "password", stdin="new")
    assert "h2, h3" in result.stderr
    fleet.wait(120)
    assert all(host.serves(password="old") for host in hosts)
    for host in hosts:
        run(host, "ring", "permit", GROUP)
    fleet.until("both restart", lambda: all(host.serves(password="new") for host in hosts))
    first, second = sorted(host.process().started_at for host in hosts)
    # The second host restarts only after the first has passed its health-check period.
    assert second - first >= hosts[0].internals.services["web"].spec.policy.min_healthy_s


@pytest.mark.parametrize("step", ["left out", "skipped"])
def test_a_rollout_finishes_without_an_unpermitted_host_and_names_it(
    fleet, users, monkeypatch, step
):
    a, _ = start_web(fleet, "rolling")
    lock_ring(a, users)
    outsider = add_serving_outsider(fleet, users, "--strategy", "rolling")
    if step == "skipped":  # An older version puts its own host in the roster.
        older = SimpleNamespace(lacks_permit=lambda *_: False, name_unpermitted=lambda *_: ())
        monkeypatch.setattr(proposer, "permits", older)
    result = outsider.stead("config", "apply", GROUP, "word=new")
    assert result.returncode == 0
    assert any("h3" in line for line in result.stderr.splitlines() if line.startswith("warning"))
    fleet.wait(30)
    assert read_steps(a) == ("done", {"h1": "done", "h2": "done", "h3": step})
    assert "h3" in list(build_rollout_entries(a.internals.rollouts.get_rollout(WEB)))[-1].text
    assert outsider.serves()
    assert not outsider.serves(word="new")
    run(outsider, "ring", "permit", GROUP)
    fleet.until_serving(word="new")


def test_a_rollout_in_an_unlocked_ring_names_stopped_members_but_no_former_ones(fleet):
    a, b, c, d = start_web(fleet, "rolling", 4)
    run(b, "svc", "stop", "web")
    c.shut_down()
    fleet.remove_host(d)
    fleet.wait(10)
    run(a, "config", "apply", GROUP, "word=new")
    assert read_steps(a) == ("done", {"h1": "done", "h2": "left out", "h3": "left out"})


def test_an_elector_without_a_permit_votes_but_does_not_lead(fleet, users):
    fleet.publish("t/web/1")
    a, b, c = fleet.add_hosts(3)
    lock_ring(a, users)
    run(a, "lease", "electorate", GROUP, "h1", "h2", "h3")
    for host in (b, c):
        load_unsigned(host, users, "--topology", "leader")
    fleet.wait(60)
    assert a.internals.leases.leader(WEB) is None
    run(a, "svc", "load", "t/web", "--topology", "leader")
    fleet.until("h1 leads", lambda: a.internals.leases.token(WEB) and a.serves())


def test_restore_distinguishes_a_missing_permit_from_a_missing_secret(fleet, users, tmp_path):
    (first,) = start_web(fleet, count=1)
    run(first, "certificate", "authority", GROUP, "internal", "--for", "h1")
    lock_ring(first, users)
    fleet.wait(60)
    path = str(tmp_path / "saved")
    run(first, "ring", "snapshot", "save", path)
    fleet.lose_host(first)
    new = fleet.add_host(load=False)
    result = new.stead("ring", "snapshot", "restore", path, "--force", "--json")
    reply = json.loads(result.stdout)
    # Some secrets are missing, and all of them only for lack of a permit.
    assert reply["unpermitted_secrets"] == reply["missing_secrets"] != []
    assert f"stead ring permit {GROUP}" in result.stderr
    run(new, "ring", "permit", GROUP)
    run(new, "ring", "snapshot", "restore", path, "--force")


def test_a_new_permit_does_not_make_a_host_look_outdated_to_a_project(fleet, users):
    """A project waits for every listed document, and a new permit replaces a shard of its table."""
    a, _ = start_web(fleet)
    lock_ring(a, users)
    required_versions = a.send_command("group versions")
    fleet.add_host(load=False)
    fleet.wait(5)
    run(fleet.hosts[-1], "svc", "load", "t/web")
    fleet.wait(30)
    assert not is_behind(a.send_command("group versions"), required_versions)
