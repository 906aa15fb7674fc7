"""Serve Habitat-compatible endpoints, so that existing monitoring and scripts keep working.

    /services                     The services on this host
    /services/NAME/GROUP          A single service
    /services/NAME/GROUP/config   The service's configuration
    /services/NAME/GROUP/health   200 OK or WARNING, 503 CRITICAL, 500 UNKNOWN, 404 not loaded
    /census                       Service groups and their members
    /butterfly                    Ring members and the names of the data stored in the ring

Butterfly is Habitat's name for its gossip protocol.
- Field names, types and status codes match Habitat's. A field that has no equivalent in Stead gets
  the empty value that Habitat would return.
- Configuration is redacted according to the caller's role (see template_rendering/disclosure.py).
- The contents of files and documents are left empty.
- Members and configurations are omitted once a response reaches RESPONSE_MAX_BYTES.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator, Mapping
from dataclasses import asdict
from typing import TYPE_CHECKING, Any, Final

from depot.routes import DEFAULT_URL
from hart.ident import Ident
from hart.metafiles import Metadata
from hart.runtime.package_view import PackageView, build_pkg_context
from hart.target import host_target
from steadlib.errors import NotFoundError
from steadlib.linux.account import get_current_account
from supervisor.base.text import to_serializable
from supervisor.cluster.lease.core.lease import Phase
from supervisor.features.gateway.views import HealthResponse, get_public_exports
from supervisor.gossip.membership.members import RingMember
from supervisor.gossip.messages import MemberHealth
from supervisor.model.groups.census import Census, GroupMember
from supervisor.model.lifecycle.events import UP_STATES, Check, ServiceState
from supervisor.model.spec.spec import DesiredState, ServiceGroup
from supervisor.model.storage.spec_store import spec_file
from supervisor.model.template_rendering.core.context import build_sys_view, get_member_view
from supervisor.model.template_rendering.disclosure import Disclosure, redact_config
from supervisor.model.template_rendering.secret_values import redact_secrets
from supervisor.model.template_rendering.secrets import list_secret_texts

if TYPE_CHECKING:
    from supervisor.api.host import Host
    from supervisor.service.instance import Service

ToWallTime = Callable[[float], float]  # Converts a monotonic timestamp to wall-clock time.

# The response size limit, enough for 1,000 hosts with two services each. Building a larger response
# would block the event loop.
RESPONSE_MAX_BYTES: Final = 4 << 20
HOOKS: Final = (
    "health_check",
    "init",
    "file_updated",
    "reconfigure",
    "suitability",
    "run",
    "post_run",
    "post_stop",
)
HEALTH_NAMES: Final = {
    MemberHealth.ALIVE: "Alive",
    MemberHealth.SUSPECT: "Suspect",
    MemberHealth.DEAD: "Confirmed",
    MemberHealth.DEPARTED: "Departed",
}
SHUTDOWN_S: Final = 8.0  # Habitat's default shutdown timeout.
HEALTH_INTERVAL_S: Final = 30.0  # The interval to report if the package defines no health probe.


# --- /services


def describe_services(
    host: Host, to_wall_time: ToWallTime, disclosure: Disclosure
) -> list[dict[str, object]]:
    """Describe all services, omitting the configurations that exceed the size limit.

    Clients cannot rely on the `cfg` field, because Habitat can also be configured to omit it.
    """
    budget = SizeBudget(RESPONSE_MAX_BYTES)
    rows: list[dict[str, object]] = []
    for _, local_service in sorted(host.services.items()):
        row = describe_service(host, local_service, to_wall_time, disclosure)
        if budget.deduct(row["cfg"]) is None:
            del row["cfg"]
        rows.append(row)
    return rows


def find_service(host: Host, name: str, group: str, org: str = "") -> Service:
    """Return a loaded service, or raise NotFoundError.

    Stead services never belong to an organization, so a non-empty `org` matches nothing.
    """
    loaded = host.services.get(name)
    if loaded is None or loaded.spec.group != group or org:
        raise NotFoundError(
            "service", "is not loaded on this host", next="see /services for the loaded services"
        )
    return loaded


def describe_service(
    host: Host, service: Service, to_wall_time: ToWallTime, disclosure: Disclosure
) -> dict[str, object]:
    """Describe a service in Habitat's format."""
    spec, machine, settings = service.spec, service.machine, host.settings
    is_up = service.run.process.pid is not None
    depot_url = (
        spec.url
        or host.environ.get("STEAD_DEPOT_URL")
        or host.environ.get("HAB_BLDR_URL")
        or DEFAULT_URL
    )
    next_restart_at = None
    if machine.state is ServiceState.BACKOFF and machine.deadline is not None:
        next_restart_at = int(to_wall_time(machine.deadline))
    row = {
        "all_pkg_binds": describe_binds(service),
        "binding_mode": str(spec.binding_mode),
        "binds": [str(bind) for bind in spec.binds],
        "bldr_url": depot_url,
        "cfg": describe_config(service, disclosure),
        "channel": spec.channel,
        "config_from": spec.config_from,
        "desired_state": "Up"
        if spec.desired is DesiredState.UP and not service.is_unloading
        else "Down",
        "health_check": get_health_status(service).title(),
        "hooks": {hook: describe_hook_files(service, hook) for hook in HOOKS},
        "initialized": machine.state in UP_STATES,
        "last_election_status": get_election_status(host, spec.service_group),
        "manager_fs_cfg": {
            "sup_root": str(host.root.sup),
            "data_path": str(settings.ring_state_dir),
            "specs_path": str(settings.specs_dir),
            "member_id_file": str(settings.ring_state_dir / "member.key"),
            "proc_lock_file": str(host.root.sup / "LOCK"),
        },
        "pkg": describe_package(host, service),
        "process": {
            "pid": service.run.process.pid,
            "state": "up" if is_up else "down",
            "state_entered": int(to_wall_time(machine.state_since)),
        },
        "last_process_state": None,
        "next_restart_at": next_restart_at,
        "restart_count": machine.restarts_after_failures,
        "restart_config": {
            "min_backoff_period": serialize_duration(settings.backoff.min_s),
            "max_backoff_period": serialize_duration(settings.backoff.max_s),
            "cooldown_period": serialize_duration(settings.backoff.cooldown_s),
        },
        "service_group": str(spec.service_group),
        "spec_file": str(spec_file(settings.specs_dir, service.name)),
        "spec_ident": serialize_ident(spec.ident),
        "spec_identifier": str(spec.ident),
        "svc_encrypted_password": None,
        "health_check_interval": serialize_duration(get_health_interval_s(service)),
        "sys": asdict(host.sys),
        "topology": str(spec.topology),
        "update_strategy": str(spec.strategy),
        "update_condition": str(spec.condition),
        "user_config_updated": False,
    }
    cleaned: dict[str, object] = redact_secrets(
        to_serializable(row), list_secret_texts(service.run)
    )
    return cleaned


