"""Keep a fleet's backups in a directory on the operator's machine, and find them there again.

A *copy* is the repository `DIR/NAME.fleet/SERVICE`, as at a backup location. If each host has its
own backups of separate data, its name ends with `@HOST`. That of a former name or host ends with
`.former-ID`. stead/hosts/backup_copy.py updates a copy.

A project's *combined* backups, which Stead 0.5.0 has made of all its services, are in `DIR/NAME`.

Backups without `backup-to` have a *host key*, which is stored on their host. The copy has only the
fingerprint of its key, and the operator's key directory gets the host key.
"""

from __future__ import annotations

import tempfile
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Final

import msgspec
from msgspec import Struct

from stead.apply import backup_keys
from stead.apply.ring import Ring
from stead.cli.fleet.backup_stores import Store, limit_catalog, read_source
from stead.files.backup_and_data_settings import (
    PLACE_SUFFIX,
    format_location,
    is_of_project,
    name_directory,
)
from stead.hosts import local_backup_keys
from stead.hosts.backup_copy import read_catalog, update_copy
from steadlib.cli.console import say
from steadlib.errors import ConflictError, DeniedError, FormatError, UnavailableError, UsageError
from steadlib.files import make_dirs, read_optional, translate_os_errors, write_atomic
from steadlib.limits import KIB
from steadlib.messages import from_plain
from supervisor.backups.snapshots import ListedBackup
from supervisor.base.control.messages import Request
from supervisor.fleet.core.declaration import FormerName
from supervisor.fleet.core.status_types import FleetHost
from supervisor.fleet.data.messages import ListServiceBackups
from supervisor.fleet.data.source_messages import DescribeRepository, ExportRepository, FilePiece
from supervisor.model.backups.backup_state import HOST_PLACE
from supervisor.model.backups.source_paths import name_combined_repository
from supervisor.model.backups.tasks import BackupRow, BackupSource, Catalog

ORIGIN_FILE: Final = "origin.json"
ORIGIN_MAX: Final = 4 * KIB
ID_LENGTH: Final = 8


class CopyOrigin(Struct, frozen=True, kw_only=True):
    fleet: str
    service: str
    key_fingerprint: str = ""  # It is unknown for a directory that Stead has not copied.
    since: float = 0.0  # Any earlier backups are those of another service with that name.
    until: float = 0.0  # If it is not 0, so are any later ones.


class LocalCopy(Struct, frozen=True, kw_only=True):
    path: Path
    origin: CopyOrigin
    name: FormerName  # It has the period whose backups count.
    is_combined: bool = False

    def read_catalog(self) -> Catalog:
        rows = [
            BackupRow(
                id=item.id,
                at=item.at,
                host=item.host if isinstance(item.host, str) else "",
                generation=0 if self.is_combined else item.generation,
                complete=item.complete is not False,
                test_passed=item.test_passed,
                needs_log=item.needs_log,
                is_scheduled=item.is_scheduled is True,
                is_interim=item.is_interim is True,
                is_combined=self.is_combined,
            )
            for item in read_catalog(self.path)
        ]
        return limit_catalog(Catalog(backups=rows), self.name)

    def list_keys(self, stack_key: str = "") -> list[str]:
        """Return the keys that may open it. None of them is the fleet's own backup key."""
        fleet, service = self.origin.fleet, self.origin.service
        fleet_keys = backup_keys.list_available_keys(fleet, stack_key)
        keys = [backup_keys.choose_service_key(fleet, key, service) for key in fleet_keys]
        host_keys_name = _name_host_keys(fleet)
        if fingerprint := self.origin.key_fingerprint:
            keys += [*fleet_keys, *local_backup_keys.read_local_keys(host_keys_name)]
            keys = [key for key in keys if backup_keys.compute_fingerprint(key) == fingerprint]
        if not keys:
            subject, advice = (
                f"the key of the backups in {self.path}",
                backup_keys.advise_key(fleet),
            )
            if is_of_project(fleet):
                raise DeniedError(subject, "is not on this machine", next=advice)
            raise UsageError(
                subject,
                "is not on this machine",
                next=f"{advice}; or, for a fleet without backup-to, to the "
                f"contents of backup-keys/{host_keys_name}",
            )
        return keys


