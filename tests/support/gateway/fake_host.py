"""A fake supervisor host for tests of the HTTP gateway and the `stead ring` commands.

Its services, packages, ring members and records are real objects, but it starts no processes and
sends no packets. Tests add members to the ring (the cluster of supervisors) directly.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Iterable, Mapping
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from pathlib import Path
from random import Random
from types import SimpleNamespace
from typing import Any, cast

from hart.installed.tree import InstalledTree
from hart.root import Root
from steadlib.clouds.aws.client import Aws
from supervisor.api.commands import table
from supervisor.api.host import Host
from supervisor.base import clock
from supervisor.base.condition import ChangeCondition
from supervisor.base.journal.writer import Journal
from supervisor.base.part import HostParts
from supervisor.cluster.lease.driver import Leases
from supervisor.cluster.rollout.observed import ObservedRollouts
from supervisor.cluster.rollout.proposer import Proposer
from supervisor.features.clouds.aws.cloud import AwsCloud
from supervisor.features.events.recorder import Recorder
from supervisor.features.firewall.driver import Firewall
from supervisor.features.metrics.sampler import Sampler
from supervisor.features.private_network.tunnel import Tunnel
from supervisor.fleet.data.keeper import DataKeeper
from supervisor.gossip.engine.core.node import Node
from supervisor.gossip.keys.identity import MemberKey, announce
from supervisor.gossip.keys.keyring import UDP, Keyring
from supervisor.gossip.membership.members import Members, RingMember
from supervisor.gossip.messages import Address, MemberHealth, MemberId
from supervisor.gossip.presets import LOCAL
from supervisor.gossip.records.records import Records
from supervisor.gossip.wire.codec import Codec
from supervisor.health.depot_checks import DepotChecks
from supervisor.holder.client.connection import HolderClient
from supervisor.model.cloud import Clouds
from supervisor.model.groups.census import Census, GroupMember, Sys
from supervisor.model.groups.census_cache import CensusCache
from supervisor.model.groups.config import GroupConfigs
from supervisor.model.groups.files import RingFiles
from supervisor.model.groups.replacements import Replacements
from supervisor.model.lifecycle.events import Check, Event, ServiceEvent, ServiceState
from supervisor.model.lifecycle.traffic import Traffic
from supervisor.model.messages.ring import DiscoveryStatus
from supervisor.model.secrets.reader import Secrets
from supervisor.model.secrets.sources import Sources
from supervisor.model.settings import Settings
from supervisor.model.spec.spec import ServiceGroup, ServiceSpec
from supervisor.model.storage.spec_store import SpecDir
from supervisor.model.template_rendering.release import merge_and_validate_config, prepare_release
from supervisor.model.timeline.core.own_entries import OwnEntries
from supervisor.ring.lock.guard import RingLock
from supervisor.ring.member import Ring
from supervisor.ring.remote_commands.control import RemoteControl
from supervisor.service.data.guard import DataGuard
from supervisor.service.instance import Service
from tests.support.supervisor.real_supervisor import install_package

SCHEMA = """{"type": "object", "additionalProperties": true, "properties": {
  "password": {"type": "string", "secret": true}, "word": {"type": "string"}}}"""
HEALTH = """
[ready]
exec = 'true'
interval_s = 0.05
[health]
exec = 'true'
interval_s = 60
"""
RING = "prod"
KEYS = (b"k" * 32, b"o" * 32)


@dataclass
class FakeHost:
    """The parts of a Host that the gateway and the ring's commands read."""

    settings: Settings
    installed_packages: InstalledTree
    journal: Journal
    sys: Sys
    tasks: asyncio.TaskGroup
    ring: FakeRing
    environ: Mapping[str, str] = field(default_factory=lambda: {"PATH": "/usr/bin:/bin"})
    random_source: Random = field(default_factory=lambda: Random(1))
    can_switch_user: bool = False
    traffic: Traffic = Traffic.ALL
    shutdown_reason: str = ""
    holder: HolderClient | None = None  # Unused, because no process is started.
    services: dict[str, Service] = field(default_factory=dict)
    spec_errors: dict[str, str] = field(default_factory=dict)
    remote_members: list[GroupMember] = field(default_factory=list)
    changed: ChangeCondition = field(default_factory=ChangeCondition)
    census_cache: CensusCache = field(default_factory=CensusCache)
    local_timeline: OwnEntries = field(default_factory=OwnEntries)
    data_guard: DataGuard = field(default_factory=DataGuard)
    replacements: Replacements = field(default_factory=Replacements)
    group_configs: GroupConfigs = field(init=False)
    group_files: RingFiles = field(init=False)
    leases: Leases = field(init=False)
    rollouts: ObservedRollouts = field(init=False)
    proposer: Proposer = field(init=False)
    remote: RemoteControl = field(init=False)
    rollout_driver: SimpleNamespace = field(
        default_factory=lambda: SimpleNamespace(local_members={}, list_quarantined=lambda _: [])
    )
    records: Records = field(init=False)
    specs: SpecDir = field(init=False)

    def __post_init__(self) -> None:
        self.records = records = self.ring.node.records
        self.specs = SpecDir(self.settings.specs_dir)
        self.sync = FakeSync(self)
        self.tunnel = Tunnel(self.host)
        self.firewall = Firewall(self.host, self.host.sync)
        self.rollout_wakeup = asyncio.Event()
        self.group_configs, self.group_files, self.leases = (
            GroupConfigs(records),
            RingFiles(records),
            Leases(self.host, self.host.sync),
        )
        self.rollouts = ObservedRollouts(self.host, self.leases)
        self.proposer = Proposer(self.host, self.host.sync, self.rollouts)
        self.remote = RemoteControl(
            cast(Ring, self.ring),
            self.journal,
            lambda request, say: table.dispatch_request(self.host, request, say),
            table.list_required_roles(),
        )
        self.parts = HostParts()
        self.parts.extend(
            [
                Recorder(self.host, self.rollouts),
                Sampler(self.host),
                DataKeeper(self.host),
                DepotChecks(self.host),
            ]
        )
        self.aws = Aws(self.environ)
        self.clouds = Clouds(self.environ, {"aws": AwsCloud(self.aws)})
        sources = Sources(clouds=self.clouds, environ=self.environ, read_ring_secret=str)
        self.secrets = Secrets(
            sources,
            period_s=60,
            rng=self.random_source,
            log=lambda *_: None,
            changed=lambda _: None,
        )

    @property
    def root(self) -> Root:
        return self.settings.root

    @property
    def host(self) -> Host:
        return cast(Host, self)

    @property
    def census(self) -> Census:
        local_members = [
            member
            for service in self.services.values()
            if (member := service.published.member) is not None
        ]
        return self.census_cache.refresh(
            [*local_members, *self.remote_members],
            self.ring.members.me.id,
            self.records,
            self.ring.get_member_health,
            self.ring.members.changes,
        )

    def announce(self) -> None:
        self.changed.notify_all()

    def load(
        self,
        ident: str,
        *,
        health: bool = False,
        secret: str = "",
        default: str = "",
        exports: str = "",
    ) -> Service:
        """Install a package and add it as a configured service that is not running."""
        files = {"config.schema.json": SCHEMA} if secret else {}
        if default:
            files["default.toml"] = default
        if health:
            files["service.toml"] = HEALTH
        install_package(
            self.root, ident, files=files, metafiles={"EXPORTS": exports} if exports else None
        )
        spec = ServiceSpec.parse(f'ident = "{ident.rsplit("/", 2)[0]}"\n', thing="spec")
        service = Service(self.host, spec)
        prepared = prepare_release(self.host, spec, self.installed_packages.get(spec.ident))
        if secret:
            user = self.root.user_config(spec.name)
            user.parent.mkdir(parents=True)
            user.write_text(f'password = "{secret}"\n')
        service.run.prepared, service.run.cfg = (
            prepared,
            merge_and_validate_config(self.host, spec, prepared, None)[0],
        )
        self.services[spec.name] = service
        return service

    def add_remote_member(
        self,
        group: str,
        member_id: str,
        *,
        serving: bool = True,
        presence: MemberHealth = MemberHealth.ALIVE,
        **exports: object,
    ) -> None:
        """Add a service group member that runs on another host."""
        sys = Sys(version="1", member_id=member_id, ip="192.0.2.9", hostname="other")
        local_service = next(iter(self.services.values()))
        assert local_service.run.prepared is not None
        parsed, pkg = ServiceGroup.parse(group), local_service.run.prepared.package.ident
        self.remote_members.append(
            GroupMember(
                group=parsed,
                pkg=pkg,
                sys=sys,
                exports=exports,
                serving=serving,
                host_health=presence,
            )
        )


