"""Create the supervisor's components, connect them, and run them in one task group.

Service processes are children of a separate holder process. At startup, the supervisor adopts the
holder's existing processes before it starts any new ones.

Each background component is a `HostPart`, or "part". A part may contribute facts, which are the
records about this host that the supervisor publishes to the other hosts in its ring.

If the connection to the holder is lost, the supervisor exits immediately. The services keep
running, and the next holder adopts them. After an unexpected exception, the supervisor exits with 1
and the holder restarts it. On a stop request, it stops all services, shuts down the holder and
exits with 0.
"""

from __future__ import annotations

import asyncio
import os
import random
import secrets
import sys
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import replace
from functools import partial

from msgspec import Struct

from hart.installed.tree import InstalledTree
from hart.keys.cache import KeyCache
from hart.root import Root
from steadlib.cli.console import warn
from steadlib.clouds.registry import Feature
from steadlib.errors import SteadError
from steadlib.files import make_dirs
from steadlib.linux.account import can_switch_user
from supervisor.api.commands import table
from supervisor.api.feature_hooks import HOOKS
from supervisor.api.host import Host
from supervisor.api.parts import create_parts
from supervisor.api.successor import hand_over
from supervisor.base import clock, exit_watchdog
from supervisor.base.control.server import ControlServer
from supervisor.base.journal import boot_marker
from supervisor.base.journal.json_stderr import speak_json
from supervisor.base.journal.writer import Journal
from supervisor.base.part import HostPart
from supervisor.cluster.census_sync import CensusSync
from supervisor.cluster.rollout.driver import RolloutDriver
from supervisor.cluster.rollout.observed import ObservedRollouts
from supervisor.cluster.rollout.proposer import Proposer
from supervisor.gossip.keys.keyring import ring_id
from supervisor.gossip.records.disk_store import RingStore, SavedState
from supervisor.gossip.records.records import Records
from supervisor.holder.client.connection import (
    Exited,
    HolderClient,
    Lost,
    SaidReady,
    SaidStatus,
    StopRequested,
)
from supervisor.model.cloud import Clouds, InstanceLifecycle
from supervisor.model.groups.census import Sys
from supervisor.model.groups.config import GroupConfigs
from supervisor.model.groups.files import RingFiles
from supervisor.model.groups.replacements import Replacements
from supervisor.model.secrets import sealed
from supervisor.model.secrets.reader import Secrets
from supervisor.model.secrets.sources import Sources
from supervisor.model.settings import Settings, get_own_version
from supervisor.model.site_access import SiteRestrictions
from supervisor.model.storage.kept_configs import read_kept
from supervisor.model.storage.spec_store import SpecDir
from supervisor.model.timeline.core.entry import EntryCode, EntryKind
from supervisor.ring.admission.visitors import ConnectionDispatcher
from supervisor.ring.keyfiles import load_initial_keyring
from supervisor.ring.member import Ring
from supervisor.ring.own_address import HostAddress, resolve_advertised_address
from supervisor.ring.remote_commands.control import SHUTDOWN_GRACE_S, RemoteControl
from supervisor.service import manager, takeover
from supervisor.service.depot.depot_access import Depots
from supervisor.service.error_isolation import ErrorBoundary, LoopErrorBoundary
from supervisor.service.host import HostResources, HostState
from supervisor.service.lifecycle_hooks.running_init_hooks import InitHookRegistry
from supervisor.service.protection import BaseFirewall, BaseTunnel

SETTLE_TIMEOUT_S = 1.0  # How long to wait at startup for adopted services to update their state.


class EndError(Exception):
    """An exception that unwinds the task group and makes the process exit with `code`."""

    def __init__(self, code: int, reason: str) -> None:
        super().__init__(reason)
        self.code = code
        self.reason = reason


