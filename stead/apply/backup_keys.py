"""A fleet's backup key, from which the key of each service is derived.

No host has the fleet's key, so a host can read only the backups of its own services. The ring knows
the key by its *fingerprint*, which is the name of the secret that holds a service's key.

All services of a project use the project's key itself, so its hosts can give it to each machine
that deploys. A key in the environment may also be a fleet's, so a project derives its own from it.

`fleet` is always a backup name (see files/backup_and_data_settings.py).
"""

from __future__ import annotations

import hmac

from stead.files.backup_and_data_settings import format_location, is_of_project, name_directory
from stead.files.fleet_file import LOCAL_HOST, FleetFile
from stead.hosts.local_backup_keys import (
    KEY_VARIABLE,
    build_unkept_key_error,
    can_keep_key,
    get_backup_keys_path,
    read_local_keys,
    read_supplied_keys,
    save_local_key,
)
from steadlib.cli.console import say
from steadlib.errors import DeniedError
from supervisor.model.backups.backup_location import DEFAULT_LOCATION, BackupPlace
from supervisor.model.backups.source_paths import name_combined_repository


def _name_key_file(fleet: str) -> str:
    """Return the name of the file with an owner's keys. A project's is that of its application."""
    return name_combined_repository(fleet) or name_directory(fleet)


def _derive(fleet_key: str, purpose: str) -> str:
    return hmac.new(fleet_key.encode(), purpose.encode(), "sha256").hexdigest()


def compute_fingerprint(fleet_key: str) -> str:
    return f"key-{_derive(fleet_key, 'fingerprint')[:12]}"


def derive_service_key(fleet_key: str, service: str) -> str:
    return _derive(fleet_key, f"service {service}")


def choose_service_key(fleet: str, fleet_key: str, service: str) -> str:
    return fleet_key if is_of_project(fleet) else derive_service_key(fleet_key, service)


def list_available_keys(fleet: str, stack_key: str = "") -> list[str]:
    """Return the keys in the variable, or else the stored ones, newest first."""
    supplied = read_supplied_keys()
    if is_of_project(fleet):  # The variable may also have the contents of the project's key file.
        derived = [_derive(key, f"project {fleet}") for key in supplied]
        return list(dict.fromkeys([*derived, *supplied, *read_local_keys(_name_key_file(fleet))]))
    if supplied:
        return supplied
    stored = filter(None, [stack_key, *read_local_keys(_name_key_file(fleet))])
    return list(dict.fromkeys(stored))


def find_key(fleet: str, fingerprint: str, stack_key: str = "") -> str:
    """Return the available key that has a fingerprint, or ""."""
    keys = list_available_keys(fleet, stack_key)
    return next((key for key in keys if compute_fingerprint(key) == fingerprint), "")


def can_keep_new_key(fleet: FleetFile) -> bool:
    """Return whether a key that is generated now would last as long as the backups."""
    place = fleet.backups.place
    if is_of_project(fleet.backup_name):
        is_beside_backups = format_location(place) == DEFAULT_LOCATION
    else:
        is_beside_backups = BackupPlace.parse(place).kind == "folder" and LOCAL_HOST in fleet.hosts
    return is_beside_backups or can_keep_key()


def refuse_if_new_key_would_be_lost(fleet: FleetFile) -> None:
    if not can_keep_new_key(fleet):
        raise build_unkept_key_error(fleet.owner or fleet.name)


def refuse_without_earlier_key(fleet: FleetFile, *, is_restore: bool) -> None:
    """Refuse a project whose hosts are lost, if it needs their key. A new one would not fit."""
    if is_restore or not can_keep_new_key(fleet):
        advice = advise_key(fleet.backup_name)
        if not is_restore:
            advice = f"to continue with its data, run stead restore, and {advice}"
        raise DeniedError(f"the backup key of {fleet.owner}", "is not on this machine", next=advice)


def save_new_key(fleet: str, key: str) -> None:
    if key in read_local_keys(_name_key_file(fleet)):
        return
    save_local_key(_name_key_file(fleet), key)
    path = get_backup_keys_path(_name_key_file(fleet))
    reason = "" if is_of_project(fleet) else ", as no host has it"
    say(f"saved the backup key to {path}; keep a copy in a safe place{reason}")


def advise_project_key(project: str) -> str:
    """Return the advice for a fleet's operator, whose variable has the fleet's key."""
    path = get_backup_keys_path(_name_key_file(project))
    return f"copy backup-keys/{path.name} from a machine that has deployed the project to {path}"


def advise_key(fleet: str) -> str:
    path = get_backup_keys_path(_name_key_file(fleet))
    if is_of_project(fleet):
        return (
            f"set {KEY_VARIABLE} to the contents of backup-keys/{path.name} from a machine that "
            "has deployed the project, or pass that file to stead restore --key FILE"
        )
    return (
        f"set {KEY_VARIABLE} to the key that the first apply has saved in backup-keys/{path.name}"
    )
