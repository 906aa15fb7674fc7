"""Collect information about this host for `stead doctor`.

The probes are read-only and finish in a bounded time. Their results are collected in a `Facts`
object, which rules.py evaluates.
"""

from __future__ import annotations

import asyncio
import ctypes
import os
import platform
import pwd
import re
import resource
import ssl
import stat
import zoneinfo
from collections.abc import Iterator, Mapping
from contextlib import suppress
from email.utils import parsedate_to_datetime
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from hart.keys.cache import KeyCache, KeyKind
from hart.root import DEFAULT_ROOT, Root
from steadlib.errors import ErrorCode, FormatError, SteadError, UnavailableError
from steadlib.files import has_acl, is_visible_path
from steadlib.http.network_error import describe_network_error
from steadlib.http.proxy import parse_depot_proxy
from steadlib.linux.listeners import read_listeners
from steadlib.linux.program import run_program
from steadlib.linux.system_calls import LIBC, is_clock_synchronized, pidfd_open, pidfd_send_signal
from steadlib.schedules.time_zone import find_time_zone
from supervisor.base import clock
from supervisor.base.control import client
from supervisor.base.control.not_running import find_running_roots
from supervisor.certificates.messages import CertificateList, ListCertificates
from supervisor.features.doctor.capabilities.messages import GetCapabilities
from supervisor.features.doctor.capabilities.probes import probe_host
from supervisor.features.doctor.rules import PORTS, Disk, Facts, KeyFile, Port
from supervisor.model.messages.ring import GetRingStatus
from supervisor.model.messages.service_status import GetStatus, ServiceRow
from supervisor.model.messages.supervisor import GetSupervisorStatus
from supervisor.model.settings import Settings, get_own_version
from supervisor.model.spec.spec import PUBLIC_DEPOT, ServiceSpec
from supervisor.model.storage.spec_store import SpecDir
from supervisor.ring.reach import describe_low_reachability

# The timeout for the depot's response. It is short because the user is waiting.
DEPOT_TIMEOUT_S: Final = 5.0
SYSTEMCTL_TIMEOUT_S: Final = 5.0
PR_GET_CHILD_SUBREAPER: Final = 37
# The target of a link in /proc/PID/fd, such as `socket:[12345]`. The number is the socket's inode.
SOCKET_LINK_PATTERN: Final = re.compile(r"socket:\[(\d+)\]")


def collect_facts(root: Root, environ: Mapping[str, str]) -> Facts:
    """Run all probes, which takes at most a few seconds."""
    settings = Settings(root=root)
    cache = KeyCache.choose(root, environ)
    facts = Facts(
        now=clock.wall(),
        newest_mtime=find_newest_mtime(root.sup),
        is_clock_synchronized=is_clock_synchronized(),
        disks=tuple(probe_disks(root, cache)),
        has_pidfd=supports_pidfd(),
        has_subreaper=supports_subreaper(),
        kernel=parse_kernel_version(platform.release()),
        socket_path=str(settings.control_socket),
        selected_ring=environ.get("STEAD_RING") or environ.get("HAB_RING") or "",
        installed_version=get_own_version(),
        key_cache=str(cache.path),
        root=str(root.path),
        services_on_public_depot=tuple(
            sorted(name for name, spec in read_specs(root).items() if spec.url == PUBLIC_DEPOT)
        ),
    )
    facts = add_cgroups(facts)
    facts = add_keys(facts, cache)
    facts = add_root(facts, root)
    facts = add_time_zones(facts, root)
    facts = add_ca_bundle(facts, environ)
    facts = add_supervisor(facts, settings)
    facts = replace(facts, capabilities=facts.capabilities or probe_host())
    facts = add_systemd(facts)
    facts = add_limits(facts)
    if not facts.running_version and root.path == DEFAULT_ROOT and not environ.get("STEAD_ROOT"):
        facts = replace(
            facts,
            other_running_roots=tuple(
                other for other in find_running_roots() if other != str(root.path)
            ),
        )
    stead_pids = frozenset(filter(None, (facts.supervisor_pid, facts.holder_pid)))
    facts = replace(facts, ports=tuple(probe_ports(stead_pids)))
    return add_depot(
        facts,
        environ.get("STEAD_DEPOT_URL") or environ.get("HAB_BLDR_URL") or "",
        environ.get("STEAD_PROXY") or None,
    )