def describe_config(service: Service, disclosure: Disclosure) -> dict[str, object]:
    """Return the service's most recent configuration, redacted for the caller."""
    if service.run.cfg is None:
        return {}
    return dict(to_serializable(redact_config(service.run.prepared, service.run.cfg, disclosure)))


def describe_health(service: Service) -> HealthResponse:
    """Return the result of the last health check and the output of its hook."""
    result = get_health_status(service)
    status = {"OK": 200, "WARNING": 200, "CRITICAL": 503}.get(result, 500)
    output = (
        service.hooks.outputs.get("health-check", "") if service.machine.plan.health_check else ""
    )
    return HealthResponse(
        status,
        redact_secrets(
            {"status": result, "stdout": output, "stderr": ""}, list_secret_texts(service.run)
        ),
    )


def get_health_status(service: Service) -> str:
    """Return a service's health as a Habitat status string.

    A service without a health check is OK while it is up. A stopped service is UNKNOWN.
    """
    machine = service.machine
    if service.job is not None:
        return (
            "OK"
            if service.job.history.last_finished_run is None or service.job.last_run_succeeded
            else "CRITICAL"
        )
    if machine.state is ServiceState.DOWN:
        return "UNKNOWN"
    if machine.state not in UP_STATES:
        return "CRITICAL" if machine.consecutive_failures else "UNKNOWN"
    if not machine.plan.health_check:
        return "OK" if machine.state is not ServiceState.STARTING else "UNKNOWN"
    return {Check.OK: "OK", Check.WARNING: "WARNING", Check.CRITICAL: "CRITICAL"}.get(
        machine.last_check or Check.UNKNOWN, "UNKNOWN"
    )


