"""Replace the `core` dependencies that no depot has with packages from conda-forge.

A plan that needs nothing but tools of the build machine keeps using those. Once a plan needs
conda-forge, it takes all it can from there, because the machine's compiler would require the
machine's glibc.

A dependency keeps the replacement that its lock has. Otherwise, the plan's refresh channel decides
its version.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import replace
from pathlib import Path

from builder.conda.core.environment import Environment
from builder.conda.core.habitat_defaults import Defaults, find_defaults, select_file_changes
from builder.conda.core.habitat_names import (
    BASE_SYSTEM_NAMES,
    HOST_PROGRAM_NAMES,
    REFRESH_VARIABLE,
    SCAFFOLDING_TOOLS,
    find_equivalents,
    iter_known_equivalents,
)
from builder.conda.core.habitat_series import REFRESH_CHANNELS, STABLE_SERIES, UNPINNED_SERIES
from builder.conda.lock import LOCK_NAME, read_contents
from builder.execution.deps import ResolvedDependencies, list_unpublished
from builder.execution.host_tools.host_packages import HostPackage, find_host_packages, list_aliases
from builder.execution.options import Options
from builder.execution.reporter import Reporter
from builder.plan.accepted_version import satisfies
from builder.plan.conda_dependency import CondaDependency
from builder.plan.model import Plan
from hart.ident import Ident
from hart.installed.c_library import OLDEST_GLIBC
from hart.installed.host_environment import add_ca_variables
from hart.installed.tree import InstalledTree
from steadlib.errors import UnavailableError

type Substitutions = Mapping[Ident, tuple[CondaDependency, ...]]


def choose_substitutions(
    plan: Plan, options: Options, reporter: Reporter, locked: Sequence[Environment]
) -> Substitutions:
    """Map each dependency that must be replaced to its equivalents."""
    channel = plan.refresh_channel or options.environ.get(REFRESH_VARIABLE, "")
    in_channel = _list_equivalents(plan, channel)
    if not in_channel:
        return {}
    say = reporter.note_once
    equivalents = {**in_channel, **list_locked_substitutions(plan, locked, channel)}
    tree = InstalledTree(options.root)
    try:
        missing = list_unpublished(list(equivalents), tree, options, say)
    except UnavailableError as error:
        missing = list_unpublished(list(equivalents), tree, replace(options, depot_url=None), say)
        if not locked or set(missing) - list_locked_substitutions(plan, locked).keys():
            raise  # The depot may have the package.
        say(f"cannot look for core packages in the depot: {error.cause}")
    has_channel_versions = any(in_channel[entry] != find_equivalents(entry) for entry in missing)
    uses_conda = locked or plan.conda_deps or plan.conda_build_deps or has_channel_versions
    if not uses_conda and set(missing).isdisjoint(plan.deps):
        path = options.environ.get("PATH") or os.defpath
        if len(find_host_packages(missing, path, options.target.partition("-")[0])) == len(missing):
            return {}
    if channel and missing and channel not in REFRESH_CHANNELS:
        reporter.warn_once(
            f"the versions of the refresh channel {channel} are unknown, so those of stable "
            f"apply; next: choose one of {', '.join(REFRESH_CHANNELS)}, or name the versions"
        )
    elif channel and (
        held := [entry for entry in missing if equivalents[entry] != in_channel[entry]]
    ):
        say(
            f"{LOCK_NAME} keeps its versions of {', '.join(map(str, held))}; "
            f"delete it to get those of {channel}"
        )
    return {dependency: equivalents[dependency] for dependency in missing}


def list_locked_substitutions(
    plan: Plan, locked: Sequence[Environment], channel: str = ""
) -> Substitutions:
    """Return the substitutions that the build which wrote the lock has made.

    That build may have followed any refresh channel. If several fit, `channel` takes precedence.
    """
    requires = {text for environment in locked for text in environment.requires}
    substitutions = {}
    for dependency, preferred in _list_equivalents(plan, channel).items():
        for packages in (preferred, *iter_known_equivalents(dependency)):
            if requires.issuperset(map(str, packages)):
                substitutions[dependency] = packages
                break
    return substitutions


def _list_equivalents(plan: Plan, channel: str) -> Substitutions:
    return {
        dependency: packages
        for dependency in (*plan.deps, *plan.build_deps)
        if (packages := find_equivalents(dependency, channel)) is not None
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


def list_file_changes(environment: Environment, substitutions: Substitutions) -> list[Defaults]:
    """Return the changes that make an environment's files resemble the packages it replaces."""
    return select_file_changes(
        dependency.name
        for dependency, packages in substitutions.items()
        if set(map(str, packages)).issubset(environment.requires)
    )