def find_newest_mtime(supervisor_dir: Path) -> float | None:
    """Return the latest modification time among the supervisor's frequently written files."""
    times = []
    for path in (
        supervisor_dir,
        supervisor_dir / "journal.jsonl",
        supervisor_dir / "specs",
        supervisor_dir / "running",
        supervisor_dir / "held",
        supervisor_dir / "ring",
    ):
        with suppress(OSError):
            times.append(path.stat().st_mtime)
    return max(times, default=None)


def probe_disks(root: Root, cache: KeyCache) -> Iterator[Disk]:
    """Yield each distinct file system that holds the root, its artifacts or the key cache."""
    seen_devices = set()
    for path in (root.path, root.artifacts, root.path / "svc", root.sup, cache.path):
        existing_path = next(
            ancestor for ancestor in (path, *path.parents) if is_visible_path(ancestor)
        )
        with suppress(OSError):
            device = existing_path.stat().st_dev
            if device not in seen_devices:
                seen_devices.add(device)
                usage = os.statvfs(existing_path)
                inodes = usage.f_favail if usage.f_files else None
                read_only = bool(usage.f_flag & os.ST_RDONLY)
                yield Disk(
                    path=str(existing_path),
                    free_bytes=usage.f_bavail * usage.f_frsize,
                    free_inodes=inodes,
                    read_only=read_only,
                )


def add_limits(facts: Facts) -> Facts:
    """Add the resource limits that services inherit from the holder.

    If the holder's limits cannot be read, this process's limits are used.
    """
    own_process = 0  # For prlimit(), PID 0 means the calling process.
    for pid, name in ((facts.holder_pid, "the holder"), (own_process, "this command")):
        if pid is not None:
            with suppress(OSError):
                nofile, _ = resource.prlimit(pid, resource.RLIMIT_NOFILE)
                nproc, _ = resource.prlimit(pid, resource.RLIMIT_NPROC)
                return replace(
                    facts,
                    nofile=normalize_limit(nofile),
                    nproc=normalize_limit(nproc),
                    limits_source=name,
                )
    return facts


def normalize_limit(limit: int) -> int:
    """Replace RLIM_INFINITY with a very large number, so that limits can be compared."""
    return 1 << 62 if limit == resource.RLIM_INFINITY else limit


def parse_kernel_version(release: str) -> tuple[int, int]:
    match = re.match(r"(\d+)\.(\d+)", release)
    return (int(match[1]), int(match[2])) if match else (0, 0)


def supports_pidfd() -> bool:
    try:
        fd = pidfd_open(os.getpid())
    except OSError:
        return False
    try:
        pidfd_send_signal(fd, 0)
    except OSError:
        return False
    finally:
        os.close(fd)
    return True


def supports_subreaper() -> bool | None:
    prctl = getattr(LIBC, "prctl", None)
    if prctl is None:
        return None
    status: int = prctl(PR_GET_CHILD_SUBREAPER, ctypes.byref(ctypes.c_int()), 0, 0, 0)
    return status == 0


