"""Brings back the configuration, the secrets and the data of a backup."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from hart.cli.console import say
from hart.dataclass import dataclass
from hart.errors import ConflictError, NotFoundError
from hart.files import walk
from hart.runtime.needed_services import NEEDED_SERVICES
from supervisor import clock
from supervisor.project import places, variables, wishes
from supervisor.project.backup_place import DEFAULT, BackupPlace
from supervisor.project.consent import agree
from supervisor.project.hosts import Hosts
from supervisor.project.project_file import FILE
from supervisor.project.protocol import FOLDER
from supervisor.project.steps import application, backups, settings
from supervisor.project.steps.build import archived


@dataclass(frozen=True, slots=True, kw_only=True)
class Wanted:
    """`snapshot`: empty for the newest. `folder`: a copy of the backups on this machine. `keys`: besides those that are known."""

    command: str
    snapshot: str = ""
    folder: Path | None = None
    keys: tuple[str, ...] = ()


def fetch(hosts: Hosts, wanted: Wanted, package: Mapping[str, Any], *, yes: bool) -> dict[str, Any]:
    """The snapshot is on the host with the data, and the person has agreed."""
    project, host = hosts.project, hosts.data_host
    place, own = project.backup_to or DEFAULT, host.call("backup_key", service=project.service)
    keys = list(dict.fromkeys(filter(None, [*wanted.keys, own, *backups.known_keys(project.service)])))
    if not keys:
        raise NotFoundError(f"the key of the backups, {places.backup_keys(project.service)}", "is not here", next="name it with --key FILE")
    with ExitStack() as unless_agreed:
        unless_agreed.callback(host.call, "discard_snapshot", service=project.service)
        if wanted.folder is not None:
            place = f"{FOLDER}/{project.service}/uploaded"
            names = [name for name, entry in walk(wanted.folder) if entry.is_file()]
            host.call("unpack", folder=f"{place}/{project.service}", source=archived(wanted.folder, names))
        else:
            backups.open_way(hosts, BackupPlace.parse(place))
        host.say("fetching the backup")
        found: dict[str, Any] = host.call("fetch_snapshot", service=project.service, place=place, keys=keys, snapshot=wanted.snapshot)
        for kind in set(found["servers"]) - set(wishes.needed(project, package)):
            raise ConflictError(
                "the backup", f"has a database of {kind}, and the project none", next=f"use the {FILE} and plan of that time"
            )
        name = f"backup {found['id']} of {clock.stamp(found['at'])}"
        agree([f"stop {project.service}, and replace its data and settings by {name}"] if hosts.record.options else [], yes=yes)
        unless_agreed.pop_all()
    say(f"restoring {name}")
    backups.share_key(hosts, found["key"])
    return found


def put_settings(hosts: Hosts, wanted: Wanted, found: Mapping[str, Any], package: Mapping[str, Any]) -> None:
    """The application is stopped from here on. Databases get new passwords."""
    project, host = hosts.project, hosts.data_host
    hosts.save(restoring=wanted.command)
    application.unload(hosts)
    made_here = {"port", "host", "web.domains", *(f"{kind}.password" for kind in NEEDED_SERVICES)}
    made_here |= {"env.DATABASE_URL"} if wishes.gets_database_url(project, package) else set()
    present = {key: value for key, value in variables.flat(settings.applied(host, project.group)) if key in made_here}
    saved = {key: value for key, value in variables.flat(found["config"]) if key not in made_here and not is_of_domains(key, value, found)}
    settings.store_secrets(hosts, host, {name: value for name, value in found["secrets"].items() if name not in made_here})
    settings.apply(hosts, host, project.group, variables.nested(saved | present), "--replace", wait=False)


def is_of_domains(key: str, value: object, found: Mapping[str, Any]) -> bool:
    """Whether `stead up` has derived a value from the domains of that time."""
    return key.removeprefix("env.") in wishes.HOST_LISTS and value == wishes.host_list(found["config"].get("web", {}).get("domains", []))


def put_data(hosts: Hosts) -> None:
    host = hosts.data_host
    former = host.call("replace_data", service=hosts.project.service)
    hosts.save(restoring="")
    host.say("the data is restored" + f"; what it replaced is in {former}" * bool(hosts.record.options))
