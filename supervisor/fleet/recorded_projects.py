"""Read what a conversion needs from the directory of a project that Stead 0.5.0 has deployed."""

from __future__ import annotations

import json
from contextlib import suppress
from pathlib import Path
from typing import Final

import msgspec

from hart.config.secret_reference import RING, references
from hart.ident import Ident
from hart.installed.tree import InstalledTree
from hart.keys.format import parse_key
from hart.runtime.backing_services import BACKING_SERVICES
from hart.runtime.database_url import URL_PATH
from steadlib.errors import FormatError
from steadlib.files import translate_os_errors
from supervisor.api.commands.handlers import handler
from supervisor.api.host import Host
from supervisor.base.control.client import ProgressCallback
from supervisor.fleet.conversion_messages import (
    GetRecordedLocation,
    ReadRecordedProject,
    RecordedProject,
)
from supervisor.fleet.core.group_comparison import read_table
from supervisor.fleet.core.project_record import Record
from supervisor.fleet.core.recorded_history import import_history
from supervisor.fleet.former_projects import get_projects_dir, note_conversion, read_json_file
from supervisor.model.backups.backup_state import (
    CREDENTIALS_FILE,
    KEY_FILE,
    SSH_KEY_FILE,
    STATE_FILE,
    BackupState,
)
from supervisor.model.backups.tasks import Access, Location, SftpAddress, SftpLogin
from supervisor.model.secrets import sealed
from supervisor.model.spec.spec import ServiceGroup, validate_service_name
from supervisor.model.storage.project_paths import RECORD_FILE

PASSWORD_FILE: Final = "database.password"  # noqa: S105


@handler()
async def read_recorded_project(
    host: Host, request: ReadRecordedProject, _: ProgressCallback
) -> RecordedProject | None:
    service = validate_service_name(request.service)
    path = get_projects_dir(host) / service / RECORD_FILE
    if not path.exists() or note_conversion(host, service):
        return None
    record = _read_record(path)
    group = ServiceGroup.parse(f"{service}.default")
    configs = host.group_configs.list_all(group)
    names = (service, *(f"{service}-{kind}" for kind in BACKING_SERVICES))
    services = list(filter(None, map(host.services.get, names)))
    rollouts = (host.rollouts.get_rollout(item.spec.service_group) for item in services)
    return RecordedProject(
        record=record,
        entries=import_history(record, configs, _read_binds(host, record)),
        specs={spec.name: spec.render() for spec in filter(None, map(host.specs.get, names))},
        releases={item.name: str(item.release) for item in services if item.release},
        has_open_rollout=any(rollout is not None and rollout.open for rollout in rollouts),
        newer_generation=read_json_file(path.with_name(STATE_FILE), BackupState).newer_generation,
        keys=_read_keys(host, record),
        has_generated_url=_has_generated_url(host, group, record, path.with_name(PASSWORD_FILE)),
    )


def _read_record(path: Path) -> Record:
    with translate_os_errors(path):
        text = path.read_bytes()
    try:
        return Record.from_wire(json.loads(text))
    except ValueError:
        advice = "replace it with the file of another host of the project"
        raise FormatError(str(path), "is not JSON", next=advice) from None


def _read_binds(host: Host, record: Record) -> dict[str, tuple[str, ...]]:
    tree = InstalledTree(host.root)
    packages = (tree.find(Ident.parse(item.release)) for item in record.deployments)
    return {str(item.ident): tuple(sorted(item.metadata.binds)) for item in packages if item}


def _read_keys(host: Host, record: Record) -> dict[str, str]:
    keys = {}
    for name in record.deployers:
        with suppress(FileNotFoundError):  # Only the hosts that got a release have its key.
            keys[name] = parse_key((host.root.keys / f"{name}.pub").read_bytes()).text()
    return keys


def _has_generated_url(
    host: Host, group: ServiceGroup, record: Record, password_file: Path
) -> bool:
    document = host.proposer.latest_config(group)
    table = read_table(document.text) if document is not None else {}
    reference = references(table).get(URL_PATH)
    if reference is None or reference.source != RING or not password_file.exists():
        return False
    url = sealed.read(host.records, host.ring.identity.key, reference.name)
    _, _, address = record.database.partition(" ")
    return url == f"postgresql://app:{password_file.read_text()}@{address}/app"


@handler()
async def get_recorded_location(
    host: Host, request: GetRecordedLocation, _: ProgressCallback
) -> Location | None:
    directory = get_projects_dir(host) / validate_service_name(request.service)
    if not (directory / KEY_FILE).exists():
        return None
    record = read_json_file(directory / RECORD_FILE, Record)
    members = filter(None, (record.source_member, record.copy_member))
    is_current = any(member.member_id == host.sys.member_id for member in members)
    with translate_os_errors(directory):
        access = Access(
            credentials=read_json_file(directory / CREDENTIALS_FILE, dict[str, str]),
            sftp=_read_sftp_login(directory),
        )
        return Location(
            place=read_json_file(directory / STATE_FILE, BackupState).place if is_current else "",
            key=(directory / KEY_FILE).read_text().strip(),
            access=msgspec.json.encode(access).decode(),
        )


def _read_sftp_login(directory: Path) -> SftpLogin | None:
    """Read the files that `DataSet.configure_sftp` has written."""
    if not (directory / "ssh_config").exists():
        return None
    lines = (directory / "ssh_config").read_text().splitlines()
    known_hosts = (directory / "known_hosts").read_text().splitlines()
    return SftpLogin(
        server=msgspec.convert(dict(line.split(" ", 1) for line in lines), SftpAddress),
        host_keys=[line.partition(" ")[2] for line in known_hosts],
        private_key=(directory / SSH_KEY_FILE).read_text(),
    )