def add_cgroups(facts: Facts) -> Facts:
    """Add the cgroup version and whether this process may create child cgroups."""
    try:
        # Each line starts with `DEVICE MOUNT_POINT TYPE OPTIONS`.
        mounts = [line.split() for line in Path("/proc/mounts").read_text().splitlines()]
        # Each line is `ID:CONTROLLERS:PATH`. For cgroup v2, CONTROLLERS is empty.
        memberships = [
            line.split(":", 2) for line in Path("/proc/self/cgroup").read_text().splitlines()
        ]
        path_by_controller = {fields[1]: fields[2] for fields in memberships}
    except OSError, IndexError:
        return facts
    v2_mount = next((point for _, point, fs_type, *_ in mounts if fs_type == "cgroup2"), None)
    v1_mounts = (
        point
        for _, point, fs_type, options, *_ in mounts
        if fs_type == "cgroup" and "pids" in options.split(",")
    )
    v1_mount = next(v1_mounts, None)
    if v2_mount == "/sys/fs/cgroup":
        kind = "v2"
    elif v1_mount:
        kind = "v1"
    elif v2_mount:
        kind = "v2, without controllers"
    else:
        kind = ""
    mount_point = v1_mount if kind == "v1" else v2_mount
    path = path_by_controller.get("pids" if kind == "v1" else "", "/")
    return replace(
        facts,
        cgroup_version=kind,
        cgroup_writable=mount_point is not None and os.access(f"{mount_point}{path}", os.W_OK),
    )


def probe_ports(stead_pids: frozenset[int]) -> Iterator[Port]:
    """Yield each of Stead's default ports with the process that listens on it, if visible."""
    listening = {key: inode for key, inode in list_listening_sockets() if key in PORTS}
    owners = find_socket_owners(set(listening.values()))
    for number, protocol in PORTS:
        inode = listening.get((number, protocol))
        pid = owners.get(inode) if inode is not None else None
        if inode is None:
            owner = ""
        elif pid is None:
            owner = "?"
        else:
            owner = f"{describe_process(pid)} ({pid})"
        yield Port(
            number=number,
            protocol=protocol,
            owner=owner,
            is_stead_process=pid in stead_pids or "stead depot" in owner,
        )


def list_listening_sockets() -> Iterator[tuple[tuple[int, str], str]]:
    """Yield ((port, protocol), inode) for each listening socket on this host."""
    for protocol in ("tcp", "udp"):
        for listener in read_listeners(protocol):
            yield (listener.port, protocol), str(listener.inode)


def find_socket_owners(inodes: set[str]) -> dict[str, int]:
    """Return the PID that holds each socket, by inode. Inaccessible processes are skipped."""
    pid_by_inode: dict[str, int] = {}
    if not inodes:
        return pid_by_inode
    for process in Path("/proc").iterdir():
        if not process.name.isdecimal():
            continue
        with suppress(OSError):
            for link in (process / "fd").iterdir():
                with suppress(OSError):
                    match = SOCKET_LINK_PATTERN.fullmatch(str(link.readlink()))
                    if match and (inode := match[1]) in inodes:
                        pid_by_inode[inode] = int(process.name)
    return pid_by_inode


def describe_process(pid: int) -> str:
    try:
        return shorten_command(Path(f"/proc/{pid}/cmdline").read_bytes())
    except OSError:
        return "?"


def read_command_line(pid: int) -> list[str]:
    """Return a process's command line, or an empty list if it cannot be read."""
    try:
        return Path(f"/proc/{pid}/cmdline").read_text(errors="replace").split("\0")
    except OSError:
        return []


def shorten_command(cmdline: bytes) -> str:
    """Shorten a command line to the program and its first argument, without paths or options.

    For a Python interpreter, the script or module is treated as the program.
    """
    # The launcher of a host bundle passes a line of code, followed by its own path.
    cmdline = cmdline.rpartition(b"stead.main()\0")[2]
    words = [
        Path(word).name
        for word in cmdline.decode(errors="replace").split("\0")
        if word and not word.startswith("-")
    ]
    command_words = words[1:] if len(words) > 1 and words[0].startswith("python") else words
    return " ".join(command_words[:2]) or "?"


def add_keys(facts: Facts, cache: KeyCache) -> Facts:
    try:
        facts = replace(facts, key_cache_mode=stat.S_IMODE(cache.path.stat().st_mode))
        entries = cache.list()
    except FileNotFoundError:
        return facts
    except (SteadError, OSError) as error:
        return replace(facts, keys_problem=str(error), key_cache_mode=0)
    files = []
    for entry in entries:
        with suppress(OSError):
            mode = stat.S_IMODE(entry.path.stat().st_mode)
            files.append(
                KeyFile(
                    path=str(entry.path),
                    secret=entry.path.suffix != ".pub",
                    mode=mode,
                    problem=entry.problem,
                )
            )
    rings = sorted({entry.key.name for entry in entries if entry.kind is KeyKind.RING})
    return replace(facts, keys=tuple(files), ring_names=tuple(rings))


