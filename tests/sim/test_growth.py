"""Test that a ring's state does not grow with the number of hosts that have ever joined it.

A complete supervisor sets up the ring (the cluster). For speed, each later host is a `BareHost`,
which has only the replication and secret-sharing code. It has no timers or datagrams, so the test
decides when two hosts synchronize. One permanent host makes the changes and writes them to disk.
"""

import asyncio
import os
import shutil
from collections import deque
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from hart.keys.cache import KeyCache
from hart.root import Root
from steadlib.wire import encode
from supervisor import daemon
from supervisor.api.commands.configuration import config_secret
from supervisor.base import clock
from supervisor.gossip.concurrency.conflicts import list_open_conflicts
from supervisor.gossip.concurrency.lineage import decode_fields
from supervisor.gossip.keys.identity import MemberKey
from supervisor.gossip.messages import CloseStream, OpenStream, SendDatagram, WriteFrame
from supervisor.gossip.records.disk_store import Identity, RingStore, SavedState
from supervisor.gossip.records.records import quota_size
from supervisor.model.cloud import Clouds
from supervisor.model.messages.config import ApplySecret, GetSecretRecipients
from supervisor.model.secrets import forgotten_readers, sealed
from supervisor.ring import absent_members, member
from supervisor.ring.admission import secret_permits
from supervisor.ring.lock.core.trust import PERMIT_SECRET
from supervisor.ring.lock.sessions import Challenges, acting_as
from tests.support.ring.operator_keys import OperatorAccounts
from tests.support.sim.fleet.commands import GROUP, set_password, start_web
from tests.support.sim.fleet.fleet import simulated_fleet
from tests.support.sim.fleet.locked_ring import allow_new_hosts, lock

pytestmark = [pytest.mark.simulation, pytest.mark.long, pytest.mark.timeout(1800)]
REPLACEMENTS = 500
# The histories and the capped lists are full after this many replacements.
MEASUREMENT_INTERVAL = 100
INTERVAL_S = 1500.0


def ignore(*_, **__): ...


class NoDisk:
    """A ring store that persists nothing."""

    load, write = SavedState, ignore

    def allocate_identity(self):
        return Identity(key=MemberKey(os.urandom(32)), generation=1)


class BareHost:
    """A minimal ring member that also stands in for the network driver and the supervisor."""

    census = SimpleNamespace(reachable_members=lambda _: [])
    journal = SimpleNamespace(write=ignore)
    sync = SimpleNamespace(notify_services_soon=ignore)
    sys = SimpleNamespace(hostname="h1")

    def __init__(self, settings, store, keyring, clouds):
        self.settings = settings
        self.records, saved = daemon.load_ring_records(store, keyring.ring_id)
        options = {"cache": KeyCache.choose(settings.root, {}), "tasks": None, "say": ignore}
        ring = member.Ring(settings, keyring, store, saved, self.records, clouds=clouds, **options)
        self.ring, self.node, self.frames = ring, ring.node, deque()
        self.permits = secret_permits.SecretPermits(
            ring, clouds, self, sends_proof=True, say=ignore
        )
        ring.driver, ring._get_facts = self, self.permits.facts
        ring.publish()

    def list_ring_secrets(self):
        return {(GROUP, "password"), (GROUP, PERMIT_SECRET)}

    def execute_effects(self, effects):
        for effect in effects:
            if isinstance(effect, OpenStream):
                self.stream = effect.stream
            elif isinstance(effect, WriteFrame):
                self.frames.append(effect.data)
            elif not isinstance(effect, SendDatagram | CloseStream):
                self.ring._on_effect(effect)

    def sync_with(self, peer):
        """Run a push/pull sync, and return the number of bytes sent."""
        now, size = clock.now(), 0
        self.node._states.receive_announcement(peer.node.own_announcement, now, "a join")
        self.ring.sync_with([peer.ring.identity.key.id])
        peer.stream, _ = peer.node.accept_stream(self.ring.address, now)
        self.execute_effects(self.node.on_stream_opened(self.stream, now))
        while self.frames or peer.frames:
            sender, receiver = (self, peer) if self.frames else (peer, self)
            frame = sender.frames.popleft()
            size += len(frame)
            receiver.execute_effects(receiver.node.receive_frame(receiver.stream, frame, now))
        self.ring.follow_lock()
        return size

    def save(self):
        for record in self.ring._write_queue.take_all():
            self.ring.store.write(record)
        for hosts in (self.ring.absent_members, self.ring.terminated_hosts):
            if hosts.update(self.ring.members, self.records):
                hosts.save()


async def admit(host, reader):
    """Join a host, let `reader` share the secrets with it, and return the bytes transferred."""
    size = host.sync_with(reader)
    await host.permits._request_secrets()
    size += host.sync_with(reader)
    await reader.permits._handle_requests(GROUP)
    return size