async def supervise(settings: Settings) -> None:
    """Run the supervisor until a stop request raises EndError inside an exception group."""
    if settings.json_logs:
        speak_json()
    make_dirs(settings.root.sup)
    holder = await HolderClient.connect(settings.holder_socket)
    await holder.hello()
    async with asyncio.TaskGroup() as tasks:
        tasks.create_task(exit_watchdog.in_time(), name="exit watchdog")
        with exit_on_startup_error():
            host = make_host(open_resources(settings, holder, tasks))
            listeners = [await feature.open_listener(host) for feature in HOOKS]
            host.parts.extend(create_parts(host, filter(None, listeners)))
            parts = tuple(host.parts)
            control = ControlServer(
                settings.control_socket,
                lambda request, send_progress: table.dispatch_request(host, request, send_progress),
            )
            await adopt_and_start_services(host)
            # Notify the holder before serving any request, because a client may terminate this
            # supervisor right after the first response.
            await holder.notify_attached()
            await control.start()
            # Without this wait, the first facts published to the ring would show no service as
            # serving.
            await manager.wait_until_idle(host, SETTLE_TIMEOUT_S)
            await start_ring(host, parts)
        exit_watchdog.clear_exit_reason(settings.holder_socket.parent)
        host.journal.write(
            "supervisor", "supervisor", f"up; services: {len(host.services)}; process {os.getpid()}"
        )
        start_parts(host, parts)
        tasks.create_task(shut_down_on_request(host, control, parts), name="end")


async def adopt_and_start_services(host: Host) -> None:
    """Adopt the holder's processes, then start the other services that should run."""
    holder_info = await host.holder.hello()
    if boot_marker.record_start(host.journal, holder_info.boot_id):
        text = "has booted after a crash or a power failure"
        host.local_timeline.record(clock.wall(), EntryKind.MEMBERSHIP, text, code=EntryCode.PROBLEM)
    host.leases.resume()
    processes = await host.holder.list()
    if not processes:
        for feature in HOOKS:
            feature.on_cold_start(host)
    await takeover.take_over(host, processes)
    host.tasks.create_task(forward_holder_events(host), name="holder")
    manager.reconcile_all(host)
    host.rollout_driver.check_stored_rollouts()


def start_parts(host: Host, parts: Iterable[HostPart]) -> None:
    """Start each part in its own task. A failed part restarts without affecting the others."""
    for part in parts:
        host.tasks.create_task(
            ErrorBoundary(host, part.name, kind="supervisor").run_with_retries(part.run, part.name),
            name=part.name,
        )


async def start_ring(host: Host, parts: Sequence[HostPart]) -> None:
    await host.ring.start(
        on_change=host.sync.notify_services_soon,
        end=lambda reason: exit_supervisor(host, reason),
        facts=lambda: {name: body for part in parts for name, body in part.facts().items()},
        moved=lambda: handle_address_change(host),
    )


@contextmanager
def exit_on_startup_error() -> Iterator[None]:
    """Report a disk or network error during startup as an ordinary failure, not as a bug."""
    try:
        yield
    except SteadError as error:
        raise EndError(1, str(error)) from error


def exit_supervisor(host: Host, reason: str) -> None:
    """Exit this process so that the holder starts a new supervisor. Services keep running."""

    async def raise_exit() -> None:
        raise EndError(1, reason)

    host.journal.write("supervisor", "supervisor", reason)
    host.tasks.create_task(raise_exit(), name="leave")


def handle_address_change(host: Host) -> None:
    """Publish this host's new address, and make each service recheck its rendered files."""
    ip = host.ring.advertised.host
    gateway_ip = host.sys.http_gateway_ip
    if host.settings.http.listen is not None:
        listen_address, _ = host.settings.http.listen
        gateway_ip = resolve_advertised_address(listen_address, ip)
    host.state.sys = replace(host.sys, ip=ip, gossip_ip=ip, http_gateway_ip=gateway_ip)
    for service in list(host.services.values()):
        service.published.update()
        service.retry_or_rerender()
    host.sync.publish()
    host.sync.notify_services_soon()


def handle_secret_change(host: HostResources, name: str) -> None:
    """Notify a service that an attempt to read one of its secrets has succeeded or failed."""
    if (service := host.services.get(name)) is not None:
        with service.error_boundary.guard("secret handling"):
            service.on_secret_changed()


class OfflineContext(Struct, frozen=True, kw_only=True):
    """The resources needed to validate and load a service without a running supervisor."""

    root: Root
    installed_packages: InstalledTree
    depots: Depots
    specs: SpecDir
    group_configs: GroupConfigs
    sys: Sys  # The host's attributes that templates can read as `sys`.
    can_switch_user: bool  # Whether services can run as other users.
    environ: Mapping[str, str]
    journal: Journal
    replacements: Replacements = Replacements()
    site_restrictions: SiteRestrictions = SiteRestrictions()