def describe_binds(service: Service) -> list[dict[str, object]]:
    if service.run.prepared is None:
        return []
    metadata = service.run.prepared.package.metadata
    return [
        {"service": name, "exports": list(exports)}
        for name, exports in (*metadata.binds.items(), *metadata.binds_optional.items())
    ]


def describe_hook_files(service: Service, hook: str) -> dict[str, str] | None:
    """Return the paths of a hook and its log, or None if the package lacks the hook."""
    name = hook.replace("_", "-")
    if service.run.prepared is None or (
        name != "run" and name not in service.run.prepared.templates.hooks
    ):
        return None
    service_dir = service.run.prepared.service_dir
    log = str(service_dir / "logs" / f"{name}.log")
    return {
        "render_pair": str(service_dir / "hooks" / name),
        "stdout_log_path": log,
        "stderr_log_path": log,
    }


def describe_package(host: Host, service: Service) -> dict[str, object]:
    """Build Habitat's `pkg` object, with PATH as the only environment variable.

    Before the service first starts, only the package's name and paths are known.
    """
    prepared = service.run.prepared
    if prepared is None:
        requested = service.release or service.spec.ident
        full_ident = Ident(
            requested.origin,
            requested.name,
            requested.version or "0",
            requested.release or "00000000000000",
        )
        metadata = Metadata(ident=full_ident, target=host_target())
        path = host.root.package(full_ident)
        account = get_current_account()
        env: dict[str, str] = {}
    else:
        metadata = prepared.package.metadata
        path = prepared.package.path
        account = prepared.account
        env = {"PATH": prepared.env["PATH"]} if "PATH" in prepared.env else {}
    view = PackageView(
        metadata=metadata,
        path=path,
        svc_path=host.root.service(service.name),
        user=account.user,
        group=account.group,
        env=env,
    )
    return {
        **build_pkg_context(view),
        "dependencies": [str(dep) for dep in metadata.deps],
        "shutdown_signal": metadata.shutdown_signal or "TERM",
        "shutdown_timeout": int(
            metadata.shutdown_timeout_s if metadata.shutdown_timeout_s is not None else SHUTDOWN_S
        ),
    }


def get_health_interval_s(service: Service) -> float:
    probe = service.run.prepared.probes.health if service.run.prepared is not None else None
    default_s = probe.interval_s if probe is not None else HEALTH_INTERVAL_S
    return service.spec.health_check_interval_s or default_s


def serialize_duration(seconds: float) -> dict[str, int]:
    return {"secs": int(seconds), "nanos": round(seconds % 1 * 1e9)}


def serialize_ident(ident: Ident) -> dict[str, str | None]:
    """Serialize a requested ident, whose version and release may be None."""
    return {
        "origin": ident.origin,
        "name": ident.name,
        "version": ident.version,
        "release": ident.release,
    }


def get_election_status(host: Host, group: ServiceGroup) -> str:
    """Return the status of a group's leader election as Habitat's census names it."""
    electorate = host.leases.electorate(group)
    if electorate is None:
        return "None"
    if host.leases.leader(group) is not None:
        return "ElectionFinished"
    return (
        "ElectionNoQuorum"
        if host.leases.missing_electors(group, electorate)
        else "ElectionInProgress"
    )


# --- /census


