"""Decide by mark and sweep which packages `stead pkg uninstall` and the cleanup remove.

Only the requested packages and their dependencies are candidates for removal. A candidate is kept
if it is pinned (in use by the supervisor) or excluded, if it contains files added after
installation, or if a remaining package depends on it. When a requested package must be kept, the
error names its dependents. Packages are removed before their dependencies.

Pins are found by pins.py, and tree.py performs the removal.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass
from types import MappingProxyType

from hart.ident import Ident
from hart.version import ident_key

# Maps each installed package to its direct and indirect dependencies.
Needs = Mapping[Ident, Collection[Ident]]


@dataclass(frozen=True, slots=True)
class Kept:
    """A package that is kept although its removal was requested or it is unused.

    `why` is the reason, phrased to follow the package's name. `needed_by` is empty if the package
    is pinned or excluded. `files` lists the files that were added after installation.
    """

    ident: Ident
    why: str
    needed_by: tuple[Ident, ...] = ()
    files: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class RemovalPlan:
    """The packages to remove, dependents first, and the packages to keep with the reasons."""

    remove: tuple[Ident, ...]
    kept: tuple[Kept, ...]


def plan(
    needs: Needs,
    targets: Iterable[Ident],
    *,
    pinned: Collection[Ident] = (),
    exclude: Collection[Ident] = (),
    no_deps: bool = False,
    added: Mapping[Ident, tuple[str, ...]] = MappingProxyType({}),
    restorable: Collection[Ident] = (),
) -> RemovalPlan:
    """Plan the removal of `targets`.

    `pinned` and `exclude` may contain partial idents, which can match several packages. `added`
    maps packages to the files that were added to them after installation. `restorable` lists the
    releases that are kept for restores.
    """
    target_set = set(targets)
    candidates = target_set if no_deps else target_set | reach(target_set, needs)
    # If several reasons apply to a package, the last one below is reported.
    keep_reasons = {
        ident: "is kept for stead rollout restore; specify its full ident to remove it"
        for ident in restorable
        if ident in needs
    }
    for ident in added:
        keep_reasons[ident] = "contains files that were added after installation"
    for ident in needs:
        if reason := holder(ident, pinned, exclude):
            keep_reasons[ident] = reason
    # Keep the packages that have a reason or are not candidates, and all their dependencies.
    roots = keep_reasons.keys() | (needs.keys() - candidates)
    must_keep = reach(roots, needs)
    kept = [
        Kept(
            ident,
            keep_reasons.get(ident, "is required by another package"),
            needed_by=() if ident in keep_reasons else dependants(ident, needs, must_keep),
            files=added.get(ident, ()),
        )
        for ident in sorted((target_set & must_keep) | added.keys(), key=ident_key)
    ]
    # A package has more transitive dependencies than any of its dependencies, so it sorts first.
    remove = sorted(
        candidates - must_keep, key=lambda ident: (-len(reach({ident}, needs)), ident_key(ident))
    )
    return RemovalPlan(tuple(remove), tuple(kept))


def requested(installed: Sequence[Ident], wanted: Ident, keep_latest: int | None) -> list[Ident]:
    """Return the newest release matching `wanted`, or all but the newest `keep_latest`.

    `installed` must be sorted oldest first.
    """
    matching = [ident for ident in installed if ident.satisfies(wanted)]
    return matching[-1:] if keep_latest is None else outdated(matching, keep_latest)


def choose_cleanup_candidates(
    installed: Collection[Ident],
    *,
    owned: Iterable[Ident],
    services: Iterable[Ident],
    standalone: Iterable[Ident],
    keep_latest: int,
    includes_unowned: bool,
) -> set[Ident]:
    """Return the releases that the supervisor removes unless they are in use.

    These are the `owned` releases and, with `includes_unowned`, all that match a loaded service.
    Each service keeps its newest `keep_latest` releases. A `standalone` package is more than a
    dependency and keeps its newest release, so that it can be loaded again without a depot.
    """
    candidates = set(owned)
    kept = set({ident.family: ident for ident in sorted(standalone, key=ident_key)}.values())
    for service in services:
        # A service that is pinned to one release or version may go back to another.
        family = {ident for ident in installed if ident.family == service.family}
        matching = {ident for ident in family if ident.satisfies(service)}
        for releases in (family, matching):
            kept |= releases.difference(outdated(releases, keep_latest))
        if includes_unowned:
            candidates |= matching
    return candidates - kept


def last_of_their_name(installed: Iterable[Ident], remove: Collection[Ident]) -> set[Ident]:
    """Return the newest release of each package that will have no releases left."""
    removed = set(remove)
    remaining_families = {ident.family for ident in installed if ident not in removed}
    newest = {ident.family: ident for ident in sorted(removed, key=ident_key)}
    return {ident for family, ident in newest.items() if family not in remaining_families}


def reach(start: Iterable[Ident], needs: Needs) -> set[Ident]:
    """Return the given packages and their transitive dependencies, if they are installed."""
    seen: set[Ident] = set()
    stack = [ident for ident in start if ident in needs]
    while stack:
        ident = stack.pop()
        if ident not in seen:
            seen.add(ident)
            stack.extend(need for need in needs[ident] if need in needs)
    return seen


def dependants(ident: Ident, needs: Needs, among: Collection[Ident]) -> tuple[Ident, ...]:
    """Return the packages in `among` that depend on `ident`."""
    return tuple(
        sorted(
            (other for other in among if other != ident and ident in needs[other]), key=ident_key
        )
    )


def holder(ident: Ident, pinned: Collection[Ident], exclude: Collection[Ident]) -> str:
    """Return the reason why a package must be kept, or an empty string."""
    if any(ident.satisfies(pin) for pin in pinned):
        return "is used by the supervisor or pinned"
    return "is excluded" if any(ident.satisfies(wanted) for wanted in exclude) else ""


def outdated(idents: Iterable[Ident], keep_latest: int) -> list[Ident]:
    """Return all releases except the newest `keep_latest`."""
    ordered = sorted(idents, key=ident_key)
    return ordered[: max(0, len(ordered) - keep_latest)]
