"""Choose the major version of a fleet's PostgreSQL servers, and plan an upgrade. This is pure.

- A plan that names no version keeps the one that its server has. A new server gets the latest
  version that its clients ask for, or else the default.
- Only a later version in the plan's name upgrades a server. Its hosts then convert the data, by the
  rules in supervisor/fleet/core/data_start_rules.py.
- The *classic* plan, plans/postgresql, has version 15 and its own backup job. It stays in use for
  the servers that have that version, or that configure that job.
- A project's server also gets the extensions that its application asks for, and keeps those that it
  has. From version 17 on, it can be downgraded, and is converted back if its change fails.

A *plan* is a build recipe, and its name gives the *variant*: `postgresql@17+vector` has version 17
and the extension pgvector. `fleet.saved` has the newest backup of a service that the ring has lost.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Final

from msgspec.structs import replace

from hart.config.layers import get_path
from hart.ident import Ident
from hart.runtime.database_data import get_major_version
from hart.runtime.postgresql_variant import (
    DEFAULT_VERSION,
    OLDEST_VERSION,
    POSTGRESQL,
    Variant,
    parse_plan_name,
    require_supported,
)
from stead.files.completed_fleet import FleetWithBackups
from stead.files.fleet_file import FleetFile
from stead.plan.lines import PlanLine
from stead.plan.ring_state import RingState
from steadlib.errors import ConflictError
from supervisor.fleet.core.declaration import Declaration, DeclaredData
from supervisor.fleet.core.group_comparison import Standing
from supervisor.fleet.core.owners import FLEET_FILE

UPGRADE_ACTION: Final = "upgrade"
CLASSIC_VERSION: Final = 15
# The pg_restore of older versions cannot load the dumps of their successors.
OLDEST_DOWNGRADE_TARGET: Final = 17


def _read_variant(fleet: FleetFile, name: str) -> Variant | None:
    plan = fleet.plans.get(name)
    return parse_plan_name(plan.text) if plan is not None and plan.is_shipped else None


def _read_version(release: str | None) -> int:
    ident = Ident.parse(release) if release else None
    major = get_major_version(ident) if ident is not None and ident.name == POSTGRESQL else ""
    return int(major) if major.isdecimal() else 0


def find_running_version(fleet: FleetFile, state: RingState, name: str) -> int:
    """Return the version that a service runs, or else should run, or 0 if it is new."""
    group = state.get_declared_group(name) or fleet.services[name].spec.service_group
    declared = state.fleet.declaration.services.get(name)
    declared_ident = str(declared.parse().ident) if declared is not None else None
    return _read_version(state.get_group(group).release) or _read_version(declared_ident)


def _choose_version(fleet: FleetWithBackups, state: RingState, name: str, asked: int) -> int:
    service = fleet.services[name]
    config = fleet.desired.config.get(service.spec.service_group, {})
    if running := find_running_version(fleet, state, name):
        return running
    if name in fleet.saved and (saved := _read_version(fleet.saved[name].group.release)):
        return saved
    if get_path(config, ["backup", "repository"]):
        return CLASSIC_VERSION
    # The data of a renamed or removed server may still be there.
    built = (_read_version(build.release) for build in state.fleet.declaration.builds)
    default = asked if OLDEST_VERSION <= asked <= DEFAULT_VERSION else DEFAULT_VERSION
    return next(filter(None, built), default)


def list_new_clients(fleet: FleetFile, state: RingState) -> list[str]:
    """Return the services with a plan that bind a PostgreSQL whose version is yet to be chosen."""
    groups = {
        str(service.spec.service_group)
        for name, service in fleet.services.items()
        if _read_variant(fleet, name) is not None and not find_running_version(fleet, state, name)
    }
    return [
        name
        for name in fleet.plans
        if any(bind.group in groups for bind in fleet.services[name].spec.binds)
    ]


def choose_plans(
    fleet: FleetWithBackups, state: RingState, asked_variants: Mapping[str, Variant] | None = None
) -> FleetWithBackups:
    """Return the file with a version in the name of each PostgreSQL plan but the classic one.

    `asked_variants` has the variant that each client declares.
    """
    plans = dict(fleet.plans)
    for name, plan in fleet.plans.items():
        variant = _read_variant(fleet, name)
        if variant is None:
            continue
        group = str(fleet.services[name].spec.service_group)
        asked = [
            asked_variant
            for client, asked_variant in (asked_variants or {}).items()
            if any(bind.group == group for bind in fleet.services[client].spec.binds)
        ]
        if fleet.owner != FLEET_FILE:
            variant = _add_extensions(variant, state, name, asked)
        latest = max((item.version for item in asked), default=0)
        version = variant.version or _choose_version(fleet, state, name, latest)
        chosen = replace(variant, version=version)
        if chosen != Variant(CLASSIC_VERSION) or fleet.owner != FLEET_FILE:
            plans[name] = replace(plan, text=chosen.plan_name)
    return replace(fleet, plans=plans)


def _add_extensions(
    variant: Variant, state: RingState, name: str, asked: Sequence[Variant]
) -> Variant:
    """Add the extensions that clients ask for, and those that the server's data may use."""
    needs = state.fleet.declaration.needs.get(name)
    extensions = variant.extensions.union(needs.extensions if needs is not None else ())
    for item in asked:
        added = require_supported(replace(item, version=0), "[postgresql] in default.toml")
        extensions |= added.extensions
    return replace(variant, extensions=extensions)