class FakeSync(SimpleNamespace):
    def __init__(self, host: FakeHost) -> None:
        super().__init__(
            publish_errors={}, is_initial_sync_complete=True, notify_services_soon=host.announce
        )
        self._host = host

    @property
    def census(self) -> Census:
        return self._host.census


class FakeRing:
    """A ring with a real gossip node but no network. It records joins and departures."""

    membership_epoch = 0
    propagation_s = 0.0

    def __init__(self, *, encrypted: bool = True) -> None:
        self.name = RING if encrypted else ""
        self.encrypted = encrypted
        self.keyring = Keyring(self.name, *((KEYS[0], (KEYS[1],)) if encrypted else ()))
        self.address: Address = ("192.0.2.1", 9638)
        self.departure_reason, self.is_alone, self.is_waiting_for_address = "", False, False
        self.drop_counts: dict[str, int] = {}
        self.discovery_statuses: list[DiscoveryStatus] = []
        self.health_change_reasons: dict[MemberId, str] = {}
        self.key = MemberKey(b"m" * 32)
        self.calls: list[tuple[Any, ...]] = []
        self.join_responders: list[tuple[int, str]] = []  # The members that respond to a join.
        self.node = Node(
            key=self.key,
            generation=4,
            session=bytes(8),
            address=self.address,
            name="h1",
            ring=self.keyring.ring_id,
            preset=LOCAL,
            codec=Codec(self.keyring, bytes),
            rng=Random(1),
            records=Records(self.keyring.ring_id),
        )
        self.lock = RingLock(Path("/nonexistent"), self.records, print)

    async def wait_for_contact(self) -> None: ...

    @property
    def records(self) -> Records:
        return self.node.records

    @property
    def members(self) -> Members:
        return self.node.members

    def get_responsive_member_ids(self) -> frozenset[MemberId]:
        return frozenset(
            member.id for member in self.node.members if member.health is MemberHealth.ALIVE
        )

    def get_member_health(self, member: MemberId) -> MemberHealth | None:
        entry = self.members.get(member)
        return entry.health if entry is not None else None

    def put(self, key: str, body: bytes) -> None:
        """Store a replicated document on the local node."""
        now = clock.now()
        self.node.adopt(self.node.draft(key, body, expect=None, now=now), now)

    def add_member(
        self,
        number: int,
        name: str,
        *,
        health: MemberHealth = MemberHealth.ALIVE,
        because: str = "",
        address: Address | None = None,
    ) -> RingMember:
        """Add a ring member. Pass a real `address` if the test connects to the member."""
        key = MemberKey(bytes([number]) * 31 + b"\0")
        host, port = address or (f"192.0.2.{number}", 9638)
        announcement = announce(
            key,
            ring=self.keyring.ring_id,
            generation=1,
            incarnation=0,
            session=b"12345678",
            host=host,
            port=port,
            name=name,
        )
        now = clock.now()
        member = self.node.members.admit(key.id, announcement, MemberHealth.ALIVE, now)
        assert member is not None
        if health is not MemberHealth.ALIVE:
            self.node.members.set_health(member, health, 0, now - 125)
        self.health_change_reasons[key.id] = because
        return member

    def receive_invalid_packets(self, reason: str, times: int) -> None:
        """Deliver invalid packets that the node drops for the given reason."""
        packets = {
            "magic": b"GET / HTTP/1.1\r\nHost: somebody\r\n\r\n",
            "tag": self.keyring.seal(b"x", purpose=UDP, nonce=bytes(24))[:-1] + b"?",
            "key": Keyring(RING, b"x" * 32).seal(b"x", purpose=UDP, nonce=bytes(24)),
            "plain": Keyring(RING).seal(b"x" * 60, purpose=UDP, nonce=bytes(24)),
            "ring": Keyring("other", KEYS[0]).seal(b"x", purpose=UDP, nonce=bytes(24)),
        }
        for _ in range(times):
            self.node.receive(packets[reason], ("192.0.2.66", 9638), clock.now())

    def join(self, addresses: Iterable[Address]) -> None:
        self.calls.append(("join", *addresses))
        for number, name in self.join_responders:
            if all(member.announcement.name != name for member in self.node.members):
                self.add_member(number, name)

    async def rejoin(self) -> None:
        if self.departure_reason:
            self.calls.append(("come back",))
        self.departure_reason = ""

    async def depart(self, because: str) -> None:
        self.calls.append(("depart", because))
        self.departure_reason = because

    async def remove_member(self, member: MemberId, why: str) -> None:
        self.calls.append(("dismiss", member.hex(), why))


