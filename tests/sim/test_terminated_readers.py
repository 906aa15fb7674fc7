"""Test that terminated hosts lose access to secrets, while hosts that may return keep it.

A secret is encrypted for each of its readers. An operator names these hosts, or reader rules admit
them by their IAM role. Most tests also run in a locked ring, where changes need an operator's
signature and a host needs a permit to join a service group.
"""

import pytest

from supervisor.gossip.keys.identity import MemberKey
from supervisor.model.secrets import sealed
from supervisor.ring.lock.core.authority import read_authority
from tests.support.ring.operator_keys import OperatorAccounts
from tests.support.sim.fleet.commands import GROUP, list_conflicts, run, set_password, start_web
from tests.support.sim.fleet.fleet import simulated_fleet
from tests.support.sim.fleet.locked_ring import allow_new_hosts, lock
from tests.support.sim.fleet.service import WRONG_PASSWORD

pytestmark = [pytest.mark.simulation, pytest.mark.long]


@pytest.fixture(params=["unlocked", "locked"])
def fleet(request, tmp_path, monkeypatch):
    """Return three hosts that read a password. The first one has set the reader rules."""
    people = OperatorAccounts(tmp_path / "people", monkeypatch)
    with simulated_fleet(tmp_path) as fleet:
        first, *_ = start_web(fleet, count=3)
        set_password(first, "old", "--for", "h1,h2,h3")
        allow_new_hosts(first, tmp_path)
        if request.param == "locked":
            lock(first, people)
            allow_new_hosts(first, tmp_path)
        fleet.until_serving(password="old")
        fleet.wait(30)
        yield fleet


def get_keys(*hosts):
    return {host.internals.ring.identity.key.public_key for host in hosts}


def get_password(host):
    return sealed.get_stored_secret(host.internals.records, GROUP, "password")


def test_new_hosts_take_the_place_of_terminated_readers_without_a_restart(fleet):
    a, b, c = fleet.hosts
    # In an unlocked ring, the host that wrote the rules stays a reader even when terminated.
    author = set() if a.internals.records.is_locked else get_keys(a)
    process = c.process()
    fleet.remove_host(a)
    fleet.lose_host(b)
    fleet.wait(60)
    for _ in range(2):
        fleet.add_host()
        fleet.until_serving(password="old")
    fleet.wait(10)
    for *_, secret in sealed.iter_secrets(c.internals.records):
        assert secret.readers.keys() == get_keys(*fleet.hosts) | author
    assert c.process() is process
    assert list_conflicts(c) == []


def test_a_new_value_leaves_out_terminated_hosts_and_can_still_be_rolled_back(fleet):
    a, b, c = fleet.hosts
    fleet.remove_host(b)
    c.shut_down()  # This is how EC2 terminates an instance without a lifecycle hook.
    fleet.until("the host is off", lambda: not c.is_powered)
    fleet.lose_host(c)
    fleet.wait(180)
    a.restart()  # The departures are not saved.
    fleet.until_serving(password="old")
    fleet.wait(60)
    set_password(a, WRONG_PASSWORD)
    assert get_password(a).readers.keys() == get_keys(a)
    # `undoes` is set on a value that a rollback has restored.
    fleet.until("the value is rolled back", lambda: get_password(a).undoes)
    fleet.until_serving(password="old")
    set_password(a, "new")
    assert get_password(a).readers.keys() == get_keys(a)


def test_hosts_that_may_return_remain_readers(fleet):
    a, crashed, stopped = fleet.hosts
    # Four hosts become absent: by a crash, a stop, a move to the warm pool and a departure.
    pooled, departed = fleet.add_hosts(2)
    fleet.until_serving(password="old")
    keys = get_keys(*fleet.hosts)
    fleet.publish("t/db/1")
    run(pooled, "svc", "load", "t/db")
    crashed.power_off()
    stopped.shut_down()
    fleet.aws.instances[stopped.name].state = "stopped"
    instance = fleet.aws.instances[pooled.name]
    instance.target_state = instance.lifecycle_state = "Warmed:Running"
    run(departed, "ring", "depart")
    fleet.wait(200)
    assert not a.internals.ring.list_peers()
    new = fleet.add_host()
    fleet.until("the new host serves", lambda: new.serves(password="old"))
    set_password(a, "new")
    assert get_password(a).readers.keys() == keys | get_keys(new)
    if a.internals.records.is_locked:
        run(a, "svc", "load", "t/db")
        authority = read_authority(a.internals.ring.lock.trust, a.internals.records, "db.default")
        assert authority.hosts == get_keys(a, pooled)


