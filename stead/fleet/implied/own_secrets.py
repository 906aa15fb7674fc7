"""Generate the secrets that only an application itself uses, such as Django's SECRET_KEY.

Without one, the application would use the default in its source code, which anyone can read. This
applies to services with domains or with a generated database login. One that already serves without
the secret keeps doing so, because a new value could make its stored data unreadable.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator

from stead.fleet.implied.settings import Implied, Inputs


def imply_own_secrets(inputs: Inputs, database_clients: Collection[str]) -> Iterator[Implied]:
    for name, needs in inputs.needs.items():
        is_application = name in database_clients or inputs.fleet.services[name].site.domains
        if not is_application or not inputs.can_read_secrets(name):
            continue
        for key in needs.own_secrets:
            if _should_generate(inputs, name, key):
                suffix = re.sub(r"\W", "_", key.removeprefix("env.")).lower()
                yield inputs.generate(f"{name}_{suffix}", [inputs.build_key(name, key)])


def _should_generate(inputs: Inputs, name: str, key: str) -> bool:
    path = tuple(key.split("."))
    if inputs.is_chosen(name, path):
        return False
    declaration = inputs.state.fleet.declaration
    was_declared = f"{inputs.get_group(name)}:{key}" in declaration.secret_names
    is_stored = isinstance(inputs.read_stored(name, path), dict)  # This is a secret's reference.
    earlier = declaration.needs.get(name)
    is_new_need = earlier is not None and key not in earlier.own_secrets
    return was_declared or is_stored or is_new_need or not inputs.is_serving(name)