def _may_downgrade(fleet: FleetFile, version: int) -> bool:
    return fleet.owner != FLEET_FILE and version >= OLDEST_DOWNGRADE_TARGET


def find_upgrade(fleet: FleetFile, state: RingState, name: str) -> int:
    """Return the version to which a service's hosts may convert its data, or 0."""
    if (variant := _read_variant(fleet, name)) is None:
        return 0
    earlier = state.fleet.declaration.data.get(name, DeclaredData()).upgrade_to
    running = find_running_version(fleet, state, name)
    is_later = 0 < running < variant.version
    is_downgrade = variant.version < running and _may_downgrade(fleet, variant.version)
    return variant.version if is_later or is_downgrade or earlier == variant.version else 0


def find_former_version(fleet: FleetFile, state: RingState, name: str) -> int:
    """Return the version to which a service's data is converted back after a failure, or 0."""
    if not (target := find_upgrade(fleet, state, name)):
        return 0
    running = find_running_version(fleet, state, name)
    if running == target:
        return state.fleet.declaration.data.get(name, DeclaredData()).revert_to
    return running if _may_downgrade(fleet, min(running, target)) else 0


def plan_upgrades(
    fleet: FleetFile, new: Declaration, state: RingState, *, retry: bool = False
) -> Iterator[PlanLine]:
    """Yield the upgrades, or raise ConflictError if a server cannot get its version."""
    for name, service in sorted(fleet.services.items()):
        variant, running = _read_variant(fleet, name), find_running_version(fleet, state, name)
        if variant is None or not variant.version or running in (0, variant.version):
            continue
        subject, facts = (
            f"{fleet.source} [service.{name}]",
            state.get_group(service.spec.service_group),
        )
        if variant.version < running and not _may_downgrade(fleet, variant.version):
            advice = f'set plan = "{replace(variant, version=running).plan_name}"'
            if fleet.owner != FLEET_FILE:
                subject, advice = fleet.source, f"set postgresql-version = {running}"
            cause = (
                f"asks for PostgreSQL {variant.version}, which cannot open the data of {running}"
            )
            raise ConflictError(subject, cause, next=advice)
        is_repeated = retry and facts.standing is Standing.UNDONE
        if new.data.get(name) == state.fleet.declaration.data.get(name) and not is_repeated:
            continue  # The ring already has this upgrade.
        if not facts.members or set(facts.members) != set(facts.serving):
            cause = f"cannot be upgraded to PostgreSQL {variant.version} unless all members serve"
            raise ConflictError(subject, cause, next="stead fleet status")
        reason = (
            f"its data is converted from PostgreSQL {running} to {variant.version}; it is "
            "unavailable meanwhile"
        )
        if not new.data[name].revert_to:
            reason += ", and cannot return afterwards"
        yield PlanLine(
            UPGRADE_ACTION, name, reason, state.name_members(facts.members), is_removal=True
        )
