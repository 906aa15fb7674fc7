"""Compute the dependency graph of the plans in a workspace.

A workspace is a directory tree with several plans that are built together. Plans are identified by
ORIGIN/NAME/VERSION, and a family is ORIGIN/NAME without a version. Each dependency is matched to
the newest plan that satisfies it. If no plan does, the dependency is resolved as it would be for a
single build.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Mapping, Sequence
from graphlib import CycleError, TopologicalSorter
from pathlib import Path

from msgspec import Struct

from builder.plan.plan_sh import UNSET_VERSION
from hart.ident import Ident
from hart.version import ident_key
from steadlib.errors import PlanError

# Maps each plan to the plans that it depends on directly.
type DependencyGraph = Mapping[Ident, Collection[Ident]]

COMMENT = re.compile(r"(?:^|\s)#.*")


class WorkspacePlan(Struct, frozen=True, kw_only=True):
    """A plan in a workspace.

    `context` is the directory to pass to `stead pkg build`. `inputs` lists every path that the
    build reads.
    """

    ident: Ident
    file: str  # The plan's path, as shown in messages.
    context: Path
    text: str
    dependencies: tuple[Ident, ...]
    inputs: tuple[Path, ...]


def build_dependency_graph(plans: Iterable[WorkspacePlan]) -> dict[Ident, tuple[Ident, ...]]:
    """Return a mapping from each plan to the plans that it depends on directly.

    Raise PlanError if two plans build the same package or if there is a dependency cycle.
    """
    by_ident: dict[Ident, WorkspacePlan] = {}
    for plan in plans:
        other = by_ident.setdefault(plan.ident, plan)
        if other is not plan:
            raise PlanError(
                f"package {plan.ident}",
                f"has two plans: {other.file} and {plan.file}",
                next="remove one of the plans, or build a different directory",
            )
    families: dict[Ident, list[Ident]] = {}
    for ident in sorted(by_ident, key=ident_key, reverse=True):
        families.setdefault(ident.family, []).append(ident)
    graph = {}
    for plan in by_ident.values():
        providers = (
            find_providing_plan(dependency, families.get(dependency.family, ()))
            for dependency in plan.dependencies
        )
        # Ignore self-dependencies. A compiler, for example, is built with its previous release.
        graph[plan.ident] = tuple(
            dict.fromkeys(ident for ident in providers if ident not in (None, plan.ident))
        )
    reject_cycles(graph, by_ident)
    return graph


def find_providing_plan(dependency: Ident, plans: Sequence[Ident]) -> Ident | None:
    """Return the first plan that satisfies a dependency, or None.

    A dependency that is pinned to a release never refers to a package that has yet to be built.
    """
    if dependency.is_full:
        return None
    return next(
        (ident for ident in plans if ident.satisfies(dependency) or ident.version == UNSET_VERSION),
        None,
    )


def reject_cycles(graph: DependencyGraph, plans: Mapping[Ident, WorkspacePlan]) -> None:
    """Raise PlanError if there are cycles, showing where each dependency in them is declared."""
    all_cycles = find_cycles(graph)
    if not all_cycles:
        return
    lines = []
    for cycle in all_cycles:
        lines.append(" → ".join(str(ident.family) for ident in (*cycle, cycle[0])))
        for ident, needed in zip(cycle, (*cycle[1:], cycle[0]), strict=True):
            plan = plans[ident]
            declared = next(
                dependency for dependency in plan.dependencies if dependency.family == needed.family
            )
            lines.append(f"  {locate_dependency(plan, declared)} depends on {declared}")
    cause = (
        "depend on each other"
        if len(all_cycles) == 1
        else f"depend on each other, in {len(all_cycles)} cycles"
    )
    raise PlanError(
        "plans",
        "\n  ".join([cause, *lines]),
        next="remove one dependency from each cycle, or move the shared code into a separate plan",
        cycles=[[str(ident) for ident in cycle] for cycle in all_cycles],
    )


def find_cycles(graph: DependencyGraph) -> list[tuple[Ident, ...]]:
    """Return disjoint dependency cycles.

    Each cycle is in dependency order and starts with the ident that sorts first.
    """
    all_cycles: list[tuple[Ident, ...]] = []
    remaining = dict(graph)
    while True:
        remaining_graph = {
            ident: [need for need in needs if need in remaining]
            for ident, needs in remaining.items()
        }
        try:
            TopologicalSorter(remaining_graph).prepare()
        except CycleError as error:
            # graphlib reports the cycle with its first plan repeated at the end, and puts each plan
            # before its dependents. Drop the duplicate and reverse the order.
            reported_cycle = error.args[1]
            cycle = list(reversed(reported_cycle[1:]))
            first = cycle.index(min(cycle, key=ident_key))
            all_cycles.append((*cycle[first:], *cycle[:first]))
            for ident in cycle:
                del remaining[ident]
        else:
            return sorted(all_cycles, key=lambda members: ident_key(members[0]))


def locate_dependency(plan: WorkspacePlan, dependency: Ident) -> str:
    """Return FILE:LINE for a dependency's declaration, or just FILE if its name is computed."""
    pattern = re.compile(rf"(?<![\w/-]){re.escape(str(dependency))}(?![\w/-])")
    for number, line in enumerate(plan.text.splitlines(), 1):
        if pattern.search(COMMENT.sub("", line)):
            return f"{plan.file}:{number}"
    return str(plan.file)


def find_dependents(graph: DependencyGraph, start: Collection[Ident]) -> set[Ident]:
    """Return the plans in `start` and all plans that depend on them, directly or indirectly."""
    reverse_graph: dict[Ident, list[Ident]] = {ident: [] for ident in graph}
    for ident, needed in graph.items():
        for need in needed:
            reverse_graph[need].append(ident)
    return find_reachable(reverse_graph, start)


def find_reachable(edges: DependencyGraph, start: Collection[Ident]) -> set[Ident]:
    """Return the plans in `start` and all plans that can be reached from them through `edges`."""
    seen: set[Ident] = set()
    pending = list(start)
    while pending:
        ident = pending.pop()
        if ident not in seen:
            seen.add(ident)
            pending.extend(edges[ident])
    return seen


def find_affected_plans(plans: Iterable[WorkspacePlan], changed: Collection[Path]) -> set[Ident]:
    """Return the plans whose inputs include any of the changed paths.

    A changed directory is a Git submodule, and everything inside it counts as changed.
    """
    return {
        plan.ident
        for plan in plans
        if any(
            file.is_relative_to(path) or path.is_relative_to(file)
            for path in plan.inputs
            for file in changed
        )
    }
