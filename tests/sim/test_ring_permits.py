"""Test that the permissions granted in a locked ring last until an operator revokes them.

A locked ring (cluster) accepts only changes that a listed operator has signed. A host needs a
permit to join a service group, unless the group is open to any host. Permits come from an operator,
or from rules that match the host's IAM role.

Commands run as the operator ann until a test logs in as another user. The user "nobody" is not an
operator.
"""

import json

import pytest

from steadlib.errors import ConflictError, DeniedError, StorageError
from supervisor.model.lock.operators_file import parse_operators
from supervisor.ring.lock import files
from supervisor.ring.lock.core.authority import read_authority
from tests.support.sim.fleet.commands import GROUP, list_incidents, run, set_password, start_web
from tests.support.sim.fleet.locked_ring import (
    allow_new_hosts,
    fleet,
    list_documents,
    list_members,
    lock,
    people,
)
from tests.support.sim.fleet.patches import forget_stopped_hosts

__all__ = ["fleet", "people"]
pytestmark = [pytest.mark.simulation, pytest.mark.long]
OPEN, CLOSED = f"any-host {GROUP}", f"permitted-hosts {GROUP}"


def get_authority(host):
    """Return what the operators have granted for the group, such as its permitted hosts."""
    return read_authority(host.internals.ring.lock.trust, host.internals.records, GROUP)


def get_key(host):
    return host.internals.ring.identity.key.public_key


def launch(fleet, people):
    """Add a host that loads its service without an operator."""
    people.log_in("nobody")
    host = fleet.add_host(load=False)
    fleet.wait(5)
    run(host, "svc", "load", "t/web", "--no-wait")
    people.log_in("ann")
    return host


def assert_refused(host, *arguments, error=ConflictError):
    """Assert that a command fails with `error` and changes no replicated document."""
    documents = list_documents(host)
    result = host.stead(*arguments)
    assert result.returncode == error.exit_code, result.stderr
    assert list_documents(host) == documents


@forget_stopped_hosts(after_s=90)
def test_hosts_that_the_ring_has_forgotten_keep_their_permits(fleet, people):
    a, early = start_web(fleet)
    lock(a, people, "ann", "bob")
    people.log_in("bob")
    late = fleet.add_host(load=False)
    fleet.wait(5)
    run(late, "svc", "load", "t/web")
    fleet.wait(5)
    for host in (early, late):
        host.shut_down()
    fleet.until("both hosts are forgotten", lambda: len(a.internals.ring.members) == 1)
    people.log_in("ann")
    lock(a, people, "ann")
    lock(a, people, "ann", "cy")
    for host in (early, late):
        host.power_on()
    fleet.wait(120)
    assert list_members(a) == list_members(late) == ["h1", "h2", "h3"]


def test_concurrent_permits_are_all_stored_and_a_departure_withdraws_one(fleet, people):
    a, b, c = fleet.add_hosts(3)
    lock(a, people)
    fleet.partition([a], [b], [c])
    for host in (b, c):
        run(host, "ring", "permit", GROUP)
    fleet.heal()
    fleet.wait(60)
    assert get_authority(a).hosts == {get_key(b), get_key(c)}
    run(a, "ring", "depart", "h3")
    run(a, "ring", "permit", GROUP)
    lock(a, people, "ann", "bob")
    fleet.wait(60)
    b.restart()
    assert get_authority(b).hosts == {get_key(a), get_key(b)}
    assert not b.internals.ring.lock.trust.permits(GROUP, get_key(c))
    # The concurrent permits have been merged into one document.
    assert len(b.internals.records.document_keys(f"group/{GROUP}/permits")) == 1


def test_an_expelled_host_is_not_proposed_for_a_permit(fleet, people):
    a, _ = start_web(fleet)
    lock(a, people)
    run(a, "ring", "expel", "h2", "--no-rotate")
    lock(a, people, "ann", "bob")
    assert a.send_command("ring operators")["unpermitted"] == []