def load_offline_context(
    settings: Settings,
    environ: Mapping[str, str],
    records: Records | None = None,
    *,
    warn: Callable[[str], None] = warn,
) -> OfflineContext:
    """Load an OfflineContext from disk without creating or changing this host's identity.

    If `records` is given, it is used instead of the ring state on disk.
    """
    tree = InstalledTree(settings.root)
    can_switch = can_switch_user() and not settings.own_user
    cache = KeyCache.choose(settings.root, environ)
    if records is None:
        records, _ = load_ring_records(
            RingStore(settings.ring_state_dir), ring_id(settings.ring.name)
        )
    return OfflineContext(
        root=settings.root,
        installed_packages=tree,
        depots=Depots(tree, cache, environ, switch=can_switch, warn=warn),
        specs=SpecDir(settings.specs_dir),
        group_configs=GroupConfigs(records, partial(read_kept, settings.records_dir)),
        sys=Sys(
            version=get_own_version(),
            member_id=bytes(16).hex(),  # A placeholder, because the identity is not loaded here.
            ip=HostAddress(settings).host,
            hostname=settings.effective_hostname,
            zone=settings.zone,
        ),
        can_switch_user=can_switch,
        environ=environ,
        journal=Journal(settings.journal),
    )


def load_ring_records(store: RingStore, ring: bytes) -> tuple[Records, SavedState]:
    """Load the ring's documents from disk, and return the records and the saved state."""
    saved = store.load()
    records = Records(ring)
    for document in saved.documents:
        records.merge(document)
    return records, saved


def open_resources(
    settings: Settings, holder: HolderClient, tasks: asyncio.TaskGroup
) -> HostResources:
    """Open the journal, the ring and the other resources that all components share."""
    environ = dict(os.environ)
    journal = Journal(settings.journal, echo=sys.stderr, json_lines=settings.json_logs)
    journal.drop_torn_line()

    def log_ring_event(subject: str, reason: str) -> None:
        journal.write("ring", subject, reason)

    cache = KeyCache.choose(settings.root, environ)
    store = RingStore(settings.ring_state_dir)
    records, saved = load_ring_records(store, ring_id(settings.ring.name))
    keyring, keyring_error = load_initial_keyring(cache, settings.ring.name, records)
    for problem in saved.warnings:
        log_ring_event("ring", problem)
    if keyring_error:
        log_ring_event("ring", keyring_error)
    context = load_offline_context(
        settings,
        environ,
        records,
        warn=lambda text: journal.write("depot", "token", text, level="warning"),
    )
    clouds = Clouds(environ)
    ring = Ring(
        settings,
        keyring,
        store,
        saved,
        records,
        cache=cache,
        clouds=clouds,
        tasks=tasks,
        say=log_ring_event,
    )
    own_sys = _add_ring_identity(context.sys, ring)
    return HostResources(
        settings=settings,
        installed_packages=context.installed_packages,
        holder=holder,
        depots=context.depots,
        specs=context.specs,
        group_configs=context.group_configs,
        group_files=RingFiles(records),
        records=records,
        journal=journal,
        ring=ring,
        state=HostState(own_sys),
        can_switch_user=context.can_switch_user,
        environ=context.environ,
        # It is used only for jitter.
        random_source=random.Random(secrets.randbits(64)),  # noqa: S311
        tasks=tasks,
        clouds=clouds,
    )


def _add_ring_identity(attributes: Sys, ring: Ring) -> Sys:
    """Return the host's template attributes with its member ID and ring address filled in."""
    address = ring.advertised.host
    _, gossip_port = ring.address
    return replace(
        attributes,
        member_id=ring.identity.key.id.hex(),
        ip=address,
        gossip_ip=address,
        gossip_port=gossip_port,
    )


