"""Read the secrets that go into a service's backup.

A backup has one value for each key of the fleet file, under the name of that key. It is the version
that the service uses, which is not the declared one while a change is unfinished or rolled back.
Any other secret keeps the name under which it is stored.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress

from hart.config.secret_reference import RING, references
from steadlib.errors import SteadError
from supervisor.api.commands.configuration.config_secret import name_secret_in_use
from supervisor.api.host import Host
from supervisor.fleet.core.declaration import Declaration
from supervisor.model.secrets import sealed
from supervisor.model.secrets.versions import split_name


def read_saved_secrets(
    host: Host, declaration: Declaration, group: str, config: Mapping[str, object]
) -> dict[str, str]:
    """Return the values that this host can read. `config` is the one that the service runs."""
    used_names = {
        ".".join(map(str, path)): reference.name.partition("/")[2]
        for path, reference in references(config).items()
        if reference.source == RING
    }
    stored_names = {}  # By the name in the backup.
    for name in sealed.list_secret_names(host.records, group):
        key, _ = split_name(name)
        location = f"{group}:{key}"
        if location in declaration.secret_names or location in declaration.secret_versions:
            is_used = split_name(used_names.get(key, ""))[0] == key
            stored_names[key] = used_names[key] if is_used else name_secret_in_use(host, group, key)
        else:
            stored_names[name] = name
    values = {}
    for name, stored_name in stored_names.items():
        with suppress(SteadError):  # It is deleted, or is meant for other hosts.
            location = f"{group}/{stored_name}"
            values[name] = sealed.read(host.records, host.ring.identity.key, location)
    return values