def describe_other_series(
    dependency: Ident, packages: Sequence[CondaDependency], versions: Mapping[str, str]
) -> str:
    """Return a warning if a replacement has asked for the original's series and got another."""
    series = STABLE_SERIES.get(dependency.name)
    if not series or dependency.version or packages != find_equivalents(dependency):
        return ""
    name = packages[0].name
    if name not in versions or satisfies(versions[name], series):
        return ""
    return (
        f"{dependency} is version {series} in Habitat, but gets {name} {versions[name]}, because "
        f"conda-forge has no {name} {series} that fits the other dependencies; next: check the "
        f"plan's options and configuration against this version and depend on conda:{name}, or "
        f"build {dependency.name} from habitat-sh/core-plans"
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
        if dependency.name in HOST_PROGRAM_NAMES:
            say(f"{dependency} → the hosts' own programs; install them if the service runs them")
            host_tools.append(_describe_base_system(dependency))
            continue
        package = resolved.aliases[str(equivalents[0])]
        if dependency.name in SCAFFOLDING_TOOLS:  # Its first tool may be a runtime dependency too.
            package = resolved.conda_tools[-1]
        aliases = dict.fromkeys(list_aliases(dependency), package) | aliases
        versions = {entry.name: entry.version for entry in read_contents(package.path)}
        names = (f"{entry.name} {versions.get(entry.name, '')}".strip() for entry in equivalents)
        replacement = f"{', '.join(names)} from conda-forge"
        if archive := find_defaults(dependency.name).archive:
            replacement = f"{archive.name} {archive.version} from Maven Central"
        elif dependency.name in SCAFFOLDING_TOOLS:
            replacement = f"Stead's scaffolding, with {replacement}"
        elif series := UNPINNED_SERIES.get(dependency.name):
            replacement += f" (Habitat's stable channel has version {series})"
        say(f"{dependency} → {replacement}")
    resolved = replace(resolved, aliases=aliases, host_tools=tuple(host_tools))
    return _add_build_defaults(resolved, substitutions)


def _add_build_defaults(
    resolved: ResolvedDependencies, substitutions: Substitutions
) -> ResolvedDependencies:
    """Add the variables and the directories that a plan.sh expects of the original packages."""
    has_compiler = any((package.path / "bin/gcc").exists() for package in resolved.direct)
    variables = _list_ca_variables(resolved) if substitutions else {}
    homes: dict[str, Path] = {}
    for dependency in substitutions:
        if package := resolved.aliases.get(str(dependency)):
            defaults = find_defaults(dependency.name)
            values = dict(defaults.variables)
            if not has_compiler:
                values |= defaults.variables_without_compiler
            for name, value in values.items():
                variables[name] = value.replace("$environment", str(package.path))
            if defaults.home and (package.path / defaults.home / "bin").is_dir():
                homes |= dict.fromkeys(list_aliases(dependency), package.path / defaults.home)
    for package in resolved.direct:
        if not package.metadata.has_relocations:  # The plan's other dependencies take precedence.
            for name in package.metadata.runtime_environment:
                variables.pop(name, None)
    return replace(resolved, default_variables=variables, alias_homes=homes)


def _list_ca_variables(resolved: ResolvedDependencies) -> dict[str, str]:
    """Return the variables with which conda-forge's programs trust the machine's CAs."""
    from builder.conda.tools import JAVA_TRUST_STORES  # Most builds do not need this module.

    variables = add_ca_variables({})
    if bundle := variables.get("SSL_CERT_FILE"):
        variables |= dict.fromkeys(("GIT_SSL_CAINFO", "REQUESTS_CA_BUNDLE"), bundle)
    store = next(filter(os.path.exists, JAVA_TRUST_STORES), None)
    if store and any((package.path / "bin/java").exists() for package in resolved.direct):
        variables["JAVA_TOOL_OPTIONS"] = f"-Djavax.net.ssl.trustStore={store}"
    return variables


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
