"""Bring a plan's locked environments in line with its dependencies."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from pathlib import Path

from builder.conda.core.environment import Environment, Request, list_changes, list_requests
from builder.conda.lock import read_lock, write_lock
from builder.plan.model import Plan
from builder.source.scheme import FetchContext
from hart.target import Target


def choose_environments(
    requests: Sequence[Request],
    locked: Sequence[Environment],
    context: FetchContext,
    *,
    upgrade: bool = False,
) -> list[Environment]:
    """Return the environment of each request, and report the versions that change.

    Without `upgrade`, a locked request is not solved again, and a changed request keeps as many of
    its locked packages as possible.
    """
    environments: list[Environment] = []
    for request in requests:
        same_list = [entry for entry in locked if is_same_list(entry, request)]
        unchanged = next((entry for entry in same_list if entry.request == request), None)
        if unchanged and not upgrade:
            environments.append(unchanged)
            continue
        from builder.conda.solve import solve  # py-rattler is slow to import.

        # Build tools should use the same interpreter and libraries as the package will.
        runtime = [entry for entry in environments if entry.target == request.target]
        sources = runtime if upgrade else [*same_list, *runtime]
        preferred = {package.name: package for entry in sources for package in entry.packages}
        environment = solve(request, context, preferred.values())
        if same_list:
            for change in list_changes(unchanged or same_list[0], environment):
                context.report(f"  {change}")
        environments.append(environment)
    return environments


def is_same_list(environment: Environment, request: Request) -> bool:
    return (environment.target, environment.role) == (request.target, request.role)


def upgrade_lock(
    path: Path, plan: Plan | None, context: FetchContext, new_targets: Collection[Target] = ()
) -> bool:
    """Lock the newest packages for each target, and return whether the file has changed.

    If `plan` is None, only a build can determine its dependencies, so the locked requests are used.
    """
    locked = read_lock(path)
    targets = sorted(({entry.target for entry in locked} or {context.target}) | {*new_targets})
    requests: list[Request] = []
    for target in targets:
        if plan is not None:
            requests += list_requests(
                plan.conda_deps, plan.conda_build_deps, target=target, build_target=target
            )
        else:
            entries = [entry for entry in locked if entry.target == target] or locked
            entries.sort(key=lambda entry: entry.role != "deps")
            requests += [Request(target, entry.role, entry.requires) for entry in entries]
    # A target that is only cross-compiled needs no build tools of its own.
    build_targets = {context.target} | {
        entry.target for entry in locked if entry.role == "build_deps"
    }
    requests = [
        request
        for request in dict.fromkeys(requests)
        if request.role == "deps" or request.target in build_targets
    ]
    environments = choose_environments(requests, locked, context, upgrade=True)
    if set(environments) == set(locked):
        return False
    write_lock(path, environments)
    return True