def _name_host_keys(fleet: str) -> str:
    return f"{name_directory(fleet)}.hosts"


def download(ring: Ring, host: str, request: Request[None], directory: Path) -> None:
    """Store the files that a host exports."""

    def store(part: object) -> None:
        from_plain(part, FilePiece, thing="a piece of the backups").write(directory)

    ring.stream_from(host, request, store)


def require_export(ring: Ring, host: FleetHost, service: str) -> None:
    """Raise an error unless a host can send its backups. A token must not get their key."""
    subject = f"the backups of {service} on {host.label}"
    if host.may_run_oldest_version:
        cause = "cannot be copied until that host is upgraded"
        raise UnavailableError(subject, cause, next="stead apply")
    if not (ring.client.has_logins or ring.has_socket_of(host.member_id)):
        raise UsageError(
            subject,
            "cannot be copied with an operator token",
            next="run this command beside fleet.toml, so that it reaches the hosts over SSH",
        )


def download_former_copy(store: Store, fleet: str, parent: Path) -> None:
    """Copy the backups of a former name or host. They never replace a service's present copy."""
    source = store.source
    origin = CopyOrigin(fleet=fleet, service=source.service, since=source.since, until=source.until)
    target = parent / f"{source.service}.former-{(store.repository_id or store.host)[:ID_LENGTH]}"
    whole = msgspec.structs.replace(
        source, since=0.0, until=0.0
    )  # The catalog describes all files.
    download_copy(store.ring, store.host, origin, target, whole)


def download_copy(
    ring: Ring, host: str, origin: CopyOrigin, target: Path, source: BackupSource | None = None
) -> Path:
    """Update the copy at `target` with a host's backups, and return where the files have gone.

    Without a `source`, they are the service's own.
    """
    facts = ring.send_to(host, DescribeRepository(service=origin.service, source=source))
    if facts.state.place == HOST_PLACE:
        _keep_host_key(origin.fleet, facts.key)
    with translate_os_errors(target):
        make_dirs(target.parent, mode=0o700)
        with tempfile.TemporaryDirectory(prefix=".stead-", dir=target.parent) as name:
            repository = Path(name, origin.service)
            download(
                ring, host, ExportRepository(service=origin.service, source=source), repository
            )
            fingerprint = backup_keys.compute_fingerprint(facts.key)
            text = msgspec.json.encode(msgspec.structs.replace(origin, key_fingerprint=fingerprint))
            write_atomic(repository / ORIGIN_FILE, text)
            if source is None:
                catalog = ring.send_to(host, ListServiceBackups(service=origin.service))
            else:
                catalog = read_source(ring, host, source).catalog
            listing = [
                msgspec.convert(row, ListedBackup, from_attributes=True)
                for row in catalog.backups
                if not row.is_combined
            ]
            return update_copy(repository, target, facts.state, listing)


def _keep_host_key(fleet: str, key: str) -> None:
    name = _name_host_keys(fleet)
    if key not in local_backup_keys.read_local_keys(name):
        local_backup_keys.save_local_key(name, key)
        path = local_backup_keys.get_backup_keys_path(name)
        say(f"saved the key of the copy to {path}; keep that file in a safe place")


def _name_service(path: Path) -> str:
    return path.name.partition(".")[0].partition("@")[0]


def _find_parent(directory: Path, fleet: str) -> Path:
    """Return the directory with an owner's copies, which the operator may have named itself."""
    parent = directory / name_directory(fleet)
    return directory if directory.name == parent.name and not parent.exists() else parent


def list_copied_services(directory: Path, fleet: str) -> list[str]:
    """Return the names of a fleet's copies, including those of renamed and removed services."""
    paths = _find_parent(directory, fleet).glob("*/snapshots")
    names = {_name_service(path.parent) for path in paths}
    if find_combined_copy(directory, fleet) is not None:
        names.add(name_combined_repository(fleet))
    return sorted(names - {""})