@pytest.mark.parametrize("fleet", ["locked"], indirect=True)
def test_forged_termination_report_does_not_remove_a_reader(fleet):
    a, b, c = fleet.hosts
    keys, member = get_keys(a, b, c), b.internals.ring.identity.key.id
    b.power_off()
    c._run(c.internals.ring.remove_terminated(member, "forged"))
    fleet.wait(90)
    set_password(a, "new")
    assert get_password(a).readers.keys() == keys


@pytest.mark.parametrize("fleet", ["locked"], indirect=True)
def test_permit_is_revoked_even_after_the_ring_forgets_the_termination(fleet):
    a, b, c = fleet.hosts
    fleet.publish("t/db/1")
    run(b, "svc", "load", "t/db")
    fleet.remove_host(c)
    run(a, "config", "secret-readers", GROUP, "--remove", "h2")
    fleet.remove_host(b)
    fleet.wait(40)
    a.restart()
    run(a, "svc", "load", "t/db")
    authority = read_authority(a.internals.ring.lock.trust, a.internals.records, "db.default")
    assert authority.hosts == get_keys(a)


def test_a_reader_counts_as_admitted_by_rules_until_an_operator_names_it(fleet):
    a, new = fleet.hosts[0], fleet.add_host()
    fleet.until_serving(password="old")
    fleet.wait(5)
    run(a, "config", "apply", "--secret", GROUP, "word", "--no-wait", stdin="another secret")
    word = sealed.get_stored_secret(a.internals.records, GROUP, "word")
    assert set(word.list_admitted()) == get_keys(new)
    run(a, "config", "secret-readers", GROUP, "--add", new.name)
    assert get_password(a).list_admitted() == []


def test_secret_filled_with_stale_readers_by_an_older_version_admits_new_hosts(fleet):
    a, *_ = fleet.hosts
    ring = a.internals.ring
    # Fill the secret with the keys of hosts that no longer exist.
    former = [MemberKey(number.to_bytes(32)).public_key for number in range(1140)]
    full = sealed.change_readers(
        get_password(a), GROUP, "password", ring.identity.key, add=former, keeps_data_key=True
    )
    a._run(ring.put(sealed.record_key(GROUP, "password"), full.encode_body(), expect=None))
    fleet.wait(5)
    new = fleet.add_host()
    fleet.until_serving(password="old")
    assert get_password(new).readers.keys() == get_keys(*fleet.hosts)


@pytest.mark.parametrize("mode", ["unlocked", "locked"])
def test_readers_do_not_accumulate_when_all_hosts_are_lost(tmp_path, monkeypatch, mode):
    people = OperatorAccounts(tmp_path / "people", monkeypatch)
    with simulated_fleet(tmp_path, snapshot=True) as fleet:
        first, _ = start_web(fleet)
        author = get_keys(first)
        set_password(first, "old", "--for", "h1,h2")
        if mode == "locked":
            lock(first, people)
        allow_new_hosts(first, tmp_path)
        for _ in range(3):
            fleet.wait(15)
            for host in list(fleet.hosts):
                fleet.lose_host(host)
            fleet.add_hosts(2)
            fleet.until_serving(password="old")
        fleet.wait(15)
        for *_, secret in sealed.iter_secrets(fleet.hosts[0].internals.records):
            # The host that wrote the rules may remain a reader.
            assert secret.readers.keys() - author == get_keys(*fleet.hosts)