def add_root(facts: Facts, root: Root) -> Facts:
    try:
        root_stat = root.path.stat()
    except OSError:
        return facts
    try:
        owner = pwd.getpwuid(root_stat.st_uid).pw_name
    except KeyError:
        owner = f"user {root_stat.st_uid}"
    mode = stat.S_IMODE(root_stat.st_mode)
    facts = replace(
        facts, root_mode=mode, root_owner=owner, root_writable=os.access(root.path, os.W_OK)
    )
    # Directory permissions matter only if the root directory belongs to the superuser, because
    # other users cannot run services under different accounts.
    if root_stat.st_uid != 0:
        return facts
    return replace(facts, inaccessible_directories=tuple(find_inaccessible_directories(root)))


def find_inaccessible_directories(root: Root) -> Iterator[str]:
    """Yield the directories that service users need to enter but cannot."""
    for path in (*reversed(root.path.parents), root.path, root.pkgs, root.path / "svc"):
        with suppress(OSError):
            if not path.stat().st_mode & stat.S_IXOTH and not has_acl(path):
                yield str(path)


def read_specs(root: Root) -> dict[str, ServiceSpec]:
    """Return the loaded service specs by name.

    If they cannot be read, return an empty dictionary. The supervisor reports that error itself.
    """
    try:
        return SpecDir(root.sup / "specs").read_changes().specs
    except SteadError:
        return {}


def add_time_zones(facts: Facts, root: Root) -> Facts:
    """Add the time zones that loaded services use but that are unknown on this host."""
    specs = read_specs(root)
    unknown: list[str] = []
    for name, spec in sorted(specs.items()):
        schedule_zones = (
            {spec.schedule.time_zone} if spec.schedule is not None and spec.schedule.cron else set()
        )
        for zone in sorted(schedule_zones | {window.zone for window in spec.policy.windows}):
            try:
                find_time_zone(zone)
            except FormatError:
                unknown.append(f"{name}: {zone}")
    return replace(
        facts,
        missing_time_zones=tuple(unknown),
        has_time_zone_data=not unknown or bool(zoneinfo.available_timezones() - {"UTC"}),
    )


def add_ca_bundle(facts: Facts, environ: Mapping[str, str]) -> Facts:
    """Check that the CA bundle in SSL_CERT_FILE can be loaded, if the variable is set."""
    file = environ.get("SSL_CERT_FILE", "")
    problem = ""
    if file:
        try:
            ssl.create_default_context(cafile=file)
        except OSError as error:  # This includes ssl.SSLError.
            problem = error.strerror or str(error)
    return replace(facts, ca_file=file, ca_problem=problem)


def add_supervisor(facts: Facts, settings: Settings) -> Facts:
    """Add what the running supervisor reports about itself, its services and its ring."""
    try:
        status = client.send(settings.control_socket, GetSupervisorStatus())
    except UnavailableError as error:
        if error.error_code == ErrorCode.SUPERVISOR_NOT_RUNNING:
            return facts
        return replace(facts, supervisor_problem=error.cause)
    except SteadError as error:
        return replace(facts, supervisor_problem=str(error))
    with suppress(SteadError):
        service_rows = client.send(settings.control_socket, GetStatus())
        facts = replace(
            facts,
            services=tuple(service_rows),
            services_running_as_root=tuple(find_root_services(service_rows)),
        )
    with suppress(SteadError):
        facts = replace(facts, capabilities=client.send(settings.control_socket, GetCapabilities()))
    with suppress(SteadError):
        certificates = client.send(settings.control_socket, ListCertificates())
        facts = replace(facts, certificate_problems=tuple(find_certificate_problems(certificates)))
    with suppress(SteadError):
        ring = client.send(settings.control_socket, GetRingStatus())
        # Each limit that the ring is approaching becomes (problem, consequence, fix).
        limits = tuple(
            (limit.condition, limit.consequence, limit.next) for limit in ring.limits or ()
        )
        facts = replace(
            facts,
            ring_address=ring.advertised if ring.encrypted else "",
            isolation_warning=describe_low_reachability(ring.counts),
            ring_limits=limits,
        )
    return replace(
        facts,
        runs_services_as_own_user="--own-user" in read_command_line(status.pid),
        running_version=status.version,
        supervisor_pid=status.pid,
        holder_pid=status.holder_pid,
        containment=status.containment,
        uses_cgroups=bool(status.uses_cgroups),
        spec_errors=tuple(status.errors),
    )


