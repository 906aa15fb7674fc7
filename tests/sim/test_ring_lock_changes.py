"""Test that operator changes and disk restores never silently lose an acknowledged write.

A locked ring (cluster) accepts only changes that a listed operator has signed. `ring lock`
publishes a new operator list. A pin is a list that is set locally on one host, at launch or to
recover from lost keys. Commands run as the operator ann unless a test logs in as another user.
"""

import asyncio
import json
import shutil
from contextlib import suppress
from contextvars import Context
from unittest.mock import patch

import pytest

from steadlib.errors import ConflictError, DeniedError, UnavailableError
from supervisor.api.lock.keeper import LockKeeper
from supervisor.certificates.core import documents
from supervisor.certificates.core.schedule import CertificateRequest
from supervisor.model.lock.operators_file import parse_operators
from supervisor.ring import lock_notices
from supervisor.ring.lock import files
from tests.support.errors import assert_error
from tests.support.sim.fleet.commands import GROUP, list_incidents, run, set_password, start_web
from tests.support.sim.fleet.locked_ring import fleet, lock, people

__all__ = ["fleet", "people"]
pytestmark = [pytest.mark.simulation, pytest.mark.long]

REQUEST_KEY = documents.request_key(GROUP, "www.shop.test")


def create_token(host, name):
    return json.loads(run(host, "sup", "token", "create", "--name", name, "--json"))


def test_pinned_host_that_ignored_an_unlock_cannot_relock_the_ring(fleet, people):
    (a,) = start_web(fleet, count=1)
    lock(a, people)
    pin = parse_operators(people.get_line("ann"), "operators")
    files.apply_launch_setting(a.root.path.parent / "h2/sup/default/ring", pin)
    admin = fleet.add_host(load=False)
    fleet.wait(30)
    a.stead("ring", "unlock")
    run(a, "config", "apply", GROUP, "word=open")
    set_password(a, "secret", "--for", "h1")
    fleet.wait(60)
    refusal = admin.stead("ring", "lock", people.write_file("ann"))
    assert refusal.returncode == ConflictError.exit_code
    lock(a, people)
    fleet.wait(120)
    assert a.serves(word="open", password="secret")
    assert admin.internals.ring.lock.operators == a.internals.ring.lock.operators


def test_a_member_cannot_block_a_recovery_by_claiming_an_old_unlock(fleet, people, monkeypatch):
    a, b = fleet.add_hosts(2)
    lock(a, people)
    run(a, "ring", "unlock")
    # Save the ID of the unlock, which b will falsely keep announcing after the next lock.
    facts = {lock_notices.FACT: a.internals.ring.lock.operators.id}
    lock(a, people)
    monkeypatch.setattr(b.internals.parts[LockKeeper], "_get_lock_facts", lambda: facts)
    for host in (a, b):
        run(host, "ring", "lock", "--pin", people.write_file("ann", "bob"))
    fleet.wait(30)
    a.stead("ring", "lock", people.write_file("ann", "bob"))
    # The published list has replaced the local pins, so the recovery is complete.
    assert not any(host.internals.ring.lock.operators.is_pin for host in (a, b))


def test_one_lock_command_reconciles_diverged_operator_lists(fleet, people):
    """The command must win even though the other side has published more lists."""
    a, b = fleet.add_hosts(2)
    lock(a, people)
    fleet.partition([a], [b])
    a.stead("ring", "lock", people.write_file("ann", "bob"))
    for name in ("cy", "di"):
        b.stead("ring", "lock", people.write_file("ann", name))
    fleet.heal()
    fleet.wait(60)
    lock(a, people)
    assert a.internals.ring.lock.operators == b.internals.ring.lock.operators


@pytest.mark.parametrize(
    "change", ["revocation", "configuration", "replaced configuration", "secret"]
)
@pytest.mark.parametrize("is_concurrent", [False, True])
def test_change_concurrent_with_its_authors_removal_opens_an_incident(
    fleet, people, change, is_concurrent
):
    """Bob makes a change, and Ann removes him. The change is lost only if she has not seen it."""
    a, b = start_web(fleet)
    lock(a, people, "ann", "bob")
    token = create_token(a, "eve")
    set_password(a, "first", "--for", "h1,h2")
    fleet.wait(10)
    if is_concurrent:
        fleet.partition([a], [b])
    people.log_in("bob")
    if change == "revocation":
        result = b.stead("sup", "token", "revoke", token["id"])
        assert result.returncode == (UnavailableError.exit_code if is_concurrent else 0)
    elif change == "secret":
        set_password(b, "bob")
    else:
        run(b, "config", "apply", GROUP, "word=bob", "--no-wait")
    fleet.wait(5)
    people.log_in("ann")
    for word in ("one", "two"):
        if change == "replaced configuration":
            run(a, "config", "apply", GROUP, f"word={word}", "--no-wait")
        elif change == "secret":
            set_password(a, word)
    a.stead("ring", "lock", people.write_file("ann"))
    fleet.heal()
    fleet.wait(300)
    assert ("degraded" in list_incidents(a)) == is_concurrent
    # `dropped_at` records the changes that a new operator list has invalidated.
    assert bool(b.internals.ring.lock.dropped_at) == is_concurrent


