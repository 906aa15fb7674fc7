"""Resolve a plan's dependencies, including those from conda-forge, and keep its lock current."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace
from pathlib import Path
from typing import cast

from builder.conda.core.environment import Environment, adapt_to_cross_build, list_requests
from builder.conda.core.habitat_names import CORE_ORIGIN, READY_MADE_PLANS, suggest_dependencies
from builder.conda.inspection import list_warnings, refuse_new_overlaps
from builder.conda.lock import read_lock
from builder.conda.shadowing import describe_shadowing, list_plan_environments
from builder.conda.substitution import (
    Substitutions,
    add_original_names,
    apply_substitutions,
    choose_substitutions,
    describe_other_series,
    list_file_changes,
)
from builder.conda.update import add_to_lock, choose_environments
from builder.execution.deps import ResolvedDependencies, resolve
from builder.execution.host_tools.host_packages import HostPackage
from builder.execution.options import Options
from builder.execution.reporter import Reporter
from builder.plan.accepted_version import describe_fallback
from builder.plan.conda_dependency import CONDA_PREFIX
from builder.plan.image_table import select_conda_deps
from builder.plan.model import Plan
from builder.source.scheme import FetchContext
from builder.steps.conda_package import provide_environment
from hart.ident import Ident
from hart.installed.tree import InstalledPackage
from hart.target import Target, host_target
from steadlib.errors import NotFoundError


def resolve_with_conda(
    plan: Plan,
    known: Iterable[HostPackage],
    lock_path: Path | None,
    options: Options,
    reporter: Reporter,
    *,
    is_running: bool,
) -> ResolvedDependencies:
    """Resolve all dependencies. See `resolve_deps` in builder/build.py for the parameters."""
    locked = read_lock(lock_path) if lock_path else []
    substitutions = choose_substitutions(plan, options, reporter, locked)
    plan = apply_substitutions(plan, substitutions)
    try:
        resolved = resolve(
            plan.build_deps, plan.deps, options, options.target, reporter.note_once, known=known
        )
    except NotFoundError as error:
        _add_suggestions(error)
        raise
    if plan.conda_deps or plan.conda_build_deps:
        resolved = add_conda_dependencies(
            resolved, plan, substitutions, lock_path, options, reporter, is_running=is_running
        )
    environments = list_plan_environments(f"{plan.origin}/{plan.name}", resolved)
    for warning in describe_shadowing(environments):
        reporter.advise(warning)
    if environments or any(package.metadata.has_relocations for package in resolved.build_closure):
        from builder.conda.activate import activate_environments

        resolved = activate_environments(resolved)
    return add_original_names(resolved, substitutions, reporter.note_once)


def _add_suggestions(error: NotFoundError) -> None:
    unpublished = [*map(Ident.parse, cast("list[str]", error.data.get("unpublished", [])))]
    advice = []
    # A name may end with its series, as in core/haproxy19.
    servers = {
        ident.name.rstrip("0123456789") for ident in unpublished if ident.origin == CORE_ORIGIN
    }
    if plans := [f"plans/{name}" for name in READY_MADE_PLANS if name in servers]:
        error.data["plans"] = plans
        advice.append(f"use the ready-made {' and '.join(plans)} in Stead's repository")
    if suggestions := [name for ident in unpublished for name in suggest_dependencies(ident)]:
        error.data["suggestions"] = suggestions
        advice.append(f"check whether {' or '.join(suggestions)} is the software that you need")
    if names := [ident.name for ident in unpublished if ident.origin == CORE_ORIGIN]:
        error.cause += "; Stead knows no replacement in conda-forge"
        advice.append(f"build {' and '.join(names)} from habitat-sh/core-plans first")
    error.next = "; or ".join([*advice, error.next])


def add_conda_dependencies(
    resolved: ResolvedDependencies,
    plan: Plan,
    substitutions: Substitutions,
    lock_path: Path | None,
    options: Options,
    reporter: Reporter,
    *,
    is_running: bool = False,
) -> ResolvedDependencies:
    """Install the plan's environments, and write the lock file once all of them are installed.

    `is_running` means that a plan.sh may have changed its lists since the build started. The lock
    then keeps the environments for the original lists too.
    """
    from builder.steps.conda_omissions import describe_link_scripts, describe_omissions

    assert plan.origin is not None
    requests = list_requests(
        select_conda_deps(plan, options.target),
        plan.conda_build_deps,
        target=options.target,
        build_target=host_target(),
    )
    if options.target != host_target():
        requests = adapt_to_cross_build(requests, host_target())
    locked = read_lock(lock_path) if lock_path else []
    context = FetchContext(
        plan_dir=Path(), cache=options.root.sources, environ=options.environ, report=reporter.note
    )
    environments = choose_environments(requests, locked, context)
    refuse_new_overlaps(environments, locked, context)
    for warning in _list_version_warnings(environments, substitutions):
        reporter.warn_once(warning)
    for environment in environments:
        changes = list_file_changes(environment, substitutions)
        package = provide_environment(environment, plan.origin, options, reporter, changes)
        warnings = [*list_warnings(environment, context), *describe_link_scripts(package.path)]
        if (environment.role, environment.target) == ("deps", options.target):
            variables = {*package.metadata.runtime_environment, *plan.environment}
            variables.update(plan.environment_push)
            warnings += describe_omissions(package.path, variables, context.cache)
        for warning in warnings:
            reporter.advise(warning)
        resolved = _add_package(resolved, environment, package, options.target)
    if lock_path and (added := [entry for entry in environments if entry not in locked]):
        add_to_lock(lock_path, added, reporter.note, keeps_replaced=is_running)
    return resolved


def _list_version_warnings(
    environments: Iterable[Environment], substitutions: Substitutions
) -> list[str]:
    """Return a warning for each dependency that did not get the version it prefers."""
    originals = {packages[0]: ident for ident, packages in substitutions.items() if packages}
    warnings = set()
    for environment in environments:
        versions = environment.versions
        for dependency in environment.request.dependencies:
            warning = ""
            if original := originals.get(dependency):
                warning = describe_other_series(original, substitutions[original], versions)
            if not warning and (version := versions.get(dependency.name)):
                warning = describe_fallback(dependency.name, version, dependency.version)
            warnings.add(warning)
    return sorted(warnings - {""})


def _add_package(
    resolved: ResolvedDependencies,
    environment: Environment,
    package: InstalledPackage,
    target: Target,
) -> ResolvedDependencies:
    def extend(packages: tuple[InstalledPackage, ...]) -> tuple[InstalledPackage, ...]:
        return packages if package in packages else (*packages, package)

    aliases = {
        alias: package
        for dependency in environment.request.dependencies
        for alias in (dependency.name, f"{CONDA_PREFIX}{dependency.name}", str(dependency))
    }
    # A name that is in both lists refers to the runtime dependency, which is added first.
    resolved = replace(resolved, aliases={**aliases, **resolved.aliases})
    if (environment.role, environment.target) == ("deps", target):
        return replace(resolved, run=extend(resolved.run), run_closure=extend(resolved.run_closure))
    return replace(
        resolved, build=extend(resolved.build), build_closure=extend(resolved.build_closure)
    )
