"""Test that the hosts of a simulated fleet make the declared electors the electorate."""

import json

import pytest
from msgspec.structs import replace

from stead.apply.ring import Ring
from steadlib.errors import ConflictError
from supervisor.fleet.messages import PublishFleet
from supervisor.model.spec.spec import ServiceGroup
from tests.support.sim.fleet import declarations
from tests.support.sim.fleet.commands import run
from tests.support.sim.fleet.fleet_files import add_host, apply, fleet, plan, refuse
from tests.support.sim.fleet.locked_ring import lock, people

__all__ = ["fleet", "people"]  # Fixtures.

pytestmark = pytest.mark.simulation
GROUP = ServiceGroup.parse("db.default")
STEP = f"change electors of {GROUP}"
HANDOVER_S = 4  # Without a handover, the lease must expire, which takes at least 10 s.


@pytest.fixture
def hosts(fleet):
    add_host(fleet)
    add_host(fleet)
    return list(fleet.hosts)


def build_file(members, electors=None):
    """Return a file in which `members` run the service. By default, they also vote."""
    electors = members if electors is None else electors
    lines = ["[role.vote]", "[hosts]"]
    for host in sorted({*members, *electors}, key=lambda host: host.name):
        roles = [role for role, held in (("db", members), ("vote", electors)) if host in held]
        lines.append(f"{host.name} = {json.dumps(roles)}")
    lines += ["[service.db]", 'ident = "t/db"', 'roles = ["db"]', 'topology = "leader"']
    return "\n".join([*lines, 'electors = ["vote"]' if electors else "electors = []"])


def list_electors(host):
    electorate, ring = host.internals.leases.electorate(GROUP), host.internals.ring
    members = electorate.members if electorate else ()
    return sorted(ring.members.get(member).announcement.name for member in members)


def find_leader(hosts):
    return next((host for host in hosts if host.internals.leases.token(GROUP)), None)


def list_drift(host):
    return json.loads(run(host, "fleet", "status", "--json"))["groups"][0]["drift"]


def kill_at_publication(fleet, monkeypatch, text, *, is_published):
    send = Ring.send

    def send_or_exit(ring, request, **options):
        if not isinstance(request, PublishFleet) or request.dry_run:
            return send(ring, request, **options)
        if is_published:
            send(ring, request, **options)
        raise KeyboardInterrupt

    with monkeypatch.context() as patch:
        patch.setattr(Ring, "send", send_or_exit)
        apply(fleet, text, "--yes", code=130)


def test_electors_follow_the_revision_and_not_the_command(fleet, hosts, monkeypatch):
    h1, h2, h3, h4 = hosts
    apply(fleet, build_file([h1, h2, h3]))
    assert list_electors(h1) == ["h1", "h2", "h3"]
    kill_at_publication(fleet, monkeypatch, build_file([h1, h2, h4]), is_published=False)
    fleet.wait(30)
    assert list_electors(h1) == ["h1", "h2", "h3"]
    kill_at_publication(fleet, monkeypatch, build_file([h1, h2, h4]), is_published=True)
    fleet.until("h4 has replaced h3", lambda: list_electors(h1) == ["h1", "h2", "h4"])
    fleet.wait(30)
    apply(fleet, build_file([h1, h2, h4]), "--dry-run")


@pytest.mark.parametrize("keeps_service", [False, True])
def test_a_leader_that_leaves_the_electorate_hands_over(fleet, hosts, keeps_service):
    members = hosts[:3]
    apply(fleet, build_file(members))
    leader = find_leader(hosts)
    others = [host for host in members if host is not leader]
    apply(fleet, build_file(members if keeps_service else others, others), "--yes", "--wait=0")
    fleet.until("it no longer leads", lambda: find_leader(hosts) is not leader)
    fleet.until("another host leads", lambda: find_leader(others), within_s=HANDOVER_S)
    names = [host.name for host in others]
    fleet.until("it no longer votes", lambda: list_electors(leader) == names)


def test_a_lost_elector_is_replaced(fleet, hosts):
    h1, h2, h3, h4 = hosts
    apply(fleet, build_file([h1, h2, h3]))
    h3.power_off()
    fleet.wait(60)
    apply(fleet, build_file([h1, h2, h4]), "--yes")
    assert list_electors(h1) == ["h1", "h2", "h4"]


@pytest.mark.parametrize("noticed_s", [0, 60])
def test_two_sides_of_a_partition_create_one_first_electorate(fleet, hosts, noticed_s):
    h1, *others = hosts
    fleet.isolate(h1)
    fleet.wait(noticed_s)
    apply(fleet, build_file([h1]), "--wait=0")
    result = others[0].stead("apply", "-", "--wait=0", stdin=build_file(others))
    assert result.returncode == 0
    fleet.wait(90)
    assert (list_electors(h1), list_electors(others[0])) == ([], ["h2", "h3", "h4"])
    assert any("electors" in line for line in list_drift(h1))