def test_a_host_that_is_restored_from_an_image_does_not_undo_its_revocation(fleet, people):
    a, b = fleet.add_hosts(2)
    lock(a, people)
    first, *others = (create_token(a, name) for name in ("one", "two", "three"))
    fleet.wait(10)
    image = shutil.copytree(a.root.path, a.root.path.with_name("image"), symlinks=True)
    run(a, "sup", "token", "revoke", first["id"])
    fleet.isolate(a)
    a.power_off()
    shutil.rmtree(a.root.path)
    image.rename(a.root.path)
    a.power_on()
    a.until("the restored host is up", lambda: a.is_up)
    # The restored host has forgotten the first revocation, and writes newer ones without it.
    for token in others:
        result = a.stead("sup", "token", "revoke", token["id"])
        assert result.returncode == UnavailableError.exit_code
    fleet.heal()
    fleet.wait(90)
    assert not b.internals.remote.is_operator(first["token"])


def request_certificate(ring):
    body = documents.encode_request(CertificateRequest(is_uploaded=True))
    return ring.put(REQUEST_KEY, body, expect=0)


def remove_peer(ring):
    return ring.remove_member(ring.members.live_peers[0].id, "stead ring depart")


@pytest.mark.parametrize("write", [request_certificate, remove_peer])
def test_a_hosts_write_during_the_first_lock_is_valid_or_denied(fleet, people, monkeypatch, write):
    host, _ = start_web(fleet, "rolling")
    run(host, "certificate", "authority", GROUP, "internal", "--for", "h1,h2")
    ring, adopt, writes = host.internals.ring, host.internals.ring.adopt, []
    run_now = host.internals.tasks.create_task

    async def try_write():
        with suppress(DeniedError):
            return await write(ring)

    async def adopt_slowly(record):
        if not writes:
            writes.append(run_now(try_write(), context=Context()))
        await asyncio.sleep(0.1)
        return await adopt(record)

    monkeypatch.setattr(ring, "adopt", adopt_slowly)
    lock(host, people)

    record = writes[0].result()
    if write is remove_peer:
        assert record is None  # Only an operator may remove a member of a locked ring.
    else:
        assert ring.lock.accepts(record)


def test_a_lock_waits_for_the_write_of_a_cancelled_command(fleet, monkeypatch):
    host, _ = start_web(fleet)
    ring, to_thread = host.internals.ring, asyncio.to_thread

    async def write_slowly(*arguments):
        await asyncio.sleep(1)
        return await to_thread(*arguments)

    async def cancel_and_pause():
        write = host.internals.tasks.create_task(request_certificate(ring))
        await asyncio.sleep(0.1)
        write.cancel()
        async with ring.pausing_drafts():
            return ring.records.get(REQUEST_KEY)

    monkeypatch.setattr(asyncio, "to_thread", write_slowly)

    assert host._run(cancel_and_pause()) is not None


def test_a_lock_whose_command_is_cancelled_halfway_takes_effect(fleet, people, monkeypatch):
    hosts = start_web(fleet)
    ring, adopt, commands = hosts[0].internals.ring, hosts[0].internals.ring.adopt, []

    def note_command(_):
        commands.append(asyncio.current_task())
        return []

    async def adopt_and_cancel(record):
        result = await adopt(record)
        commands[-1].cancel()
        return result

    monkeypatch.setattr("supervisor.api.lock.commands.list_unlocked_members", note_command)
    monkeypatch.setattr(ring, "adopt", adopt_and_cancel)
    with pytest.raises(asyncio.CancelledError):
        lock(hosts[0], people)
    fleet.wait(30)

    for host in hosts:
        assert host.internals.ring.lock.is_locked
        assert host.serves(word="first")


def test_an_incident_reports_a_write_that_the_first_lock_drops(fleet, people, monkeypatch):
    a, b = start_web(fleet)
    # The partition stands in for a write that is on its way, which the command cannot notice.
    monkeypatch.setattr("supervisor.api.lock.commands.require_lockable", lambda _: None)
    fleet.partition([a], [b])
    run(b, "config", "apply", GROUP, "word=second", "--wait=0")
    a.stead("ring", "lock", people.write_file("ann", extra="permitted-hosts *"))
    fleet.heal()
    fleet.wait(200)

    for host in (a, b):
        assert host.internals.ring.lock.is_locked
        assert host.serves(word="first")
        assert list_incidents(host) == ["degraded"]


def restart_alone(fleet, host, peer):
    fleet.wait(10)
    peer.power_off()
    fleet.wait(60)
    host.power_off()
    host.power_on()
    host.until("the host is up", lambda: host.is_up)


@pytest.mark.parametrize("has_restarted", [False, True])
@pytest.mark.parametrize("action", ["lock", "unlock"])
def test_a_change_of_the_lock_fails_until_an_absent_peer_confirms(
    fleet, people, action, has_restarted
):
    a, b = fleet.add_hosts(2)
    name = b.internals.ring.members.me.display_name
    lock(a, people, "ann", "bob")
    if has_restarted:
        restart_alone(fleet, a, b)
    else:
        b.power_off()
    files = [people.write_file("ann")] if action == "lock" else []
    command = ("ring", action, *files, "--json")
    for _ in range(2):
        with patch("sys.argv", ["stead", *command]):  # Errors look for --json there.
            result = a.stead(*command)
        assert_error(result, "change_unconfirmed", hosts=[name])
    b.power_on()
    fleet.wait(60)
    assert json.loads(run(a, *command))["unconfirmed"] == []


def test_a_host_that_restarts_alone_locks_the_ring_only_once_its_peer_is_expelled(fleet, people):
    a, b = fleet.add_hosts(2)
    restart_alone(fleet, a, b)
    result = a.stead("ring", "lock", people.write_file("ann", extra="permitted-hosts *"))
    assert result.returncode == ConflictError.exit_code
    assert not a.internals.ring.lock.is_locked
    run(a, "ring", "expel", b.name)
    lock(a, people)
