"""What a declaration records about one service beyond its file. The service's backups keep this.

With it, a fleet that is rebuilt on new hosts runs the same release, and uses the same logins.

The *declaration* is the fleet file as the ring stores it. A *build* ties a release to the hash of
its sources, and a *deployer key* is the public key of the user or CI job that has signed it. The
*choices* are the database names, secret names and port that `stead apply` has picked.
"""

from __future__ import annotations

from msgspec import Struct

from hart.keys.format import parse_key
from supervisor.fleet.core.declaration import (
    Build,
    Declaration,
    DeclaredData,
    FormerName,
    ServiceChoices,
)
from supervisor.fleet.core.owners import FLEET_FILE


class ServiceRecord(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A service's record. `deployer_keys` has the owner of each key that its builds need."""

    builds: tuple[Build, ...] = ()
    deployer_keys: dict[str, str] = {}  # By the text of the key.
    choices: ServiceChoices = ServiceChoices()
    former_names: tuple[FormerName, ...] = ()
    named_at: float = 0.0
    fleet_services: tuple[str, ...] = ()  # All services of the fleet, or none if that is unknown.
    is_isolated: bool = True  # Only a project records this, because its file need not say it.


def collect_record(declaration: Declaration, service: str, release: str) -> ServiceRecord:
    """Return the record of a service that runs `release`."""
    builds = tuple(build for build in declaration.builds if build.release == release)
    key_names = {name for build in builds for name in build.keys}.intersection(
        declaration.deployers
    )
    texts = (
        {str(parse_key(text).key): text for text in declaration.origin_keys} if key_names else {}
    )
    return ServiceRecord(
        builds=builds,
        deployer_keys={
            texts[name]: declaration.deployers[name] for name in sorted(key_names) if name in texts
        },
        choices=declaration.choices.get(service, ServiceChoices()),
        former_names=tuple(declaration.data.get(service, DeclaredData()).list_former_names()),
        named_at=declaration.data.get(service, DeclaredData()).named_at,
        fleet_services=tuple(sorted(declaration.services)),
        is_isolated=declaration.owner == FLEET_FILE or declaration.protection.isolate,
    )
