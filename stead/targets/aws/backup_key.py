"""Keep a fleet's backup key in Parameter Store, outside the path that its instances can read."""

from __future__ import annotations

from contextlib import suppress

from stead.apply import backup_keys
from stead.aws.template.stack_record import name_key_parameter
from stead.targets.aws.account import Account
from steadlib.errors import InputError
from supervisor.model.backups.keys import generate_key


def provide_backup_key(account: Account, ring: str, *, is_external: bool = False) -> str:
    """Return the stored key. The first command stores the user's own key, or a new one."""
    name = name_key_parameter(ring, is_external=is_external)
    if (parameter := account.find_parameter(name)) is None:
        key, *_ = backup_keys.list_available_keys(ring) or [generate_key()]
        with suppress(InputError):  # Another command has just stored one.
            account.call("ssm", "PutParameter", Name=name, Value=key, Type="SecureString")
            return key
        parameter = account.call("ssm", "GetParameter", Name=name, WithDecryption=True)["Parameter"]
    return str(parameter["Value"])
