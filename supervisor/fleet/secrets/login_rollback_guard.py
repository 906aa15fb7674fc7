"""Keep one group from returning to a login that the other groups of a secret no longer share.

Only a change of the fleet moves a server and its clients to another password together.

For example, `db` and `web` share a password, which has been rotated. Reverting only the
configuration of `web` would give it the old password, which `db` refuses. The same goes for an
*interim* login, the temporary PostgreSQL account that a client uses during a rotation.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any

from hart.config.secret_reference import references
from hart.runtime.postgresql_variant import POSTGRESQL
from hart.runtime.server_login import name_interim_login
from supervisor.fleet.core.declaration import Declaration


def iter_diverging_secrets(
    declaration: Declaration, group: str, present: Mapping[str, Any], earlier: Mapping[str, Any]
) -> Iterator[str]:
    """Yield the shared secrets for which `earlier` has another value or login than `present`."""
    present_references = references(present)
    for path, reference in references(earlier).items():
        key = ".".join(map(str, path))
        name = declaration.secret_names.get(f"{group}:{key}")
        if name is None or path not in present_references or not _is_shared(declaration, name):
            continue
        is_interim = key == f"{POSTGRESQL}.password" and _has_interim_login(present, earlier)
        if is_interim or reference != present_references[path]:
            yield name


def _is_shared(declaration: Declaration, name: str) -> bool:
    locations = (key for key, other in declaration.secret_names.items() if other == name)
    return len({location.partition(":")[0] for location in locations}) > 1


def _has_interim_login(present: Mapping[str, Any], earlier: Mapping[str, Any]) -> bool:
    account = str(earlier[POSTGRESQL].get("account", ""))
    is_unchanged = account == present[POSTGRESQL].get("account")
    return account.endswith(name_interim_login("")) and not is_unchanged