def make_host(resources: HostResources) -> Host:
    """Build each component from the resources and the components before it."""
    ring, journal = resources.ring, resources.journal
    tunnels = (feature.create_tunnel(resources) for feature in HOOKS)
    tunnel = next(filter(None, tunnels), BaseTunnel(resources.records))
    sync = CensusSync(resources, tunnel)
    firewalls = (feature.create_firewall(resources, sync) for feature in HOOKS)
    rollouts = ObservedRollouts(resources, sync.leases)
    proposer = Proposer(resources, sync, rollouts)
    lifecycle = create_lifecycle(resources, sync)
    host: Host = Host(
        **vars(resources),
        secrets=create_secrets(resources),
        init_hooks=InitHookRegistry(resources.holder, resources.specs, resources.tasks),
        sync=sync,
        firewall=next(filter(None, firewalls), BaseFirewall(lambda: sync.census)),
        tunnel=tunnel,
        leases=sync.leases,
        rollouts=rollouts,
        proposer=proposer,
        lifecycle=lifecycle,
        rollout_driver=RolloutDriver(resources, sync, rollouts, proposer, lifecycle),
        # Remote calls form a cycle: they arrive through the ring and run commands on the whole
        # host, and commands send remote calls. No call arrives before the host has started.
        remote=RemoteControl(
            ring,
            journal,
            lambda request, send_progress: table.dispatch_request(host, request, send_progress),
            table.list_required_roles(),
            partial(find_service_group, resources),
        ),
    )
    cache = KeyCache.choose(host.root, host.environ)
    report = partial(journal.write, "ring", "new host")
    ring.stream_handler = ConnectionDispatcher(
        ring, cache, host.clouds, report, serve_member=host.remote.serve_member
    ).dispatch
    return host


def find_service_group(host: HostResources, name: str) -> str:
    service = host.services.get(name)
    return str(service.spec.service_group) if service is not None else ""


def create_lifecycle(host: HostResources, sync: CensusSync) -> InstanceLifecycle:
    """Create the cloud lifecycle handler, or a no-op handler without --auto-scaling."""
    if not host.settings.auto_scaling:
        return InstanceLifecycle()
    cloud = host.clouds.get_provider(Feature.LIFECYCLE, "auto-scaling")
    return cloud.lifecycle(host, sync, host.stop_requests.put_nowait)


def create_secrets(host: HostResources) -> Secrets:
    """Create the component that reads the secrets referenced by service configurations."""
    sources = Sources(
        clouds=host.clouds,
        environ=host.environ,
        allowed=host.settings.allowed_secrets,
        read_ring_secret=lambda name: sealed.read(host.records, host.ring.identity.key, name),
    )
    return Secrets(
        sources,
        period_s=host.settings.secret_period_s,
        rng=host.random_source,
        log=partial(host.journal.write, "secret"),
        changed=partial(handle_secret_change, host),
        read_stamp=lambda name: sealed.read_stamp(host.records, name),
        ring_changed=host.ring.documents_changed,
    )


async def forward_holder_events(host: Host) -> None:
    """Pass the holder's events to the services."""
    error_boundary = LoopErrorBoundary(host, "holder event handling")
    async for event in host.holder.events():
        match event:
            case Exited():
                with error_boundary.guard(event.service):
                    await manager.on_exit(host, event)
            case SaidReady() | SaidStatus():
                with error_boundary.guard(event.service):
                    manager.on_notification(host, event)
            case StopRequested(reason=reason):
                host.stop_requests.put_nowait(reason)
            case Lost(reason=cause):
                await hand_over(host)
                raise EndError(
                    1,
                    f"lost the connection to the holder ({cause}); "
                    "services keep running, and the next holder adopts them",
                )


async def shut_down_on_request(
    host: Host, control: ControlServer, parts: Sequence[HostPart]
) -> None:
    """Wait for a stop request, then shut down the services, the holder and the supervisor."""
    reason = await host.stop_requests.get()
    host.journal.write("supervisor", "supervisor", f"stopping all services: {reason}")
    with manager.isolate_errors(host, "announcement", "shutdown"):
        for feature in HOOKS:
            feature.announce_exit(host, f"is stopping all services: {reason}")
    all_stopped = await manager.stop_all(host, reason, within_s=host.lifecycle.stop_timeout_s)
    if all_stopped:
        outcome = "all services are down"
    else:
        outcome = "some services are still running; the holder will terminate them"
    host.journal.write("supervisor", "supervisor", outcome)
    boot_marker.record_shutdown(host.journal)
    await control.close(SHUTDOWN_GRACE_S)
    for part in reversed(parts):
        # A failure in one part must not abort the shutdown, which would restart the stopped
        # services.
        with manager.isolate_errors(host, part.name, "shutdown"):
            await part.close()
    await host.ring.close()
    await host.clouds.close()
    await host.holder.shutdown()
    raise EndError(0, reason)