async def terminate(host, peers, number):
    """Remove a host in a way that depends on `number`.

    EC2 reports the termination, or the host announces a scale-in, or it departs without any sign
    that it will not return.
    """
    member_id = host.ring.identity.key.id
    if number % 4 == 1:
        host.ring.departure_reason = "scale-in"
        await host.ring.remove_member(member_id, "scale-in", is_final=True)
    if number % 4:
        host.execute_effects(host.node.depart(clock.now()))
    peers[0].sync_with(host)
    if number % 4 == 0:
        for peer in peers:
            await peer.ring.remove_terminated(member_id, "EC2 says so")


async def apply_change(host, number):
    """Change the configuration for an odd `number`, and the password for an even one."""
    value = f"value-{number:04}"
    if number % 2:
        key = f"group/{GROUP}/config"
        body = encode({**decode_fields(host.records.get(key).body), "text": f'word = "{value}"'})
        await host.ring.put(key, body, expect=None, requested=True)
        return
    name = {"group": GROUP, "key": "password"}
    recipients = await config_secret.get_recipients(host, GetSecretRecipients(**name), ignore)
    secret = sealed.seal(GROUP, "password", value, list(map(bytes.fromhex, recipients.readers)))
    request = ApplySecret(**name, body=secret.encode_body(), has_default_readers=True)
    await config_secret.store_value(host, request, allows_rollback=True)


def measure_state(admin, host):
    paths = list(admin.ring.store.path.rglob("*"))
    return {
        "readers": max(len(row[-1].readers) for row in sealed.iter_secrets(host.records)),
        "members": len(host.ring.members),
        "ring bytes": sum(map(quota_size, host.records.iter_all())),
        "files": len(paths),
        "disk bytes": sum(path.stat().st_size for path in paths if path.is_file()),
    }


async def replace_hosts(settings, keyring, signer, scratch):
    clouds, baseline = Clouds({}), None
    admin = previous = BareHost(settings, RingStore(settings.ring_state_dir), keyring, clouds)
    settings = replace(settings, root=Root(scratch))
    for number in range(REPLACEMENTS + 1):
        shutil.rmtree(scratch, ignore_errors=True)
        host = BareHost(settings, NoDisk(), keyring, clouds)
        join_bytes = await admit(host, previous)
        if previous is not admin:
            await terminate(previous, [host, admin], number)
        host.sync_with(admin)
        with acting_as(signer):
            await apply_change(admin, number)
        host.sync_with(admin)
        admin.save()
        password = sealed.read(host.records, host.ring.identity.key, f"{GROUP}/password")
        # The password was last changed in the most recent even iteration.
        assert password == f"value-{number - number % 2:04}"
        if number and number % MEASUREMENT_INTERVAL == 0:
            sizes = {**measure_state(admin, host), "bytes to join": join_bytes}
            print(number, sizes)
            baseline = baseline or sizes
            # No size may exceed its first measurement by more than 10%.
            assert [name for name in sizes if sizes[name] > 1.1 * baseline[name]] == []
            assert host.ring.prover.find_permit(GROUP) is not None
            assert host.records.is_locked == (signer is not None)
            assert not list_open_conflicts(host.records)
        await asyncio.sleep(INTERVAL_S)
        for survivor in (admin, host):
            survivor.node._sweep_members(clock.now())
        previous = host


@pytest.mark.parametrize("mode", ["unlocked", "locked"])
def test_ring_state_stays_bounded_while_hosts_are_replaced(tmp_path, monkeypatch, mode):
    people = OperatorAccounts(tmp_path / "people", monkeypatch)
    signers, redeem = [None], Challenges.redeem

    # Capture the operator's authorization, so that later changes can reuse it.
    def keep_signer(*arguments):
        signers.append(redeem(*arguments))
        return signers[-1]

    monkeypatch.setattr(Challenges, "redeem", keep_signer)
    # Lower the caps, so that these lists are full by the first measurement.
    monkeypatch.setattr(absent_members, "ABSENT_MAX", 20)
    monkeypatch.setattr("supervisor.ring.lock.guard.TERMINATED_MAX", 20)
    monkeypatch.setattr(forgotten_readers, "FORGOTTEN_KEPT", 4)
    monkeypatch.setattr(secret_permits, "TAKEOVER_DELAY_S", 0)
    monkeypatch.setattr(os, "fsync", ignore)
    with simulated_fleet(tmp_path) as fleet:
        (admin,) = start_web(fleet, count=1)
        set_password(admin, "first")
        allow_new_hosts(admin, tmp_path)
        if mode == "locked":
            lock(admin, people)
            allow_new_hosts(admin, tmp_path)
            set_password(admin, "signed")  # Its grant covers the secret and the configuration.
        keyring = admin.internals.ring.keyring
        admin.power_off()

        # Reboot the host with `replace_hosts`, which has the assertions, as its main loop.
        async def supervise(settings):
            await replace_hosts(settings, keyring, signers[-1], tmp_path / "scratch")
            raise daemon.EndError(0, "all hosts have been replaced")

        sockets = SimpleNamespace(address=admin.address)
        monkeypatch.setattr(member, "bind_gossip_sockets", lambda *_: sockets)
        monkeypatch.setattr(daemon, "supervise", supervise)
        admin.power_on()
        fleet.wait(2 * REPLACEMENTS * INTERVAL_S)
        # The host powers off once `replace_hosts` has finished.
        assert not admin.is_powered
