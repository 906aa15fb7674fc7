"""Generate the secrets that only an application itself uses, such as Django's SECRET_KEY.

Without one, the application would use the default in its source code, which anyone can read. Its
data may be encrypted with the value, so these rules keep the value that it has:

- A service that has run without the secret does not get one, unless a new release asks for it.
- A generated secret keeps its name, and thereby its value, also when the service is renamed.
- Services that share a database share these secrets too.

For example, the key `env.SECRET_KEY` of `shop` gets the secret `shop_secret_key`. `inputs.needs`
lists each package's keys, and `inputs.get_choices` has the names from earlier applies. A *client*
is a service's login on a database server.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence

from stead.files.fleet_file import SecretKey
from stead.plan.implied.database_logins import Client, read_stored_names
from stead.plan.implied.inputs import Implied, Inputs


def choose_secret_names(inputs: Inputs, clients: Sequence[Client]) -> dict[str, dict[str, str]]:
    """Return the name of each generated secret, by service and configuration key."""
    names: dict[str, dict[str, str]] = {}
    # The services that already have secrets come first, so that the others can share them.
    for service in sorted(inputs.needs, key=lambda name: not inputs.get_choices(name).secrets):
        known = dict(inputs.get_choices(_find_former_name(inputs, service, clients)).secrets)
        for partner in _list_partners(service, clients):
            known = names.get(partner, {}) | known
        names[service] = {}
        for key in inputs.needs[service].own_secrets:
            if _should_generate(inputs, service, key):
                suffix = re.sub(r"\W", "_", key.removeprefix("env.")).lower()
                names[service][key] = known.get(key) or f"{service}_{suffix}"
    return names


def imply_own_secrets(inputs: Inputs, names: dict[str, dict[str, str]]) -> Iterator[Implied]:
    """Yield one generated secret for each name, with all the keys that share it."""
    keys: dict[str, list[SecretKey]] = {}
    for service, secrets in sorted(names.items()):
        for key, name in secrets.items():
            keys.setdefault(name, []).append(inputs.build_key(service, key))
    for name, shared_keys in keys.items():
        yield inputs.generate(name, shared_keys)


def _find_former_name(inputs: Inputs, service: str, clients: Sequence[Client]) -> str:
    """Return the name that a service had before. One with another database is another service."""
    former = inputs.find_predecessor(service)
    for client in clients if former else ():
        if client.service == service and client.login.user:
            _, database = read_stored_names(inputs, former, client.kind, client.declared)
            if database != client.login.database:
                return service
    return former or service


def _list_partners(service: str, clients: Sequence[Client]) -> list[str]:
    """Return the services that use the same SQL database as this one."""
    databases = {(item.server, item.login.database) for item in clients if item.service == service}
    return [
        item.service
        for item in clients
        if item.login.database and (item.server, item.login.database) in databases
    ]


def _should_generate(inputs: Inputs, service: str, key: str) -> bool:
    """Return whether Stead generates a key's value.

    It does unless the user provides one, or the service has already run without it. `is_provided`
    says that the service has had generated secrets from its first start.
    """
    path, choices = tuple(key.split(".")), inputs.get_choices(service)
    if inputs.is_chosen(service, path) or not inputs.can_read_secrets(service):
        return False
    is_stored = isinstance(inputs.read_stored(service, path), dict)  # A secret's reference is one.
    earlier = inputs.state.fleet.declaration.needs.get(service)
    is_new_need = earlier is not None and key not in earlier.own_secrets
    return choices.is_provided or key in choices.secrets or is_stored or is_new_need