def describe_census(host: Host) -> dict[str, object]:
    census = host.census
    budget = SizeBudget(RESPONSE_MAX_BYTES)
    groups = {name: _describe_census_group(host, census, name, budget) for name in census.groups}
    counts = count_items(host)
    return {
        "changed": False,
        "census_groups": groups,
        "local_member_id": host.sys.member_id,
        **{f"last_{name}_counter": counts[name] for name in counts},
    }


def _describe_census_group(
    host: Host, census: Census, name: str, budget: SizeBudget
) -> dict[str, object]:
    """Describe a service group, omitting the members that exceed the budget."""
    members = census.groups[name]
    group = ServiceGroup.parse(name)
    leader_id, _lease_token = census.leaders.get(name, (None, None))
    status = get_election_status(host, group)
    version = host.group_configs.current_version(group)
    return {
        "service_group": name,
        "election_status": status,
        "update_election_status": "None",
        "pkg_incarnation": max(member.incarnation for member in members),
        "leader_id": leader_id,
        "service_config": {"incarnation": version, "value": {}} if version else None,
        "local_member_id": host.sys.member_id,
        "population": {
            peer.sys.member_id: entry
            for peer in members
            if (entry := budget.deduct(describe_census_member(host, peer, census))) is not None
        },
        "update_leader_id": None,
        "changed_service_files": [],
        "service_files": {
            file_name: {"filename": file_name, "incarnation": file_version, "body": []}
            for file_name, file_version in iter_file_versions(host, group)
        },
    }


def describe_census_member(host: Host, member: GroupMember, census: Census) -> dict[str, object]:
    """Describe a member as templates see it, but with only its public exports."""
    has_leader = str(member.group) in census.leaders
    return get_member_view(member, census) | {
        "election_is_finished": has_leader,
        "cfg": get_public_exports(host, member),
    }


def iter_file_versions(host: Host, group: ServiceGroup) -> Iterator[tuple[str, int]]:
    """Yield the name and version of each of a group's files."""
    for name, record in sorted(host.group_files.records(group).items()):
        yield name, record.version.major


def count_items(host: Host) -> dict[str, int]:
    """Return item counts as a substitute for Habitat's change counters."""
    keys = host.records.keys("group/")
    return {
        "service": sum(map(len, host.census.groups.values())),
        "election": sum(key.endswith("/electorate") for key in keys),
        "election_update": 0,
        "membership": len(host.ring.members),
        "service_config": sum(key.endswith("/config") for key in keys),
        "service_file": sum("/file/" in key for key in keys),
    }


class SizeBudget:
    """The remaining size budget of a response, in bytes."""

    def __init__(self, size: int) -> None:
        self.remaining = size

    def deduct(self, value: object) -> object:
        """Deduct a value's size and return the value, or None if it exceeds the budget."""
        self.remaining -= len(json.dumps(value, default=str))
        return value if self.remaining >= 0 else None


# --- /butterfly


def describe_gossip(host: Host) -> dict[str, object]:
    """Build the `/butterfly` response, which describes the gossip state.

    As in Habitat, each collection appears twice, once under its current name and once in the legacy
    `list` format.
    """
    counts = count_items(host)
    groups = [ServiceGroup.parse(name) for name in list_ring_groups(host)]
    peers = [peer for peer in host.ring.members if peer is not host.ring.members.me]
    members = {peer.id.hex(): _describe_peer(peer) for peer in peers}
    health = {peer.id.hex(): HEALTH_NAMES[peer.health] for peer in peers}
    services = _describe_gossiped_services(host)
    configs = {
        str(group): describe_document(host, group, version, config=[])
        for group in groups
        if (version := host.group_configs.current_version(group))
    }
    uploaded = {
        str(group): _describe_files(host, group)
        for group in groups
        if host.group_files.records(group)
    }
    elections = {
        str(group): group_election
        for group in groups
        if (group_election := describe_election(host, group)) is not None
    }
    departed = [
        member for member, status in health.items() if status == HEALTH_NAMES[MemberHealth.DEPARTED]
    ]
    departures = {member: {"member_id": member} for member in departed}
    return {
        "member": {
            "members": {
                key: {"id": key, **peer, "departed": key in departed}
                for key, peer in members.items()
            },
            "health": health,
            "update_counter": counts["membership"],
        },
        "membership": {key: {**peer, "health": health[key]} for key, peer in members.items()},
        "service": {"list": services, "update_counter": counts["service"]},
        "services": services,
        "service_config": to_legacy_list(configs, "service_config", counts["service_config"]),
        "latest_service_config": configs,
        "service_file": {"list": uploaded, "update_counter": counts["service_file"]},
        "service_files": uploaded,
        "election": to_legacy_list(elections, "election", counts["election"]),
        "latest_election": elections,
        "election_update": to_legacy_list({}, "election", 0),
        "latest_election_update": {},
        "departure": {
            "list": {"departure": departures} if departed else {},
            "update_counter": len(departed),
        },
        "departed_members": departed,
    }