def test_a_host_that_has_rejoined_keeps_its_permit_when_an_operator_is_added(fleet, people):
    a, b = start_web(fleet)
    lock(a, people)
    run(b, "ring", "depart")
    fleet.wait(30)
    run(b, "ring", "join", a.internals.sys.ip)
    fleet.wait(30)
    lock(a, people, "ann", "bob")
    fleet.wait(90)
    assert list_members(a) == ["h1", "h2"]


def test_operator_change_interrupted_by_a_full_disk_can_be_retried(fleet, people, monkeypatch):
    a, b = start_web(fleet)
    lock(a, people, "ann", "bob")
    token = json.loads(run(a, "sup", "token", "create", "--name", "bob", "--json"))
    write = a.internals.ring.store.write

    def fail_for_revocations(record):
        if record.key.startswith("ring/revoked"):
            raise StorageError("the disk", "is full")
        write(record)

    with monkeypatch.context() as patch:
        patch.setattr(a.internals.ring.store, "write", fail_for_revocations)
        result = a.stead("ring", "lock", people.write_file("ann"))
    assert result.returncode == StorageError.exit_code
    assert "has been published" in result.stderr
    run(a, "config", "apply", GROUP, "word=meanwhile")
    lock(a, people)
    fleet.wait(90)
    assert not b.internals.remote.is_operator(token["token"])
    assert b.serves(word="meanwhile")


def test_a_service_that_is_loaded_just_before_the_lock_gets_a_permit(fleet, people):
    fleet.publish("t/web/1")
    a, b = fleet.add_hosts(2)
    fleet.wait(5)
    for host in (a, b):
        host.load("t/web", wait_s=0)
    run(a, "ring", "lock", people.write_file("ann", extra=CLOSED))
    assert get_authority(a).hosts == {get_key(a), get_key(b)}


def test_failed_service_load_grants_no_permit(fleet, people):
    (a,) = fleet.add_hosts(1)
    lock(a, people)
    assert a.stead("svc", "load", "t/web").returncode != 0
    assert a.internals.ring.prover.find_permit(GROUP) is None
    assert not get_authority(a).rows


def test_open_group_can_be_closed_only_once_it_has_admission_rules(fleet, people, tmp_path):
    (a,) = start_web(fleet, count=1)
    # The first lock must say whether the group is open or closed.
    assert_refused(a, "ring", "lock", people.write_file("ann", "bob"))
    # The group then stays open across new lists, a pin and an unlock.
    lock(a, people, "ann", "bob", extra=OPEN)
    lock(a, people)
    run(a, "ring", "lock", "--pin", people.write_file("ann"))
    lock(a, people)
    run(a, "ring", "unlock")
    lock(a, people, extra="")
    assert a.send_command("ring operators")["open_groups"] == [GROUP]
    # Closing the group is refused until rules admit new hosts.
    assert_refused(a, "ring", "lock", people.write_file("ann", extra=CLOSED))

    allow_new_hosts(a, tmp_path)
    b = launch(fleet, people)
    fleet.until_serving()
    fleet.remove_host(a)  # It was the only reader of the permit secret.
    lock(b, people, extra=CLOSED)
    assert b.send_command("ring operators")["open_groups"] == []
    launch(fleet, people)
    fleet.until("both are members", lambda: list_members(b) == ["h2", "h3"])
    # A closed group must keep its rules and the secret that serves as its permit.
    (tmp_path / "empty").touch()
    assert_refused(b, "config", "secret-readers", GROUP, "--rules", str(tmp_path / "empty"))
    assert_refused(b, "config", "secret-readers", GROUP, "--forget", "stead-permit")


def test_rules_admit_the_first_host_of_a_group(fleet, people, tmp_path):
    fleet.publish("t/web/1")
    (admin,) = fleet.add_hosts(1)
    lock(admin, people)
    launch(fleet, people)
    allow_new_hosts(admin, tmp_path)
    fleet.until("the new host is a member", lambda: list_members(admin) == ["h2"])


