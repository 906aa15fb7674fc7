"""Evaluate the host checks of `stead doctor`.

This module performs no I/O. doctor_probes.py collects the facts that the checks examine. The root
is Stead's data directory.

Each finding states the problem, its consequence and the fix, preferably as a command. A fact that
could not be determined is not a problem. The level `bad` means that something is broken or will
break. `warn` means that it works, but with restrictions or only for now.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from datetime import UTC, datetime
from typing import Final

from msgspec import Struct

from depot.routes import DEFAULT_URL
from steadlib.cli.duration import describe_duration
from steadlib.limits import GIB, HOLDER_SERVICES_MAX, MIB, UNIX_SOCKET_PATH_MAX
from steadlib.sizes import format_size
from supervisor.base.finding import FindingLevel, HostFinding
from supervisor.features.doctor.capabilities.messages import HostCapabilities
from supervisor.features.doctor.capabilities.rules import Requirements, compare
from supervisor.model.addresses import is_usable
from supervisor.model.messages.service_status import ServiceRow

PLAUSIBLE_TIME_RANGE: Final = (
    datetime(2025, 1, 1, tzinfo=UTC).timestamp(),
    datetime(2100, 1, 1, tzinfo=UTC).timestamp(),
)
MAX_FORMATTABLE_TIME: Final = 1e11  # A later Unix time is shown in seconds instead of as a date.
# How far in the future the supervisor's newest file may be before the clock counts as set back.
CLOCK_SETBACK_S: Final = 120.0
# The clock skew against the depot. At the error threshold, tokens and certificates fail.
SKEW_WARNING_S: Final = 60.0
SKEW_ERROR_S: Final = 3600.0
FREE_BYTES_WARNING: Final = 1 * GIB  # This leaves room for a package or two.
FREE_BYTES_ERROR: Final = 128 * MIB
FREE_INODES_WARNING: Final = 20_000
FREE_INODES_ERROR: Final = 1_000
# The number of open files that the holder needs for the maximum number of services.
MIN_OPEN_FILES: Final = 3 * HOLDER_SERVICES_MAX + 100
# The text that identifies a supervisor in a process's command line.
SUPERVISOR_COMMAND: Final = "supervisor.run"
MIN_PROCESSES: Final = 1024  # A user with a lower process limit cannot run many services.
UNLIMITED_PROCESSES: Final = 1 << 40  # A process limit of at least this size counts as no limit.


class Disk(Struct, frozen=True, kw_only=True):
    """The bytes and inodes that are available to unprivileged users on a file system.

    `free_inodes` is None if the file system does not count them.
    """

    path: str
    free_bytes: int
    free_inodes: int | None
    read_only: bool


class Port(Struct, frozen=True, kw_only=True):
    """A port and the process that listens on it.

    `owner` is "" if the port is free, and "?" if the process is not visible to this user.
    """

    number: int
    protocol: str
    owner: str
    is_stead_process: bool  # Whether the process is part of Stead.


class KeyFile(Struct, frozen=True, kw_only=True):
    path: str
    secret: bool
    mode: int
    problem: str


class Facts(Struct, frozen=True, kw_only=True):
    """The results of the probes. A field is None if its value could not be determined."""

    now: float
    newest_mtime: float | None = None  # The modification time of the supervisor's newest file.
    is_clock_synchronized: bool | None = None
    disks: tuple[Disk, ...] = ()
    nofile: int | None = None  # RLIMIT_NOFILE, the limit on open files.
    nproc: int | None = None  # RLIMIT_NPROC, the limit on processes.
    limits_source: str = "this command"  # The process from which these two limits were read.
    kernel: tuple[int, int] = (0, 0)
    has_pidfd: bool | None = None
    has_subreaper: bool | None = None
    # One of "v2", "v1" and "v2, without controllers", or "" if no cgroups are mounted.
    cgroup_version: str = ""
    cgroup_writable: bool | None = None
    # The mechanism that the running holder uses to group a service's processes.
    containment: str = ""
    uses_cgroups: bool = False
    socket_path: str = ""
    ports: tuple[Port, ...] = ()
    key_cache: str = ""
    key_cache_mode: int | None = None  # None if the key cache does not exist.
    keys: tuple[KeyFile, ...] = ()
    keys_problem: str = ""
    ring_names: tuple[str, ...] = ()  # The names of the rings for which this host has a key.
    selected_ring: str = ""  # The ring selected with STEAD_RING or HAB_RING.
    # The supervisor's advertised address. It is empty without a ring key or a running supervisor.
    ring_address: str = ""
    # A warning if this host reaches fewer than half of the hosts, and empty otherwise.
    isolation_warning: str = ""
    # (problem, consequence, fix) for each limit that the ring or a group is approaching.
    ring_limits: tuple[tuple[str, str, str], ...] = ()
    ca_file: str = ""
    ca_problem: str = ""
    root: str = ""
    root_mode: int | None = None  # None if the root directory does not exist.
    root_owner: str = ""
    root_writable: bool = True
    # The directories on the path to the services that only their owner and group can enter.
    inaccessible_directories: tuple[str, ...] = ()
    runs_services_as_own_user: bool = False  # Whether the supervisor was started with --own-user.
    # (service, reason) for each service that runs as root instead of its intended user.
    services_running_as_root: tuple[tuple[str, str], ...] = ()
    # The unknown time zones used in schedules and update windows, as `SERVICE: ZONE`.
    missing_time_zones: tuple[str, ...] = ()
    has_time_zone_data: bool = True  # Whether the host knows any time zone besides UTC.
    depot_url: str = ""  # The depot's URL, or empty if none is configured.
    depot_problem: str = ""
    # The services whose specs point to Habitat's public depot.
    services_on_public_depot: tuple[str, ...] = ()
    depot_skew_s: float | None = None
    installed_version: str = ""  # The version of Stead on disk.
    running_version: str = ""  # The supervisor's version, or empty if it is not running.
    supervisor_problem: str = ""
    supervisor_pid: int | None = None
    holder_pid: int | None = None
    # Other root directories with a running supervisor. This is set only if the user chose no root
    # and the default root has no supervisor.
    other_running_roots: tuple[str, ...] = ()
    spec_errors: tuple[str, ...] = ()  # The errors in the services' spec files.
    # (name, problem, fix) for each certificate with a problem.
    certificate_problems: tuple[tuple[str, str, str], ...] = ()
    has_systemd: bool = False
    unit_properties: dict[str, str] | None = None  # The properties of stead.service.
    capabilities: HostCapabilities | None = None
    services: tuple[ServiceRow, ...] = ()


def check_other_roots(facts: Facts) -> Iterator[HostFinding]:
    if facts.other_running_roots:
        summary = (
            f"STEAD_ROOT is not set, so {facts.root} was checked; "
            f"a supervisor is running with root {', '.join(facts.other_running_roots)}"
        )
        impact = (
            "commands do not see the services, keys and packages of that root, and stead sup run "
            "would start a second supervisor"
        )
        yield HostFinding(
            "root",
            FindingLevel.WARN,
            summary,
            impact,
            f"export STEAD_ROOT={facts.other_running_roots[0]}",
        )


def check_clock(facts: Facts) -> Iterator[HostFinding]:
    time_text = (
        datetime.fromtimestamp(facts.now, UTC).strftime("%Y-%m-%d %H:%M:%S UTC")
        if 0 <= facts.now < MAX_FORMATTABLE_TIME
        else f"{facts.now:g} s"
    )
    impact = "certificates, tokens and release ordering depend on the correct time"
    fix = "timedatectl set-ntp true, or start chrony"
    earliest, latest = PLAUSIBLE_TIME_RANGE
    if not earliest <= facts.now < latest:
        yield HostFinding(
            "clock", FindingLevel.BAD, f"the system time {time_text} is implausible", impact, fix
        )
    elif facts.newest_mtime is not None and facts.newest_mtime - facts.now > CLOCK_SETBACK_S:
        offset_s = facts.newest_mtime - facts.now
        yield HostFinding(
            "clock",
            FindingLevel.BAD,
            f"the clock was set back: the time is {time_text}, but one of Stead's files is dated "
            f"{describe_duration(round(offset_s))} later",
            impact,
            fix,
        )
    elif facts.is_clock_synchronized is None:
        yield HostFinding("clock", FindingLevel.OK, f"{time_text}, synchronization status unknown")
    elif not facts.is_clock_synchronized:
        yield HostFinding("clock", FindingLevel.WARN, f"{time_text}, not synchronized", impact, fix)
    else:
        yield HostFinding("clock", FindingLevel.OK, f"{time_text}, synchronized")
    yield from check_time_zones(facts)


def check_disks(facts: Facts) -> Iterator[HostFinding]:
    impact = "logs, updates and supervisor state are lost if they cannot be written"
    for volume in facts.disks:
        has_few_inodes = volume.free_inodes is not None and volume.free_inodes < FREE_INODES_WARNING
        is_out_of_inodes = volume.free_inodes is not None and volume.free_inodes < FREE_INODES_ERROR
        if volume.free_bytes < FREE_BYTES_ERROR or is_out_of_inodes:
            level = FindingLevel.BAD
        elif volume.free_bytes < FREE_BYTES_WARNING or has_few_inodes:
            level = FindingLevel.WARN
        else:
            level = FindingLevel.OK
        summary = f"{volume.path}: {format_size(volume.free_bytes)} free"
        if volume.free_inodes is not None:
            summary += f", {volume.free_inodes} inodes"
        if volume.read_only:
            yield HostFinding(
                "disk",
                FindingLevel.BAD,
                f"{volume.path} is mounted read-only",
                impact,
                f"check dmesg | tail for the cause, then run mount -o remount,rw {volume.path}",
            )
        elif has_few_inodes and volume.free_bytes >= FREE_BYTES_WARNING:
            yield HostFinding(
                "disk",
                level,
                summary,
                "files cannot be created without free inodes, even if there is free space",
                f"df -i {volume.path}; remove directories with many small files",
            )
        elif level is not FindingLevel.OK:
            du_hint = (
                f'find large directories with du -xh "$(stat -c %m {volume.path})" | sort -h | '
                "tail -20"
            )
            yield HostFinding(
                "disk",
                level,
                summary,
                impact,
                f"on that host, {du_hint}; free space with stead pkg uninstall ORIGIN/NAME "
                "--keep-latest 2, or delete cache/artifacts",
            )
        else:
            yield HostFinding("disk", level, summary)


def check_limits(facts: Facts) -> Iterator[HostFinding]:
    if facts.nofile is not None:
        summary = f"the limit for {facts.limits_source} is {facts.nofile}"
        if facts.nofile < MIN_OPEN_FILES:
            yield HostFinding(
                "open files",
                FindingLevel.WARN,
                summary,
                f"the holder needs three file descriptors per service, and {MIN_OPEN_FILES} for "
                f"{HOLDER_SERVICES_MAX} services",
                "set LimitNOFILE=65536 in the systemd unit, or run ulimit -n 65536 before "
                "stead sup run",
            )
        else:
            yield HostFinding("open files", FindingLevel.OK, summary)
    if facts.nproc is not None:
        summary = "no limit"
        if facts.nproc < UNLIMITED_PROCESSES:
            summary = f"the limit for {facts.limits_source} is {facts.nproc}"
        if facts.nproc < MIN_PROCESSES:
            yield HostFinding(
                "processes",
                FindingLevel.WARN,
                summary,
                "all services that run as the same user share this limit",
                "set LimitNPROC=infinity and TasksMax=infinity in the systemd unit, or run "
                "ulimit -u unlimited",
            )
        else:
            yield HostFinding("processes", FindingLevel.OK, summary)


def check_kernel(facts: Facts) -> Iterator[HostFinding]:
    release = ".".join(map(str, facts.kernel))
    if facts.has_pidfd is False:
        yield HostFinding(
            "kernel",
            FindingLevel.BAD,
            f"{release} does not support pidfd",
            "a reused PID could be mistaken for a service's process",
            "upgrade to Linux 5.4 or newer",
        )
    elif facts.has_subreaper is False:
        yield HostFinding(
            "kernel",
            FindingLevel.BAD,
            f"{release} does not support subreapers",
            "orphaned service processes cannot be tracked",
            "upgrade to Linux 5.4 or newer",
        )
    else:
        note = (
            ""
            if facts.kernel >= (6, 9)
            else "; process groups are signaled by ID (by pidfd on Linux 6.9 or newer)"
        )
        yield HostFinding("kernel", FindingLevel.OK, f"{release}, with pidfd and subreaper{note}")
    yield from check_cgroups(facts)


def check_cgroups(facts: Facts) -> Iterator[HostFinding]:
    impact = (
        "without cgroups, memory and CPU limits are unavailable, and a process that leaves its "
        "session and clears its environment keeps running after its service stops"
    )
    if facts.uses_cgroups:
        yield HostFinding("cgroups", FindingLevel.OK, f"the holder uses {facts.containment}")
    elif not facts.cgroup_version:
        yield HostFinding(
            "cgroups",
            FindingLevel.WARN,
            "not mounted",
            impact,
            "mount -t cgroup2 none /sys/fs/cgroup",
        )
    elif facts.cgroup_writable:
        yield HostFinding(
            "cgroups", FindingLevel.OK, f"{facts.cgroup_version}, can create child cgroups"
        )
    else:
        yield HostFinding(
            "cgroups",
            FindingLevel.WARN,
            f"{facts.cgroup_version}, no permission to create child cgroups",
            impact,
            "set Delegate=yes in the systemd unit, or run as root",
        )


def check_socket_path(facts: Facts) -> Iterator[HostFinding]:
    if len(facts.socket_path.encode()) > UNIX_SOCKET_PATH_MAX:
        yield HostFinding(
            "socket",
            FindingLevel.WARN,
            f"{facts.socket_path} is {len(facts.socket_path.encode())} bytes long",
            f"Unix socket paths are limited to {UNIX_SOCKET_PATH_MAX} bytes; "
            "Stead works around this through /proc, but other tools cannot connect",
            "use a shorter root path: --root DIR",
        )


# Stead's default ports. Each has the level and the consequence of a conflict, and the option that
# selects another port.
PORTS: Final = {
    (9631, "tcp"): (
        FindingLevel.WARN,
        "the gateway falls back to the next free port, so templates see a different port",
        "stead sup run --listen-http",
    ),
    (9638, "tcp"): (
        FindingLevel.BAD,
        "ring members use this port to synchronize state",
        "stead sup run --listen-gossip",
    ),
    (9638, "udp"): (
        FindingLevel.BAD,
        "ring members use this port for failure detection",
        "stead sup run --listen-gossip",
    ),
    (9636, "tcp"): (
        FindingLevel.WARN,
        "a depot on this host would need this port",
        "stead depot serve --listen",
    ),
}


def check_ports(facts: Facts) -> Iterator[HostFinding]:
    for port in facts.ports:
        level, impact, option = PORTS[port.number, port.protocol]
        name = f"{port.number}/{port.protocol}"
        if not port.owner:
            yield HostFinding("port", FindingLevel.OK, f"{name} is free")
        elif port.is_stead_process or (
            facts.other_running_roots and SUPERVISOR_COMMAND in port.owner
        ):
            yield HostFinding("port", FindingLevel.OK, f"{name} is used by {port.owner}")
        elif level is FindingLevel.BAD and not facts.ring_names:
            yield HostFinding(
                "port",
                FindingLevel.WARN,
                f"{name} is in use: {port.owner}",
                f"{impact}; without a ring key, the supervisor falls back to another port",
            )
        else:
            owner = (
                "unknown process (no permission to inspect it)" if port.owner == "?" else port.owner
            )
            yield HostFinding(
                "port",
                level,
                f"{name} is in use: {owner}",
                impact,
                f"stop that process, or choose another address: {option} ADDRESS:PORT",
            )


def check_keys(facts: Facts) -> Iterator[HostFinding]:
    if facts.keys_problem:
        yield HostFinding(
            "keys",
            FindingLevel.BAD,
            facts.keys_problem,
            "this host cannot verify packages or join a ring",
            f"ls -la {facts.key_cache}",
        )
        return
    if facts.key_cache_mode is None:
        yield HostFinding(
            "keys",
            FindingLevel.WARN,
            f"{facts.key_cache} does not exist",
            "no package can be installed",
            "stead origin key download ORIGIN",
        )
        return
    if facts.key_cache_mode & 0o022:
        yield HostFinding(
            "keys",
            FindingLevel.BAD,
            f"{facts.key_cache} is writable by other users",
            "any key added to this directory is trusted",
            f"chmod 700 {facts.key_cache}",
        )
    yield from check_key_files(facts)


def check_key_files(facts: Facts) -> Iterator[HostFinding]:
    problem_count = 0
    for key in facts.keys:
        if key.problem:
            problem_count += 1
            yield HostFinding(
                "keys",
                FindingLevel.BAD,
                f"{key.path}: {key.problem}",
                "the key is ignored",
                f"remove or re-import the key: {key.path}",
            )
        elif key.secret and key.mode & 0o077:
            problem_count += 1
            impact = "anyone who can read this key can sign packages or join the ring"
            yield HostFinding(
                "keys",
                FindingLevel.BAD,
                f"{key.path} is readable by other users",
                impact,
                f"chmod 400 {key.path}",
            )
    if not problem_count:
        yield HostFinding(
            "keys",
            FindingLevel.OK,
            f"{len(facts.keys)} in {facts.key_cache}, all readable and with safe permissions",
        )


def check_ring(facts: Facts) -> Iterator[HostFinding]:
    if not facts.ring_names:
        yield HostFinding(
            "ring",
            FindingLevel.OK,
            "no ring key: this host runs standalone and listens on loopback only",
        )
    elif len(facts.ring_names) > 1 and not facts.selected_ring:
        yield HostFinding(
            "ring",
            FindingLevel.BAD,
            f"found keys for several rings: {', '.join(facts.ring_names)}",
            "stead sup run cannot determine which ring to join",
            "stead sup run --ring NAME, or set STEAD_RING",
        )
    elif facts.selected_ring and facts.selected_ring not in facts.ring_names:
        summary = f"STEAD_RING is {facts.selected_ring}, but there is no key for that ring"
        yield HostFinding(
            "ring",
            FindingLevel.BAD,
            summary,
            "stead sup run exits with code 5",
            "stead ring key import < FILE",
        )
    elif facts.ring_address and not is_usable(facts.ring_address.rpartition(":")[0].strip("[]")):
        summary = f"the supervisor advertises {facts.ring_address}, which other hosts cannot use"
        impact = (
            "other hosts cannot reach this host, and their binds to its services resolve to "
            "themselves"
        )
        yield HostFinding(
            "ring",
            FindingLevel.BAD,
            summary,
            impact,
            "ip address; stead sup run --sys-ip-address ADDRESS",
        )
    else:
        yield HostFinding(
            "ring", FindingLevel.OK, f"found a key for {facts.selected_ring or facts.ring_names[0]}"
        )
    if facts.isolation_warning:
        impact = "the other hosts are down, or the network is partitioned"
        yield HostFinding(
            "ring",
            FindingLevel.WARN,
            f"this host {facts.isolation_warning}",
            impact,
            "run stead ring members, and check that each member is reachable over UDP and TCP",
        )
    for summary, impact, fix in facts.ring_limits:
        yield HostFinding("ring", FindingLevel.WARN, summary, impact, fix)


def check_tls(facts: Facts) -> Iterator[HostFinding]:
    if facts.ca_problem:
        yield HostFinding(
            "tls",
            FindingLevel.BAD,
            f"{facts.ca_file}: {facts.ca_problem}",
            "no depot can be reached over https",
            "set SSL_CERT_FILE",
        )


def check_root(facts: Facts) -> Iterator[HostFinding]:
    if facts.root_mode is None:
        if facts.other_running_roots:
            return
        yield HostFinding(
            "root",
            FindingLevel.WARN,
            f"{facts.root} does not exist yet",
            "the directory is created when the first package is installed",
        )
        return
    if facts.root_mode & 0o002:
        yield HostFinding(
            "root",
            FindingLevel.BAD,
            f"{facts.root} is world-writable",
            "any user could replace the programs that services run",
            f"chmod o-w {facts.root}",
        )
    elif not facts.root_writable:
        impact = "you cannot install packages or load services"
        yield HostFinding(
            "root",
            FindingLevel.WARN,
            f"{facts.root} belongs to {facts.root_owner}",
            impact,
            "run as its owner, or choose --root DIR",
        )
    elif facts.inaccessible_directories and not facts.runs_services_as_own_user:
        impact = "services run as other users, and cannot reach their files"
        fix = (
            f"chmod o+rx {' '.join(facts.inaccessible_directories)}, or use another root: "
            "--root DIR"
        )
        yield HostFinding(
            "root",
            FindingLevel.WARN,
            f"only {facts.root_owner} can access {', '.join(facts.inaccessible_directories)}",
            impact,
            fix,
        )
    else:
        yield HostFinding("root", FindingLevel.OK, f"{facts.root}, owned by {facts.root_owner}")


def check_users(facts: Facts) -> Iterator[HostFinding]:
    """Report the services that run as root, with one finding for each distinct reason."""
    services: dict[str, list[str]] = {}
    for name, reason in facts.services_running_as_root:
        services.setdefault(reason, []).append(name)
    for reason, names in services.items():
        verb = "runs" if len(names) == 1 else "run"
        summary = f"{', '.join(names)} {verb} {reason}"
        impact = "a vulnerability in such a service compromises the whole host"
        fix = "useradd --system --user-group hab, then stead svc restart"
        if facts.runs_services_as_own_user:
            yield HostFinding(
                "users", FindingLevel.WARN, summary, impact, "stead sup run without --own-user"
            )
        else:
            yield HostFinding(
                "users", FindingLevel.BAD, summary, impact, f"{fix} {' '.join(names)}"
            )


def check_time_zones(facts: Facts) -> Iterator[HostFinding]:
    if facts.missing_time_zones:
        summary = (
            "no time zone data is installed; only UTC is available"
            if not facts.has_time_zone_data
            else "some time zones are not installed on this host"
        )
        impact = (
            "schedules and update windows that use a missing time zone never trigger: "
            f"{', '.join(facts.missing_time_zones)}"
        )
        yield HostFinding(
            "time zones",
            FindingLevel.BAD,
            summary,
            impact,
            "apt-get install tzdata tzdata-legacy, or dnf install tzdata",
        )


def check_depot(facts: Facts) -> Iterator[HostFinding]:
    if not facts.depot_url:
        yield HostFinding(
            "depot",
            FindingLevel.OK,
            f"none is configured (STEAD_DEPOT_URL): packages come from {DEFAULT_URL}",
        )
        return
    if facts.services_on_public_depot:
        summary = (
            f"{', '.join(facts.services_on_public_depot)}: updates come from Habitat's public "
            f"depot, not from {facts.depot_url}"
        )
        impact = "Habitat writes its own depot URL into each spec file"
        yield HostFinding(
            "depot",
            FindingLevel.WARN,
            summary,
            impact,
            f"stead svc load --force --url {facts.depot_url} ORIGIN/NAME",
        )
    if facts.depot_problem:
        impact = "services keep running, but updates and installations are blocked"
        yield HostFinding(
            "depot",
            FindingLevel.BAD,
            f"{facts.depot_url}: {facts.depot_problem}",
            impact,
            f"curl -sv {facts.depot_url}/v1/status",
        )
        return
    skew = facts.depot_skew_s
    if skew is None or abs(skew) < SKEW_WARNING_S:
        yield HostFinding("depot", FindingLevel.OK, f"{facts.depot_url} is reachable")
        return
    level = FindingLevel.BAD if abs(skew) >= SKEW_ERROR_S else FindingLevel.WARN
    direction = "ahead of" if skew > 0 else "behind"
    summary = (
        f"{facts.depot_url} is reachable, but its clock is {describe_duration(round(abs(skew)))} "
        f"{direction} this host's"
    )
    yield HostFinding(
        "depot",
        level,
        summary,
        "token and certificate expiry depends on the correct time",
        "run timedatectl set-ntp true on the host whose clock is wrong",
    )


def check_supervisor(facts: Facts) -> Iterator[HostFinding]:
    if facts.supervisor_problem:
        yield HostFinding(
            "supervisor",
            FindingLevel.BAD,
            facts.supervisor_problem,
            "services keep running, but are not restarted, health-checked or updated",
            "kill the supervisor process; the holder starts a new one",
        )
    elif not facts.running_version and facts.other_running_roots:
        yield HostFinding("supervisor", FindingLevel.WARN, f"not running with root {facts.root}")
    elif not facts.running_version:
        yield HostFinding(
            "supervisor",
            FindingLevel.WARN,
            "not running",
            "services are not restarted, health-checked or updated",
            "stead sup run",
        )
    elif facts.running_version != facts.installed_version:
        impact = "Stead's files were replaced while the supervisor was running"
        yield HostFinding(
            "supervisor",
            FindingLevel.WARN,
            f"version {facts.running_version} is running, but {facts.installed_version} is "
            "installed",
            impact,
            "kill the supervisor's PID, shown by stead sup status",
        )
    else:
        yield HostFinding(
            "supervisor", FindingLevel.OK, f"{facts.running_version}, holder {facts.holder_pid}"
        )
    yield from check_users(facts)
    for spec_error in facts.spec_errors:
        yield HostFinding(
            "spec",
            FindingLevel.BAD,
            spec_error,
            "the service keeps its previous settings",
            "fix the file, or run stead svc unload NAME",
        )


def check_certificates(facts: Facts) -> Iterator[HostFinding]:
    for name, problem, fix in facts.certificate_problems:
        yield HostFinding(
            "certificates",
            FindingLevel.WARN,
            f"{name} {problem}",
            "browsers reject sites with expired certificates",
            fix,
        )


def check_systemd(facts: Facts) -> Iterator[HostFinding]:
    if not facts.has_systemd or facts.unit_properties is None:
        return
    if (mode := facts.unit_properties.get("KillMode", "")) != "process":
        impact = "if the holder crashes, systemd kills all services"
        yield HostFinding(
            "systemd",
            FindingLevel.BAD,
            f"stead.service has KillMode={mode}",
            impact,
            "add KillMode=process and Delegate=yes with systemctl edit stead",
        )
    elif facts.unit_properties.get("Delegate") != "yes":
        impact = (
            "the holder cannot create child cgroups, so service processes are tracked by session "
            "only"
        )
        yield HostFinding(
            "systemd",
            FindingLevel.WARN,
            "stead.service does not set Delegate=yes",
            impact,
            "add KillMode=process and Delegate=yes with systemctl edit stead",
        )
    else:
        yield HostFinding(
            "systemd", FindingLevel.OK, "stead.service has KillMode=process and Delegate=yes"
        )


def check_capabilities(facts: Facts) -> Iterator[HostFinding]:
    if facts.capabilities is not None:
        requirements = Requirements(services=facts.services)
        yield from compare(facts.capabilities, requirements)


CHECKS: Final[tuple[Callable[[Facts], Iterator[HostFinding]], ...]] = (
    check_other_roots,
    check_clock,
    check_disks,
    check_limits,
    check_kernel,
    check_socket_path,
    check_ports,
    check_keys,
    check_ring,
    check_tls,
    check_root,
    check_depot,
    check_supervisor,
    check_certificates,
    check_systemd,
    check_capabilities,
)


def run_checks(facts: Facts) -> list[HostFinding]:
    """Run all checks and return their findings in the order of CHECKS."""
    return [finding for check in CHECKS for finding in check(facts)]