def _describe_peer(peer: RingMember) -> dict[str, object]:
    return {
        "address": peer.announcement.host,
        "gossip_port": peer.announcement.port,
        "swim_port": peer.announcement.port,
        "incarnation": peer.incarnation,
        "persistent": False,
    }


def _describe_gossiped_services(host: Host) -> dict[str, dict[str, object]]:
    """Describe the members of each group, by member ID."""
    budget = SizeBudget(RESPONSE_MAX_BYTES // 2)  # The result appears twice in the response.
    return {
        name: {
            member.sys.member_id: entry
            for member in members
            if (entry := budget.deduct(describe_gossiped_service(host, member))) is not None
        }
        for name, members in host.census.groups.items()
    }


def _describe_files(host: Host, group: ServiceGroup) -> dict[str, object]:
    return {
        name: describe_document(host, group, version, filename=name, body=[])
        for name, version in iter_file_versions(host, group)
    }


def list_ring_groups(host: Host) -> list[str]:
    """Return the names of all groups that have members or documents."""
    stored_groups = {key.split("/")[1] for key in host.records.keys("group/")}  # group/NAME/…
    return sorted({*host.census.groups, *stored_groups})


def describe_gossiped_service(host: Host, member: GroupMember) -> dict[str, object]:
    return {
        "member_id": member.sys.member_id,
        "service_group": str(member.group),
        "package": str(member.pkg),
        "package_incarnation": member.incarnation,
        "incarnation": member.incarnation,
        "cfg": get_public_exports(host, member),
        "sys": build_sys_view(member.sys),
        "initialized": member.serving,
    }


def describe_document(
    host: Host, group: ServiceGroup, version: int, **fields: Any
) -> dict[str, object]:
    """Describe a group's configuration or file without its contents.

    `from_id` is always this host. Only the history names the real author.
    """
    return {
        "from_id": host.sys.member_id,
        "service_group": str(group),
        "incarnation": version,
        "encrypted": False,
        **fields,
    }


def describe_election(host: Host, group: ServiceGroup) -> dict[str, object] | None:
    """Describe a group's election, or return None if it has no electorate (voting members)."""
    electorate = host.leases.electorate(group)
    if electorate is None:
        return None
    leadership = host.leases.leader(group)
    snapshots = host.leases.snapshots(electorate, group)
    status = {"ElectionFinished": "Finished", "ElectionNoQuorum": "NoQuorum"}.get(
        get_election_status(host, group), "Running"
    )
    leader, term = leadership if leadership is not None else ("", 0)
    return {
        "from_id": host.sys.member_id,
        "member_id": leader,
        "service_group": str(group),
        "term": term,
        "suitability": max(
            (snapshot.suits for snapshot in snapshots.values() if snapshot.phase is Phase.HOLD),
            default=0,
        ),
        "status": status,
        "votes": [
            member.hex()
            for member, snapshot in snapshots.items()
            if leader and snapshot.holder.hex() == leader
        ],
    }


def to_legacy_list(entries: Mapping[str, object], key: str, count: int) -> dict[str, object]:
    """Convert entries to Habitat's legacy format, which nests each under an extra key."""
    return {
        "list": {group: {key: entry} for group, entry in entries.items()},
        "update_counter": count,
    }
