"""Hosts that the file of a project does not name any more. They are drained and stopped; their data stays."""

from __future__ import annotations

from collections.abc import Collection, Iterable

from hart.cli.console import warn
from hart.dataclass import replace
from hart.errors import ConflictError, UnavailableError
from hart.files import make_dirs, write_atomic
from hart.runtime.needed_services import NEEDED_SERVICES
from supervisor.monitoring import message
from supervisor.project import places
from supervisor.project.hosts import Host, Hosts
from supervisor.project.project_file import FILE, Login
from supervisor.project.record import Member
from supervisor.project.steps import settings
from supervisor.project.steps.web import GROUP
from supervisor.project.survey import WEB_SERVER


def services_of(service: str, loaded: Iterable[str]) -> list[str]:
    """Those of a project, in the order in which they stop."""
    return [name for name in (f"{service}-backup", service, *(f"{service}-{kind}" for kind in NEEDED_SERVICES)) if name in loaded]


def attach_former(hosts: Hosts) -> None:
    """Connect to the former hosts. If all were replaced at once, only this machine remembers them."""
    memory, present = places.memory(hosts.folder, hosts.project.service), {host.id for host in hosts.wanted}
    logins = [member.login for key, member in hosts.record.hosts.items() if key not in present]
    if not hosts.record.hosts and memory.exists():
        logins = memory.read_text().split()
    hosts.attach(hosts.log_in([login for login in map(Login.parse, logins) if login not in hosts.project.hosts]), leaving=True)
    hosts.leaving[:] = [host for host in hosts.leaving if host.id in hosts.record.hosts]  # another host may have the address now


def remember(hosts: Hosts) -> None:
    memory = places.memory(hosts.folder, hosts.project.service)
    make_dirs(memory.parent, mode=0o700)
    write_atomic(memory, "".join(f"{member.login}\n" for member in hosts.record.hosts.values()).encode(), durable=False)


def lost(hosts: Hosts) -> dict[str, Member]:
    """Former hosts that do not answer."""
    return {key: member for key, member in hosts.record.hosts.items() if key not in {host.id for host in hosts.all}}


def plan(hosts: Hosts, *, leaves_data: bool) -> list[str]:
    """ConflictError if the data would stay behind, and the person has not said so."""
    project, record = hosts.project, hosts.record
    lines = [f"{host.label}: drain and stop {project.service}; remove the host from DNS first" for host in hosts.leaving]
    lines += [f"{member.login} does not answer: go on without it" for member in lost(hosts).values() if not member.departed]
    if not record.data_host or record.data_host in {host.id for host in hosts.wanted}:
        return lines
    former = record.hosts[record.data_host].login if record.data_host in record.hosts else "a former host"
    if leaves_data:
        return [f"the data of {project.service} on {former} is not used any more", *lines]
    copy, back = ("", "") if project.backup_to else (" --copy-to FOLDER", " --from FOLDER")
    restore = f"{project.command('restore')}{''.join(f' --host {login}' for login in project.hosts)}{back}"
    save = f"while {FILE} names it, {project.command('down')} and {project.command('backup')}{copy}; then "
    following = f"move the data: {save * (record.data_host not in lost(hosts))}{restore}"
    raise ConflictError(former, f"has the data of {project.service}, and would be removed", next=following)


def depart_lost(hosts: Hosts, forgotten: Collection[str]) -> None:
    """No rollout waits for them any more. Until they are forgotten they stay in the record: one that comes back is stopped."""
    host, found = hosts.wanted[0], lost(hosts)
    health = {row["member"]: row["health"] for row in host.ask("ring members")["rows"]} if found else {}
    for key, member in found.items():
        if health.get(member.member) == "alive":
            following = f"repair its login, or switch it off; then {hosts.project.command('up')}"
            raise UnavailableError(member.login, "is removed from the project and still runs, but SSH does not reach it", next=following)
        if health.get(member.member) in ("suspect", "dead"):
            host.stead("ring", "depart", member.member)
        if key in forgotten:
            hosts.save(hosts={other: each for other, each in hosts.record.hosts.items() if other != key})
            continue
        hosts.save(hosts={**hosts.record.hosts, key: replace(member, departed=True)})
        warn(f"{member.login} could not be stopped; if it is gone for good: {hosts.project.command('host remove')} --forget {member.login}")


def remove_leaving(hosts: Hosts) -> None:
    while hosts.leaving:
        host = hosts.leaving[0]
        remove(hosts, host)
        hosts.leaving.remove(host)
        hosts.save(hosts={key: member for key, member in hosts.record.hosts.items() if key != host.id})
        host.call("save_record", service=hosts.project.service, value=None)


def remove(hosts: Hosts, host: Host) -> None:
    """A host without other services leaves the ring."""
    ours = services_of(hosts.project.service, host.services)
    is_empty = not host.services.keys() - {*ours, WEB_SERVER}
    host.say(f"draining and stopping {hosts.project.service}")
    for name in (*ours, *([WEB_SERVER] if is_empty and WEB_SERVER in host.services else [])):
        host.stead("svc", "unload", name)
    shared = [GROUP, *[message.GROUP] * settings.can_read(hosts.wanted[0], message.GROUP)] if is_empty else []
    for group in (hosts.project.group, *shared):
        if any(host.member[:8] in readers for readers in hosts.wanted[0].secret_readers(group).values()):
            hosts.wanted[0].stead("config", "secret-readers", group, f"--remove={host.member}")
    if is_empty:
        host.stead("ring", "depart")
        host.call("stop")
    host.say(f"is removed; data stays in /hab/svc{', and Stead is stopped' * is_empty}")
