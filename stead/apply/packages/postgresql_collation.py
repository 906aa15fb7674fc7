"""Keep the collation library of a running PostgreSQL when it gets another release.

Another library, or another major version of ICU, may sort text differently, so the server's init
hook refuses the data. Only an upgrade to a later major version of PostgreSQL may change it.

A release's *collation* is the name of ICU's library, such as `libicui18n.so.78`. Without ICU, it is
`libc`, or empty for the classic plan (see plan/postgresql_versions.py).
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from contextlib import suppress
from typing import Final

from msgspec import Struct

from builder.plan.runtime_series import hold_icu
from hart.ident import Ident
from hart.runtime.database_data import UNRECORDED_COLLATION, get_major_version
from hart.runtime.postgresql_variant import POSTGRESQL, parse_plan_name
from stead.apply.ring import Ring
from stead.files.fleet_file import FleetFile
from stead.plan.postgresql_versions import CLASSIC_VERSION
from stead.plan.ring_state import RingState
from steadlib.errors import ConflictError, SteadError, UnavailableError
from supervisor.fleet.planning_messages import ReadCollation

ICU_LIBRARY: Final = re.compile(r"libicui18n\.so\.(\d+)")
CLASSIC_COLLATION: Final = ""
UPGRADE_ADVICE: Final = "name a later major version in plan, which converts the data"


class Server(Struct, frozen=True, kw_only=True):
    """A running PostgreSQL whose plan ships with Stead and keeps its major version."""

    subject: str  # Its place in the file.
    service: str
    release: str
    members: tuple[str, ...]
    has_classic_plan: bool


def find_server(fleet: FleetFile, state: RingState, name: str) -> Server | None:
    plan = fleet.plans[name]
    variant = parse_plan_name(plan.text) if plan.is_shipped else None
    if variant is None:
        return None
    group = state.get_declared_group(name) or fleet.services[name].spec.service_group
    facts = state.get_group(group)
    release = facts.good_release or facts.release
    if release is None:
        return None
    ident, major = Ident.parse(release), str(variant.version or CLASSIC_VERSION)
    if ident.name != POSTGRESQL or get_major_version(ident) != major:
        return None
    return Server(
        subject=f"{fleet.source} [service.{name}]",
        service=name,
        release=release,
        members=tuple(facts.members),
        has_classic_plan=not plan.is_included,
    )


def fetch_collation(ring: Ring, members: Iterable[str], request: ReadCollation) -> str | None:
    """Return a release's collation, or None if no host can read it.

    The server's own hosts can do so even if the depot is lost, or has another architecture.
    """
    with suppress(SteadError):
        return ring.send(request, shown=False)
    for member in members:
        with suppress(SteadError):
            return ring.send_to(member, request)
    return None


def list_holds(server: Server, collation: str | None) -> Iterator[str]:
    """Yield the dependency with which a build keeps a collation, or refuse if no build can."""
    if collation is None:
        raise UnavailableError(
            server.subject,
            f"cannot be built again, because no host can name the ICU version of {server.release}",
            next="run stead sup upgrade on each host, and check the depot with stead fleet status",
        )
    if collation == UNRECORDED_COLLATION:
        family = Ident.parse(server.release).family
        raise ConflictError(
            server.subject,
            f"runs {server.release}, which is not from conda-forge; a new build would have another "
            "collation library, which can corrupt indexes",
            next=f'write ident = "{family}" instead of plan; or {UPGRADE_ADVICE}',
        )
    if server.has_classic_plan and collation != CLASSIC_COLLATION:
        raise ConflictError(
            server.subject,
            f"names a plan that cannot open the data of {server.release}",
            next=f'set plan = "{POSTGRESQL}@{CLASSIC_VERSION}"',
        )
    if not server.has_classic_plan and collation == CLASSIC_COLLATION:
        raise ConflictError(
            server.subject,
            f"names a plan that cannot open the data of {server.release}",
            next=f'set plan = "{POSTGRESQL}"; or {UPGRADE_ADVICE}',
        )
    if match := ICU_LIBRARY.fullmatch(collation):
        yield hold_icu(match[1])


def build_change_error(server: Server, release: str, *, is_built: bool) -> ConflictError:
    """Return the error for a release with another collation. `is_built` says that it is new."""
    advice = f"stead apply fleet.toml --rebuild {server.service}, without --from"
    if is_built:
        advice = f"upgrade Stead on the build machine; or {UPGRADE_ADVICE}"
    return ConflictError(
        server.subject,
        f"cannot change from {server.release} to {release}, which has another collation library "
        "and can corrupt indexes",
        next=advice,
    )