def test_unsigned_operator_list_publishes_nothing(fleet, people, tmp_path):
    (a,) = start_web(fleet, count=1)
    set_password(a, "secret", "--for", "h1")
    allow_new_hosts(a, tmp_path)
    fleet.wait(60)
    assert_refused(a, "ring", "lock", people.write_file("bob"), error=DeniedError)


def test_host_launched_with_operators_cannot_unlock_the_ring(fleet, people, tmp_path):
    pin = parse_operators(people.get_line("ann"), "operators")
    files.apply_launch_setting(tmp_path / "h1/sup/default/ring", pin)
    a, b = fleet.add_hosts(2)
    lock(a, people)
    assert_refused(a, "ring", "unlock")
    fleet.wait(30)
    assert b.send_command("ring operators")["locked"]


def test_a_group_that_is_stopped_during_the_lock_still_follows_its_channel(fleet, people):
    a, b = start_web(fleet, "rolling")
    fleet.until_serving(release=fleet.publish("t/web/2"))
    fleet.wait(60)
    for host in (a, b):
        run(host, "svc", "stop", "web")
    lock(a, people)
    people.log_in("nobody")
    for host in (a, b):
        run(host, "svc", "start", "web")
    fleet.until_serving(release=fleet.publish("t/web/3"))


def test_permitting_a_host_keeps_the_groups_approval_requirement(fleet, people):
    a, b = start_web(fleet, "rolling")
    lock(a, people)
    assert get_authority(a).follows_channel
    run(a, "svc", "load", "t/web", "--force", "--strategy", "rolling", "--approve")
    fleet.wait(5)
    run(b, "ring", "permit", GROUP)
    # With --approve, new releases still need an operator instead of rolling out automatically.
    assert get_authority(b).follows_channel is False


def test_release_blocked_by_the_lock_opens_an_incident_with_a_working_fix(fleet, people):
    (a,) = start_web(fleet, "rolling", 1)
    fleet.until_serving(release=fleet.publish("t/web/2"))
    fleet.wait(60)
    run(a, "svc", "load", "t/web", "--force", "--strategy", "none")
    lock(a, people)
    people.log_in("nobody")
    run(a, "svc", "load", "t/web", "--force", "--strategy", "rolling")
    release = fleet.publish("t/web/3")
    fleet.until("an incident is opened", lambda: "degraded" in list_incidents(a))
    people.log_in("ann")
    (incident,) = a.send_command("incident list")["incidents"]
    # `next` holds the suggested commands. Run each without its leading "stead".
    for command in incident["next"].split(", then "):
        run(a, *command.split()[1:])
    fleet.until_serving(release=release)
    fleet.until_serving(release=fleet.publish("t/web/4"))
    assert "lock" not in a.service_status("web")


@pytest.mark.parametrize("has_lost_keys", [False, True])
def test_tokens_of_a_removed_operator_are_revoked(fleet, people, has_lost_keys):
    a, b = fleet.add_hosts(2)

    def create_token(name):
        return json.loads(run(a, "sup", "token", "create", "--name", name, "--json"))

    # Bob's tokens are those that are named after him or that he has created.
    kept, revoked = [create_token("monitor")], [create_token("bob")]
    lock(a, people, "ann", "bob")
    kept.append(create_token("ci"))
    people.log_in("bob")
    revoked.append(create_token("spare"))
    run(a, "ring", "token", "create")
    people.log_in("ann")
    fleet.wait(5)
    for host in (a, b) if has_lost_keys else ():
        run(host, "ring", "lock", "--pin", people.write_file("ann"))
    result = a.stead("ring", "lock", people.write_file("ann"))
    assert all(token["id"] in result.stderr for token in revoked)
    fleet.wait(120)
    assert [
        token for token in kept + revoked if b.internals.remote.is_operator(token["token"])
    ] == kept
    assert b.send_command("ring token list")["rows"] == []