def test_a_minority_changes_no_elector_until_the_partition_ends(fleet, hosts):
    h1, h2, h3, h4 = hosts
    apply(fleet, build_file([h1, h2, h3]))
    fleet.partition([h1, h4], [h2, h3])
    fleet.wait(60)
    apply(fleet, build_file([h1, h4]), "--yes", "--wait=60", code=7)
    assert list_electors(h1) == ["h1", "h2", "h3"]
    fleet.heal()
    fleet.until("the electors have changed", lambda: list_electors(h2) == ["h1", "h4"])


def test_a_locked_ring_changes_electors_that_do_not_run_the_service(people, fleet, hosts):
    h1, h2, h3, h4 = hosts
    lock(h1, people)
    apply(fleet, build_file([h1], [h1, h2, h3]), "--yes")
    assert list_electors(h1) == ["h1", "h2", "h3"]
    run(h1, "lease", "electorate", str(GROUP), "h1", "h2")
    fleet.wait(30)
    assert list_electors(h4) == ["h1", "h2"]
    apply(fleet, build_file([h1], [h1, h3, h4]), "--yes")
    assert list_electors(h1) == ["h1", "h3", "h4"]


def test_a_manual_change_is_drift_until_the_next_apply(fleet, hosts):
    h1, text = hosts[0], build_file(hosts[:3])
    apply(fleet, text)
    run(h1, "lease", "electorate", str(GROUP), "h1", "h2", "h3", "h4")
    fleet.wait(60)
    assert list_electors(h1) == ["h1", "h2", "h3", "h4"]
    assert len(list_drift(h1)) == 1
    assert set(plan(fleet, text)) == {STEP}
    refuse(fleet, text, 6)
    apply(fleet, text, "--yes")
    assert (list_electors(h1), list_drift(h1)) == (["h1", "h2", "h3"], [])

    apply(fleet, build_file(hosts[:3], []), "--yes")
    run(h1, "lease", "electorate", str(GROUP), "h1", "h2", "h3", "h4")
    fleet.wait(30)
    apply(fleet, build_file(hosts[:3], []), "--dry-run")
    assert not list_drift(h1)


def test_the_leaders_replacement_of_a_departed_elector_stays(fleet, hosts):
    h1, _, h3, _ = hosts
    apply(fleet, build_file(hosts, hosts[:3]))
    fleet.remove_host(h3)
    fleet.until("h4 has replaced h3", lambda: list_electors(h1) == ["h1", "h2", "h4"])
    electorate = h1.internals.leases.electorate(GROUP)
    fleet.wait(120)
    assert h1.internals.leases.electorate(GROUP) == electorate


def test_a_declaration_of_an_older_release_needs_no_step(fleet):
    h1, text = fleet.hosts[0], build_file(fleet.hosts)
    apply(fleet, text)
    stored = replace(declarations.read_state(h1).declaration, electors={})
    revision = declarations.apply(h1, stored)
    result = json.loads(apply(fleet, text, "--json").stdout)
    assert (result["steps"], result["revision"]) == ([], revision)


def without_leader(text):
    return text.partition('\ntopology = "leader"')[0]


def test_an_electorate_that_was_lost_while_it_was_unused_is_replaced(fleet, hosts):
    new, lost = hosts[:2]
    apply(fleet, build_file([lost]), "--yes")
    token = lost.internals.leases.token(GROUP)
    apply(fleet, without_leader(build_file([lost])), "--yes")
    lost.power_off()
    fleet.hosts.remove(lost)
    fleet.wait(60)
    apply(fleet, without_leader(build_file([new])), "--yes")

    apply(fleet, build_file([new]), "--yes")

    assert new.internals.leases.token(GROUP) > token


def test_replication_does_not_end_together_with_the_leaders_role(fleet, hosts):
    apply(fleet, build_file(hosts[:3]), "--yes")
    for host in hosts[:3]:
        (host.root.service("db") / "data/rows").touch()
    fleet.wait(30)
    follower = next(host for host in hosts[:3] if host is not find_leader(hosts))

    for host in (follower, hosts[3]):
        refuse(fleet, without_leader(build_file([host])), ConflictError.exit_code, "--yes")

    apply(fleet, build_file([follower]), "--yes")
    apply(fleet, without_leader(build_file([follower])), "--yes")


def test_a_lost_majority_is_recovered_and_then_replaced_in_the_file(fleet, hosts):
    survivor, *lost = hosts[:3]
    new = [hosts[3], add_host(fleet)]
    apply(fleet, build_file(hosts[:3]), "--yes")
    for host in lost:
        host.power_off()
        fleet.hosts.remove(host)
    fleet.wait(60)

    run(survivor, "lease", "recover", str(GROUP), "--yes")
    assert find_leader([survivor])
    apply(fleet, build_file([survivor, *new]), "--yes")

    assert list_electors(survivor) == sorted(host.name for host in (survivor, *new))