class StopHost(Exception):  # noqa: N818  This is not an error.
    """Raised at the end of a test to cancel the host's tasks."""


@asynccontextmanager
async def fake_host(path: Path, *, encrypted: bool = True) -> AsyncIterator[FakeHost]:
    settings = Settings(root=Root(path / "root"))
    settings.root.sup.mkdir(parents=True)
    tree = InstalledTree(settings.root)
    try:
        async with asyncio.TaskGroup() as tasks:
            yield FakeHost(
                settings=settings,
                installed_packages=tree,
                journal=Journal(settings.journal),
                sys=Sys(version="9.9", member_id="f0" * 16, ip="192.0.2.1", hostname="h1"),
                tasks=tasks,
                ring=FakeRing(encrypted=encrypted),
            )
            raise StopHost  # Cancel any tasks that are still running.
    except BaseExceptionGroup as group:  # Unwrap the test's own exception.
        if not isinstance(group.exceptions[0], StopHost):
            raise group.exceptions[0] from None


def become_ready(service: Service) -> None:
    """Drive the service's state machine through a successful start."""
    prepared = service.run.prepared
    assert prepared is not None
    for event in (
        ServiceEvent(event=Event.WANTED_UP, reason="loaded"),
        ServiceEvent(event=Event.PREPARED, plan=prepared.plan),
        ServiceEvent(event=Event.STARTED, reason="process 7"),
        ServiceEvent(event=Event.READY_OK, reason="the probe passed"),
    ):
        service.machine.handle(event, clock.now())
    service.machine.plan = prepared.plan
    assert service.machine.state is ServiceState.READY


def record_health_check(service: Service, result: Check, times: int = 1) -> None:
    """Feed health check results to the service's state machine."""
    for _ in range(times):
        service.machine.handle(
            ServiceEvent(event=Event.HEALTH, check=result, reason=f"the check said {result}"),
            clock.now(),
        )
