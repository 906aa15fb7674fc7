"""Decide which builds and deployer keys a fleet's declaration records.

A *build* ties the hash of a plan's sources to the release that was built from them. Any clone that
finds its hash in the declaration takes that release. A *deployer key* is the signing key of a user
or a CI job that has built something. The hosts trust it for as long as a recorded build needs it.

The declaration keeps the builds that run, and the last earlier ones, to which a revert can return.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from hart.ident import Ident
from hart.keys.format import parse_key
from steadlib.errors import ConflictError, NotFoundError
from steadlib.listing import summarize_names
from steadlib.spelling import did_you_mean
from supervisor.fleet.core.declaration import Build, Declaration
from supervisor.fleet.core.owners import FLEET_FILE
from supervisor.fleet.core.service_backup_record import ServiceRecord
from supervisor.fleet.core.status_types import GroupStatus
from supervisor.fleet.messages import FleetState

# These limits keep the records below a quarter of the declaration's size limit.
EARLIER_PER_PACKAGE_MAX: Final = 20
EARLIER_MAX: Final = 100
# Each host of a project has all recorded releases installed, so that it can roll back alone.
EARLIER_PER_PROJECT_MAX: Final = 4


class DeployerKey(Struct, frozen=True):
    text: str
    owner: str


class Records(Struct, frozen=True, kw_only=True):
    """The builds of a declaration, and the keys that they need besides those of the file."""

    builds: tuple[Build, ...] = ()
    keys: Mapping[str, DeployerKey] = {}  # By name.


NO_RECORDS: Final = Records()


def get_key_name(text: str) -> str:
    return str(parse_key(text).key)


def read_records(declaration: Declaration, file_keys: Iterable[str]) -> Records:
    """Return the recorded builds, except those with a key that the file has stopped trusting."""
    texts = {get_key_name(text): text for text in declaration.origin_keys}
    keys = {
        name: DeployerKey(texts[name], owner)
        for name, owner in declaration.deployers.items()
        if name in texts
    }
    trusted = {*keys, *map(get_key_name, file_keys)}
    builds = tuple(build for build in declaration.builds if trusted.issuperset(build.keys))
    return Records(builds=builds, keys=keys)


def list_deployer_keys(declaration: Declaration, person: str) -> list[str]:
    """Return the keys of a user, or the key with that name. Raise an error if one must stay."""
    owners = declaration.deployers
    keys = sorted(key for key, owner in owners.items() if person in (key, owner))
    if not keys:
        cause = f"has signed no recorded build{did_you_mean(person, owners.values())}"
        advice = "stead deployer list; if it has no person, delete the key from origin_keys"
        raise NotFoundError(person, cause, next=advice)
    if declaration.owner != FLEET_FILE:
        return keys  # A project's hosts have its releases installed.
    signed = {build.release for build in declaration.builds if set(build.keys) & set(keys)}
    releases = declaration.list_built_releases()
    if services := [name for name, release in releases.items() if release in signed]:
        raise ConflictError(
            person,
            f"has signed the running release of {summarize_names(services)}, which new hosts need",
            next=f"as another user, run stead apply --rebuild {' --rebuild '.join(services)}",
        )
    return keys


def without_keys(records: Records, names: Collection[str]) -> Records:
    """Return the records without these keys, and without the builds that need one."""
    return Records(
        builds=tuple(build for build in records.builds if set(build.keys).isdisjoint(names)),
        keys={name: key for name, key in records.keys.items() if name not in names},
    )


def declare_without_keys(declaration: Declaration, names: Collection[str]) -> Declaration:
    """Return a project's declaration without these keys.

    A build that needs one stays without any key. It can then run where it is installed, but cannot
    be installed on another host.
    """
    return replace(
        declaration,
        origin_keys=tuple(key for key in declaration.origin_keys if get_key_name(key) not in names),
        deployers={key: owner for key, owner in declaration.deployers.items() if key not in names},
        builds=tuple(
            build if set(build.keys).isdisjoint(names) else replace(build, keys=())
            for build in declaration.builds
        ),
    )


def add_saved_records(
    records: Records, saved: Iterable[ServiceRecord], file_keys: Iterable[str]
) -> Records:
    """Add the builds that backups have recorded. The plan shows the keys that these bring along."""
    builds, keys = list(records.builds), dict(records.keys)
    file_names = set(map(get_key_name, file_keys))
    for record in saved:
        for text, owner in record.deployer_keys.items():
            keys.setdefault(get_key_name(text), DeployerKey(text, owner))
        builds += (build for build in record.builds if {*keys, *file_names}.issuperset(build.keys))
    return Records(builds=tuple(dict.fromkeys(builds)), keys=keys)


def list_accepted_releases(state: FleetState, groups: Iterable[GroupStatus]) -> set[str]:
    """Return the built releases that a fleet runs now, without drift or an unfinished change."""
    unsettled = {row.group for row in groups if not row.matches}
    unsettled.update(*(change.groups for change in state.open_changes))
    declared, doubtful = state.declaration.list_built_releases(), set()
    for name, release in declared.items():
        if str(state.declaration.services[name].parse().service_group) in unsettled:
            doubtful.add(release)
    return set(declared.values()) - doubtful


def update_records(
    current: Sequence[Build],
    earlier: Records,
    new_keys: Mapping[str, DeployerKey],
    file_keys: Iterable[str],
    earlier_max: int = EARLIER_PER_PACKAGE_MAX,
) -> Records:
    """Return the records of a revision that runs the `current` builds."""
    current = list(dict.fromkeys(current))
    counts, kept = Counter[Ident](), list[Build]()
    for build in earlier.builds:
        family = Ident.parse(build.release).family
        if build not in current and counts[family] < earlier_max:
            counts[family] += 1
            kept.append(build)
    builds = (*current, *kept[:EARLIER_MAX])
    needed = {name for build in builds for name in build.keys} - set(map(get_key_name, file_keys))
    known = {**new_keys, **earlier.keys}
    return Records(builds=builds, keys={name: known[name] for name in sorted(needed)})
