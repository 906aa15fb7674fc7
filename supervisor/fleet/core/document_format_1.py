"""Read format 1 of the fleet's document, which Stead 0.4.0 has stored.

In that format, each host changed its own spec. A host on which a new spec failed published a
*rejection*, and all hosts returned to the change's *fallback*. The document stays in format 1 until
the file changes.

A group's *scope* is the set of configuration keys that the file owns. Format 1 leaves it unknown,
because it does not say whether a group had a `[config]` table, or only secrets.
"""

from __future__ import annotations

from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from supervisor.fleet.core.declaration import ConfigScope, Declaration
from supervisor.fleet.core.status_types import FleetRevision
from supervisor.ring.lock.core.proofs import Approval

REJECTIONS_FACT: Final = "fleet-rejections"
REJECTIONS_KEY: Final = "ring/fleet/rejections"  # A copy of that fact, except in a locked ring.
FIRST_FIELDS: Final = (
    *("hosts", "roles", "former_hosts", "electors"),
    *("depot_url", "depot_authority", "origin_keys", "users", "secret_names"),
)


class SpecChange(Struct, frozen=True, omit_defaults=True):
    """The last change to a service's spec."""

    id: str
    fallback: str = ""  # The last good spec before the change.
    rejection: str = ""  # Why the change was undone, if that was known at a later publication.


class FirstContent(Struct, frozen=True, kw_only=True, omit_defaults=True):
    declaration: Declaration = Declaration()
    ancestry: tuple[bytes, ...] = ()
    changes: dict[str, SpecChange] = {}
    changed_services: tuple[str, ...] = ()
    earlier: tuple[FleetRevision, ...] = ()
    permits: tuple[Approval, ...] = ()


def with_unknown_scopes(declaration: Declaration) -> Declaration:
    """Return a declaration of 0.4.0 with a scope for each group that it has configured."""
    secret_keys: dict[str, list[str]] = {}
    for text in declaration.secret_names:
        group, _, key = text.partition(":")
        secret_keys.setdefault(group, []).append(key)
    scopes = {
        group: ConfigScope(has_table=None, secret_keys=tuple(sorted(secret_keys.get(group, ()))))
        for group in declaration.config_versions
    }
    return replace(declaration, config_scopes=scopes)


def has_same_first_fields(first: Declaration, second: Declaration) -> bool:
    """Return whether two declarations agree in everything that format 1 can store."""

    def list_services(declaration: Declaration) -> dict[str, object]:
        return {name: (item.parse(), item.roles) for name, item in declaration.services.items()}

    return list_services(first) == list_services(second) and all(
        getattr(first, name) == getattr(second, name) for name in FIRST_FIELDS
    )
