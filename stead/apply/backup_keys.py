"""A fleet's backup key, from which the key of each service is derived.

No host has the fleet's key, so a host can read only the backups of its own services. The ring knows
the key by its *fingerprint*, which is the name of the secret that holds a service's key.
"""

from __future__ import annotations

import hmac

from stead.files.backup_and_data_settings import PLACE_SUFFIX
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
from supervisor.model.backups.backup_location import BackupPlace


def _derive(fleet_key: str, purpose: str) -> str:
    return hmac.new(fleet_key.encode(), purpose.encode(), "sha256").hexdigest()


def compute_fingerprint(fleet_key: str) -> str:
    return f"key-{_derive(fleet_key, 'fingerprint')[:12]}"


def derive_service_key(fleet_key: str, service: str) -> str:
    return _derive(fleet_key, f"service {service}")


def list_available_keys(fleet: str, stack_key: str = "") -> list[str]:
    """Return the keys in the variable, or else the stored ones, newest first."""
    if supplied := read_supplied_keys():
        return supplied
    stored = filter(None, [stack_key, *read_local_keys(fleet + PLACE_SUFFIX)])
    return list(dict.fromkeys(stored))


def refuse_if_new_key_would_be_lost(fleet: FleetFile) -> None:
    """Raise an error if a key that is generated now could be lost without the backups."""
    is_folder = BackupPlace.parse(fleet.backups.place).kind == "folder"
    is_beside_backups = is_folder and LOCAL_HOST in fleet.hosts
    if not is_beside_backups and not can_keep_key():
        raise build_unkept_key_error(fleet.name)


def save_new_key(fleet: str, key: str) -> None:
    save_local_key(fleet + PLACE_SUFFIX, key)
    path = get_backup_keys_path(fleet + PLACE_SUFFIX)
    say(f"saved the backup key to {path}; keep a copy in a safe place, as no host has it")


def advise_key(fleet: str) -> str:
    path = get_backup_keys_path(fleet + PLACE_SUFFIX)
    return (
        f"set {KEY_VARIABLE} to the key that the first apply has saved in backup-keys/{path.name}"
    )
