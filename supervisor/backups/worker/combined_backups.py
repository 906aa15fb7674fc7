"""Read one service's part of the *combined* backups of a project, which Stead 0.5.0 has made.

A combined backup has the application and all of its servers. The repository of the project `shop`
is `LOCATION/shop`, beside the directory `LOCATION/shop.project` with one for each service. Both
have the same key. Nothing here writes to it.
"""

from __future__ import annotations

import json
import tempfile
from collections.abc import Iterable, Iterator
from dataclasses import replace
from pathlib import Path
from typing import Final

from msgspec import structs

from hart.config.layers import get_path
from hart.config.secret_reference import references
from hart.runtime.allowed_hosts import ALLOWED_HOSTS_VARIABLES, format_allowed_hosts
from hart.runtime.backing_services import BACKING_SERVICES
from hart.runtime.database_url import URL_PATH, is_generated_url
from hart.runtime.server_login import TABLE as LOGIN_TABLE
from hart.toml import dumps
from supervisor.backups.backup_manifest import APPLICATION, BackupSettings, GroupSettings
from supervisor.backups.disk_guard import DiskGuard
from supervisor.backups.restic import COPIES_DIR, Repository
from supervisor.backups.snapshots import Snapshot
from supervisor.backups.staging import read_manifest
from supervisor.model.backups.source_paths import name_combined_repository
from supervisor.model.backups.tasks import BackupContents, SavedGroup
from supervisor.model.groups.web_table import WEB_KEY

SAVED_PARENT: Final = "projects"  # The parent of the private directory in a combined backup.


def locate_beside(own: Repository) -> Repository | None:
    """Return where the combined backups would be, or None if the repository is no project's."""
    location, directory, _ = ["", "", *own.address.rsplit("/", 2)][-3:]
    name = name_combined_repository(directory)
    return replace(own, address=f"{location}/{name}", owner="") if name else None


def is_combined(repository: Repository, snapshot: Snapshot) -> bool:
    return repository.find_saved_dir(snapshot).parent.name == SAVED_PARENT


def has_part(repository: Repository, snapshot: Snapshot, service: str) -> bool:
    is_application = repository.find_saved_dir(snapshot).name == service
    return is_application or read_part(repository, snapshot, service) is not None


def read_part(repository: Repository, snapshot: Snapshot, service: str) -> BackupContents | None:
    """Return what a combined backup has of a service, or None if it lacks that server."""
    saved_dir = repository.find_saved_dir(snapshot)
    application = saved_dir.name
    with tempfile.TemporaryDirectory(dir=repository.project_dir) as name:
        target, path = Path(name), saved_dir / COPIES_DIR / "settings.json"
        copies_dir = repository.download(snapshot.id, path, target, DiskGuard(target)).parent
        manifest = read_manifest(copies_dir, snapshot.id)
    copies = _list_files(repository, snapshot, saved_dir / COPIES_DIR)
    kinds = _list_servers(manifest, application, copies)
    if service == application:
        folder = manifest.folders.get(application)
        has_data = folder is not None and any(_list_files(repository, snapshot, Path(folder)))
        group = _build_application_group(manifest)
    elif (kind := service.removeprefix(f"{application}-")) in kinds:
        has_data = kind != "memcached"
        group = _build_server_group(manifest, kind)
    else:
        return None
    services = [application, *(f"{application}-{kind}" for kind in kinds)]
    # With `is_provided`, a deployment to new hosts generates the logins again.
    record = {
        "choices": {"is_provided": True},
        "fleet_services": services,
        "is_isolated": manifest.is_isolated,
    }
    return BackupContents(has_data=has_data, group=structs.replace(group, record=record))


def _list_servers(manifest: BackupSettings, application: str, copies: Iterable[Path]) -> list[str]:
    """Return the kinds of server in a backup. Format 1 has only their dumps or directories."""
    names = {*manifest.groups, *(path.name for path in copies if path.parent.name == COPIES_DIR)}
    names.update(name.removeprefix(f"{application}-") for name in manifest.folders)
    return sorted(names.intersection(BACKING_SERVICES))


def _list_files(repository: Repository, snapshot: Snapshot, path: Path) -> Iterator[Path]:
    with tempfile.TemporaryFile(dir=repository.project_dir) as listing:
        repository.write_listing(snapshot.id, path, listing, DiskGuard(repository.project_dir))
        listing.seek(0)
        entries = map(json.loads, listing)
        yield from (Path(entry["path"]) for entry in entries if entry.get("type") == "file")


def _build_group(settings: GroupSettings | None, release: str) -> SavedGroup:
    if settings is None:
        return SavedGroup(release=release)
    return SavedGroup(
        config=dumps(settings.config),
        secrets=settings.secrets,
        files=settings.files or {},
        has_files=settings.files is not None,
        release=release,
    )


def _build_application_group(manifest: BackupSettings) -> SavedGroup:
    group = _build_group(manifest, manifest.releases.get(APPLICATION, ""))
    return structs.replace(group, file_keys=tuple(_list_derived_keys(manifest)))


def _build_server_group(manifest: BackupSettings, kind: str) -> SavedGroup:
    """Return a server's settings. A deployment derives its address and its login again."""
    server = BACKING_SERVICES[kind]
    keys = filter(None, ("port", "clients", server.listen_key, server.password_key, LOGIN_TABLE))
    group = _build_group(manifest.groups.get(kind), manifest.releases.get(kind, ""))
    return structs.replace(group, file_keys=tuple(tuple(key.split(".")) for key in keys))


def _list_derived_keys(manifest: BackupSettings) -> Iterator[tuple[str, ...]]:
    """Yield the keys that are no variables, because a deployment derives them again."""
    config = manifest.config
    yield from (("host",), (WEB_KEY, "domains"))
    yield from ((kind, "password") for kind in BACKING_SERVICES)
    allowed_hosts = format_allowed_hosts(get_path(config, (WEB_KEY, "domains")) or ())
    for name in ALLOWED_HOSTS_VARIABLES:
        if get_path(config, ("env", name)) == allowed_hosts:
            yield "env", name
    if (reference := references(config).get(URL_PATH)) is not None:
        url = manifest.secrets.get(reference.name.partition("/")[2], "")
        if is_generated_url(url):
            yield URL_PATH