def find_root_services(rows: list[ServiceRow]) -> Iterator[tuple[str, str]]:
    """Yield (service, reason) for each service that runs as root instead of its intended user."""
    for row in rows:
        if row.as_root:
            yield row.service, row.as_root


def find_certificate_problems(listing: CertificateList) -> Iterator[tuple[str, str, str]]:
    """Yield (name, problem, fix) for each certificate that has a warning."""
    for row in listing.rows:
        if row.warning:
            yield row.name, row.warning, row.next_step or f"stead certificate list {row.group}"


def add_systemd(facts: Facts) -> Facts:
    """Add the properties of stead.service if systemd is running and has loaded the unit."""
    if not Path("/run/systemd/system").is_dir():
        return facts
    command = ["systemctl", "show", "stead.service", "--property=LoadState,KillMode,Delegate"]
    result = run_program(command, timeout_s=SYSTEMCTL_TIMEOUT_S)
    if result.code is None:  # systemctl could not be run, or timed out.
        return replace(facts, has_systemd=True)
    properties = dict(line.split("=", 1) for line in result.text.splitlines() if "=" in line)
    return replace(
        facts,
        has_systemd=True,
        unit_properties=properties if properties.get("LoadState") == "loaded" else None,
    )


def add_depot(facts: Facts, url: str, proxy: str | None) -> Facts:
    """Add the depot's reachability and clock skew if a depot is configured.

    The running supervisor's depot takes precedence over `url`.
    """
    authority = ""
    if facts.capabilities and facts.capabilities.depot_url:
        url, authority = facts.capabilities.depot_url, facts.capabilities.depot_authority
    if not url:
        return facts
    try:
        proxy_url = parse_depot_proxy(proxy) if proxy else None
        depot_time = asyncio.run(
            fetch_server_time(f"{url.rstrip('/')}/v1/status", proxy_url, authority)
        )
    except TimeoutError:
        return replace(
            facts, depot_url=url, depot_problem=f"no response within {DEPOT_TIMEOUT_S:g} s"
        )
    except (OSError, ValueError) as error:
        problem = describe_network_error(error) if isinstance(error, OSError) else str(error)
        return replace(facts, depot_url=url, depot_problem=problem)
    skew_s = depot_time - clock.wall() if depot_time is not None else None
    return replace(facts, depot_url=url, depot_skew_s=skew_s)


async def fetch_server_time(url: str, proxy: str | None, authority: str = "") -> float | None:
    """Request a URL and return its Date header as a Unix time, regardless of the status.

    Return None if the header is missing or invalid. Raise OSError or ValueError if the request
    fails.
    """
    import aiohttp

    from steadlib.http.session import as_os_error, new_session

    tls = ssl.create_default_context(cadata=authority) if authority else True
    timeout = aiohttp.ClientTimeout(total=DEPOT_TIMEOUT_S)
    try:
        async with (
            new_session(timeout=timeout, headers={"User-Agent": "stead"}, proxy=proxy) as session,
            session.get(url, allow_redirects=False, ssl=tls) as response,
        ):
            date = response.headers.get("Date")
    except aiohttp.ClientError as error:
        raise as_os_error(error, "proxy in STEAD_PROXY") from error
    try:
        return parsedate_to_datetime(date).timestamp() if date else None
    except ValueError:
        return None