def find_combined_copy(directory: Path, fleet: str) -> Path | None:
    if not (name := name_combined_repository(fleet)):
        return None
    paths = [directory / name]
    if not (directory / ORIGIN_FILE).exists() and not is_of_project(
        directory.resolve().parent.name
    ):
        paths.append(directory)
    return next((path for path in paths if (path / "snapshots").is_dir()), None)


def download_combined_copy(store: Store, fleet: str, key: str, directory: Path) -> None:
    """Copy a project's combined backups, which never change, unless the directory has them."""
    name = name_combined_repository(fleet)
    backup_ids = {row.id for row in store.catalog.backups if row.is_combined}
    if backup_ids - {row.id for row in read_catalog(directory / name)}:
        source = BackupSource(service=name, place=format_location(store.source.place), key=key)
        origin = CopyOrigin(fleet=fleet, service=name)
        download_copy(store.ring, store.host, origin, directory / name, source)


def find_copies(directory: Path, fleet: str, names: Iterable[FormerName]) -> list[LocalCopy]:
    """Return the copies under these names. `directory` may also be the path of one copy."""
    names = list(names)
    path = find_combined_copy(directory, fleet)
    if path is None:
        return _find_own_copies(directory, fleet, names)
    own_copies = [] if path == directory else _find_own_copies(directory, fleet, names)
    return own_copies + [
        LocalCopy(
            path=path,
            origin=CopyOrigin(fleet=fleet, service=name.name),
            name=name,
            is_combined=True,
        )
        for name in names
    ]


def _find_own_copies(directory: Path, fleet: str, names: Sequence[FormerName]) -> list[LocalCopy]:
    if (directory / "snapshots").is_dir():
        path = directory.resolve()
        service = _name_service(path)
        if path.parent.name.endswith(PLACE_SUFFIX) or is_of_project(path.parent.name):
            fleet = path.parent.name.removesuffix(PLACE_SUFFIX)
        origin = _read_origin(directory, CopyOrigin(fleet=fleet, service=service))
        matches = [name for name in names if name.name == origin.service]
        return [
            _build_copy(directory, origin, name) for name in matches or [FormerName(origin.service)]
        ]
    parent = _find_parent(directory, fleet)
    return [
        _build_copy(path, _read_origin(path, CopyOrigin(fleet=fleet, service=name.name)), name)
        for name in names
        # A copy is set aside when another host, such as a new leader, begins its own backups.
        for pattern in (
            name.name,
            f"{name.name}.until-*",
            f"{name.name}.former-*",
            f"{name.name}@*",
        )
        for path in sorted(parent.glob(pattern))
        if (path / "snapshots").is_dir()
    ]


def require_origin(copy: LocalCopy, fleet: str, names: Sequence[FormerName]) -> None:
    origin = copy.origin
    if origin.fleet != fleet:
        cause = f"is a copy of the fleet {origin.fleet}, not of {fleet}"
        advice = "to restore it anyway, name that fleet's environment with --from-env"
        raise ConflictError(str(copy.path), cause, next=advice)
    if origin.service not in (name.name for name in names):
        advice = f"to restore it anyway, add --from-service {origin.service}"
        raise ConflictError(str(copy.path), f"is a copy of {origin.service}", next=advice)


def _build_copy(path: Path, origin: CopyOrigin, name: FormerName) -> LocalCopy:
    if name == FormerName(name.name):  # Only the copy knows when its service has taken the name.
        name = FormerName(name.name, since=origin.since, until=origin.until)
    return LocalCopy(path=path, origin=origin, name=name)


def _read_origin(path: Path, expected: CopyOrigin) -> CopyOrigin:
    if (text := read_optional(path / ORIGIN_FILE, limit=ORIGIN_MAX)) is None:
        return expected
    try:
        return msgspec.json.decode(text, type=CopyOrigin)
    except msgspec.DecodeError as error:
        advice = "delete it, or repeat stead backup --copy-to"
        raise FormatError(str(path / ORIGIN_FILE), f"is invalid: {error}", next=advice) from None
