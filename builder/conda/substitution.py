"""Replace the `core` dependencies that no depot has with packages from conda-forge.

A plan that needs nothing but tools of the build machine keeps using those. Once a plan needs
conda-forge, it takes all it can from there, because the machine's compiler would require the
machine's glibc.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import replace
from typing import TypeAlias

from builder.conda.core.environment import Environment
from builder.conda.core.habitat_names import BASE_SYSTEM_NAMES, find_equivalents
from builder.conda.lock import read_contents
from builder.execution.deps import ResolvedDependencies, list_unpublished
from builder.execution.host_tools.host_packages import HostPackage, find_host_packages, list_aliases
from builder.execution.options import Options
from builder.plan.conda_dependency import CondaDependency
from builder.plan.model import Plan
from hart.ident import Ident
from hart.installed.c_library import OLDEST_GLIBC
from hart.installed.tree import InstalledTree
from steadlib.errors import UnavailableError

Substitutions: TypeAlias = Mapping[Ident, tuple[CondaDependency, ...]]


def choose_substitutions(
    plan: Plan, options: Options, say: Callable[[str], None], locked: Sequence[Environment]
) -> Substitutions:
    """Map each dependency that must be replaced to its equivalents."""
    equivalents = _list_equivalents(plan)
    if not equivalents:
        return {}
    tree = InstalledTree(options.root)
    try:
        missing = list_unpublished(list(equivalents), tree, options, say)
    except UnavailableError as error:
        missing = list_unpublished(list(equivalents), tree, replace(options, depot_url=None), say)
        if not locked or set(missing) - list_locked_substitutions(plan, locked).keys():
            raise  # The depot may have the package.
        say(f"cannot look for core packages in the depot: {error.cause}")
    uses_conda = locked or plan.conda_deps or plan.conda_build_deps
    if not uses_conda and set(missing).isdisjoint(plan.deps):
        path = options.environ.get("PATH") or os.defpath
        if len(find_host_packages(missing, path, options.target.partition("-")[0])) == len(missing):
            return {}
    return {dependency: equivalents[dependency] for dependency in missing}


def list_locked_substitutions(plan: Plan, locked: Sequence[Environment]) -> Substitutions:
    """Return the substitutions that the build which wrote the lock has made."""
    requires = {text for environment in locked for text in environment.requires}
    return {
        dependency: packages
        for dependency, packages in _list_equivalents(plan).items()
        if requires.issuperset(map(str, packages))
    }


def _list_equivalents(plan: Plan) -> Substitutions:
    return {
        dependency: packages
        for dependency in (*plan.deps, *plan.build_deps)
        if (packages := find_equivalents(dependency)) is not None
    }


def apply_substitutions(plan: Plan, substitutions: Substitutions) -> Plan:
    def list_kept(dependencies: Iterable[Ident]) -> tuple[Ident, ...]:
        return tuple(entry for entry in dependencies if entry not in substitutions)

    def list_added(dependencies: Iterable[Ident]) -> tuple[CondaDependency, ...]:
        return tuple(package for entry in dependencies for package in substitutions.get(entry, ()))

    return replace(
        plan,
        deps=list_kept(plan.deps),
        build_deps=list_kept(plan.build_deps),
        conda_deps=plan.conda_deps + list_added(plan.deps),
        conda_build_deps=plan.conda_build_deps + list_added(plan.build_deps),
    )


def add_original_names(
    resolved: ResolvedDependencies, substitutions: Substitutions, say: Callable[[str], None]
) -> ResolvedDependencies:
    """Let steps and templates find each replacement by its `core` name, and report it."""
    aliases, host_tools = dict(resolved.aliases), list(resolved.host_tools)
    for dependency, equivalents in substitutions.items():
        if dependency.name in BASE_SYSTEM_NAMES:
            say(f"{dependency} → the hosts' base system (glibc {OLDEST_GLIBC} or later)")
            host_tools.append(_describe_base_system(dependency))
            continue
        package = resolved.aliases[str(equivalents[0])]
        aliases = dict.fromkeys(list_aliases(dependency), package) | aliases
        versions = {entry.name: entry.version for entry in read_contents(package.path)}
        names = (f"{entry.name} {versions.get(entry.name, '')}".strip() for entry in equivalents)
        say(f"{dependency} → {', '.join(names)} from conda-forge")
    return replace(resolved, aliases=aliases, host_tools=tuple(host_tools))


def _describe_base_system(dependency: Ident) -> HostPackage:
    """Return a prefix with the dynamic loader, but without the machine's headers."""
    loader_dir = "/lib64" if os.uname().machine == "x86_64" else "/lib"
    return HostPackage(
        declared_ident=dependency,
        name="base system",
        version="",
        owner=None,
        is_base_system=True,
        links={"bin": "/usr/bin", "etc": "/etc", "lib": loader_dir, "lib64": loader_dir},
    )
