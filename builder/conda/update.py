"""Bring a plan's locked environments in line with its dependencies."""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from pathlib import Path
from typing import Final

from builder.conda.core.environment import Environment, Request, list_changes, list_requests
from builder.conda.inspection import refuse_new_overlaps
from builder.conda.lock import read_lock, write_lock
from builder.conda.substitution import apply_substitutions, list_locked_substitutions
from builder.plan.image_table import select_conda_deps
from builder.plan.model import Plan
from builder.source.scheme import FetchContext
from hart.target import Target
from steadlib.files import translate_os_errors

# What a build tool installs or compiles with one of these works only with the same version.
INTERPRETERS: Final = frozenset({"erlang", "nodejs", "openjdk", "perl", "php", "python", "ruby"})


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
        # Build tools should use the same interpreter and libraries as the package will.
        runtime = [entry for entry in environments if entry.target == request.target]
        if unchanged and not upgrade and all(entry in locked for entry in runtime):
            environments.append(unchanged)
            continue
        from builder.conda.solve import solve  # py-rattler is slow to import.

        sources = runtime if upgrade else [*same_list, *runtime]
        preferred = {package.name: package for entry in sources for package in entry.packages}
        interpreters = [
            package
            for entry in runtime
            for package in entry.requested_packages
            if package.name in INTERPRETERS
        ]
        environment = solve(request, context, preferred.values(), interpreters)
        if same_list:
            for change in list_changes(unchanged or same_list[0], environment):
                context.report(f"  {change}")
        for entry in runtime:
            for name in list_shadowed(entry, environment):
                context.report(
                    f"warning: the steps will run {name} {environment.versions[name]}, which "
                    f"build_deps requires, but the package will run {entry.versions[name]}"
                )
        environments.append(environment)
    return environments


def list_shadowed(runtime: Environment, tools: Environment) -> list[str]:
    """Return the runtime dependencies of which the build tools bring another version unasked."""
    return [
        package.name
        for package in runtime.requested_packages
        if tools.versions.get(package.name, package.version) != package.version
        and all(tool.name != package.name for tool in tools.requested_packages)
    ]


def is_same_list(environment: Environment, request: Request) -> bool:
    return (environment.target, environment.role) == (request.target, request.role)


def add_to_lock(
    path: Path,
    added: Sequence[Environment],
    report: Callable[[str], None],
    *,
    keeps_replaced: bool = False,
) -> None:
    """Lock environments, in place of the earlier ones for the same lists of dependencies."""
    kept = [
        entry
        for entry in read_lock(path)  # A build for another target may have changed it.
        if keeps_replaced or not any(is_same_list(entry, new.request) for new in added)
    ]
    write_lock(path, [*kept, *added])
    report(f"wrote {path.name} next to the plan; commit this file")


def upgrade_lock(
    path: Path, plan: Plan | None, context: FetchContext, new_targets: Collection[Target] = ()
) -> bool:
    """Lock the newest packages for each target, and return whether the file has changed.

    If `plan` is None, only a build can determine its dependencies, so the locked requests are used.
    """
    locked = read_lock(path)
    if plan is not None:
        plan = apply_substitutions(plan, list_locked_substitutions(plan, locked))
    targets = sorted(({entry.target for entry in locked} or {context.target}) | {*new_targets})
    requests: list[Request] = []
    for target in targets:
        if plan is not None:
            requests += list_requests(
                select_conda_deps(plan, target),
                plan.conda_build_deps,
                target=target,
                build_target=target,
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
    if environments:
        refuse_new_overlaps(environments, locked, context)
        write_lock(path, environments)
    else:
        with translate_os_errors(path):
            path.unlink()
    return True
