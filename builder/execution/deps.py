"""Resolve a plan's dependencies to installed packages.

Dependencies are identified by idents (`origin/name`, optionally with a version and a release, which
is the timestamp of one build). A dependency resolves to its release in `Options.built`, if any, and
otherwise to the release in the depot's channel (see channel_releases.py). If no depot is configured
or reachable, it resolves to the newest installed release. Missing packages are installed from the
depot, or from the artifact cache if no depot is configured. A fully qualified ident that is
installed causes no request.

A build dependency that is still missing can be satisfied by a tool on the host. For build
dependencies in the `host` origin, the depot is queried only if the host lacks the tool.

The runtime dependencies may contain only one release of each package, and none whose signing key is
revoked.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, nullcontext
from dataclasses import dataclass, field, replace
from functools import cache
from pathlib import Path

from builder.execution.host_tools.equivalents import HOST_ORIGIN, HOST_TOOL_ORIGINS, program
from builder.execution.host_tools.host_packages import HostPackage, find_host_packages
from builder.execution.options import Options
from hart.artifact import read_header
from hart.ident import Ident
from hart.installed.tree import InstalledPackage, InstalledTree
from hart.keys.cache import KeyCache
from hart.keys.format import KeyName
from steadlib.errors import (
    ConflictError,
    FormatError,
    NotFoundError,
    SteadError,
    TrustError,
    UnavailableError,
)
from steadlib.files import translate_os_errors


@dataclass(frozen=True, slots=True, kw_only=True)
class ResolvedDependencies:
    """A plan's direct dependencies, in declaration order, and their transitive closures.

    `host_tools` holds the build dependencies that are satisfied by the host's own tools.
    `aliases` maps names in the plan, such as `conda:ffmpeg`, to the packages that provide them.
    For the replacements of `core` packages, `alias_homes` has the directories that resemble the
    originals, and `default_variables` has the variables that a plan.sh gets unless it sets them.
    """

    build: tuple[InstalledPackage, ...]
    run: tuple[InstalledPackage, ...]
    build_closure: tuple[InstalledPackage, ...]
    run_closure: tuple[InstalledPackage, ...]
    host_tools: tuple[HostPackage, ...] = ()
    aliases: Mapping[str, InstalledPackage] = field(default_factory=dict)
    alias_homes: Mapping[str, Path] = field(default_factory=dict)
    default_variables: Mapping[str, str] = field(default_factory=dict)

    @property
    def idents(self) -> tuple[Ident, ...]:
        everything = (*self.build, *self.run, *self.build_closure, *self.run_closure)
        return tuple(dict.fromkeys(package.ident for package in everything))

    @property
    def conda_tools(self) -> list[InstalledPackage]:
        """The packages from conda-forge that only the build uses."""
        return [package for package in self.build if package.metadata.has_relocations]

    @property
    def direct(self) -> tuple[InstalledPackage, ...]:
        return (*self.build, *self.run)


def resolve(
    build_deps: Sequence[Ident],
    runtime_deps: Sequence[Ident],
    options: Options,
    target: str,
    say: Callable[[str], None],
    *,
    known: Iterable[HostPackage] = (),
) -> ResolvedDependencies:
    """Find all dependencies, installing any that are missing.

    `known` lists the host-provided build dependencies that an earlier call found.

    Raise NotFoundError if a dependency is unavailable. Raise ConflictError if two releases of one
    package are required, or if a runtime dependency is needed for another architecture. Raise
    TrustError if a revoked key signed a runtime dependency.
    """
    if not build_deps and not runtime_deps:
        return ResolvedDependencies(build=(), run=(), build_closure=(), run_closure=())
    tree = InstalledTree(options.root)
    if runtime_deps and target != tree.target:
        raise ConflictError(
            f"dependency {', '.join(map(str, runtime_deps))}",
            f"is needed for {target}, and this host can only install packages for {tree.target}",
            next=f"build this plan on a native {target} host",
        )
    build_deps = tuple(prefer_built_release(dependency, options.built) for dependency in build_deps)
    runtime_deps = tuple(
        prefer_built_release(dependency, options.built) for dependency in runtime_deps
    )
    host_packages = {
        package.declared_ident: package
        for package in known
        if package.declared_ident not in runtime_deps
    }
    say = cache(say)  # Each connection to the depot would repeat its warnings.
    wanted = [
        dependency
        for dependency in dict.fromkeys((*build_deps, *runtime_deps))
        if dependency not in host_packages
        and (dependency.origin != HOST_ORIGIN or dependency in runtime_deps)
    ]
    releases = choose_releases(wanted, tree, options, say)
    build_deps = tuple(releases.get(dependency) or dependency for dependency in build_deps)
    runtime_deps = tuple(releases.get(dependency) or dependency for dependency in runtime_deps)
    not_in_channel = {dependency for dependency, release in releases.items() if release is None}
    missing = [
        dependency
        for dependency in dict.fromkeys((*build_deps, *runtime_deps))
        if dependency not in host_packages
        and (dependency in not_in_channel or tree.find(dependency) is None)
    ]
    if missing:
        host_packages |= install_or_find(missing, runtime_deps, tree, options, target, say)
    installed = [
        tree.get(dependency) for dependency in build_deps if dependency not in host_packages
    ]
    build_packages = tuple({package.ident: package for package in installed}.values())
    run_packages = tuple(tree.get(dependency) for dependency in runtime_deps)
    resolved = ResolvedDependencies(
        build=build_packages,
        run=run_packages,
        build_closure=collect_closure(build_packages, tree),
        run_closure=collect_closure(run_packages, tree),
        host_tools=tuple(
            host_packages[dependency]
            for dependency in dict.fromkeys(build_deps)
            if dependency in host_packages
        ),
    )
    check_single_release(resolved.run_closure)
    for package in resolved.run_closure:
        if is_revoked(package, options.keys):
            raise TrustError(
                f"dependency {package.ident}",
                "is signed with a revoked key, so hosts would refuse the new package",
                next="build or download a newer release of it and of the dependencies that use it, "
                "and install them with: stead pkg install",
            )
    return resolved


def choose_releases(
    dependencies: Sequence[Ident], tree: InstalledTree, options: Options, say: Callable[[str], None]
) -> Mapping[Ident, Ident | None]:
    """Map the dependencies that are not fully qualified to their releases.

    None means that the channel has no release. Without a depot, the result omits the dependencies
    that are not installed.
    """
    unpinned = [dependency for dependency in dependencies if not dependency.is_full]
    reason = "no depot is configured"
    if unpinned and options.depot_url is not None:
        # The depot client is slow to import, and many builds do not need it.
        import asyncio

        from builder.execution.channel_releases import choose_from_channel

        with attribute_errors_to(unpinned):
            try:
                return asyncio.run(choose_from_channel(unpinned, options, say))
            except UnavailableError as error:
                if not all(map(tree.find, unpinned)):
                    raise
                reason = f"channel {options.channel} cannot be checked: {error.cause}"
    releases = {
        dependency: package.ident for dependency in unpinned if (package := tree.find(dependency))
    }
    if releases:
        say(f"using the installed {', '.join(map(str, releases.values()))}, because {reason}")
    return releases


def is_revoked(package: InstalledPackage, keys: KeyCache) -> bool:
    """Return whether a revoked key signed an installed package's file list."""
    revoked_keys = keys.revoked(package.ident.origin)
    return bool(revoked_keys) and read_signer(package) in revoked_keys


def read_signer(package: InstalledPackage) -> KeyName | None:
    """Return the key that signed an installed package's file list."""
    file_list = package.path / "FILES"
    with translate_os_errors(file_list):
        try:
            with file_list.open("rb") as stream:
                return read_header(stream).key
        except FileNotFoundError, FormatError:  # Old Habitat packages have no signed list.
            return None


def prefer_built_release(dependency: Ident, built: Iterable[Ident]) -> Ident:
    """Return the newly built release that satisfies a dependency, or the dependency itself."""
    return next((ident for ident in built if ident.satisfies(dependency)), dependency)


def collect_closure(
    packages: Iterable[InstalledPackage], tree: InstalledTree
) -> tuple[InstalledPackage, ...]:
    """Return the packages and their runtime dependencies, without duplicates."""
    by_ident = {entry.ident: entry for package in packages for entry in tree.closure(package)}
    return tuple(by_ident.values())


def check_single_release(packages: Iterable[InstalledPackage]) -> None:
    """Raise ConflictError if two of the packages are releases of the same package.

    A process must not load two releases of one library. Packages from conda-forge are exempt,
    because each is self-contained and each plan locks its own. builder/conda/shadowing.py compares
    their contents instead.
    """
    seen: dict[Ident, Ident] = {}
    for package in packages:
        other = seen.setdefault(package.ident.family, package.ident)
        if other != package.ident and not package.metadata.has_relocations:
            raise ConflictError(
                f"dependency {package.ident.family}",
                f"conflicting releases are required: {other} and {package.ident}",
                next="rebuild the dependencies that use the older release",
            )


def install_or_find(
    missing: Sequence[Ident],
    all_runtime_deps: Sequence[Ident],
    tree: InstalledTree,
    options: Options,
    target: str,
    say: Callable[[str], None],
) -> dict[Ident, HostPackage]:
    """Install missing dependencies and return those that only the host can provide.

    Raise NotFoundError if any remain. Host tools cannot satisfy runtime dependencies.
    """
    path = options.environ.get("PATH") or os.defpath
    architecture = target.partition("-")[0]
    host_tools = [
        dependency
        for dependency in missing
        if dependency.origin == HOST_ORIGIN and dependency not in all_runtime_deps
    ]
    host_packages = find_host_packages(host_tools, path, architecture)
    to_install = [dependency for dependency in missing if dependency not in host_packages]
    not_found = (
        install(to_install, tree, options, tree.target, say, ignore_local=True)
        if to_install
        else {}
    )
    unpublished = select_unpublished(not_found)
    host_packages |= find_host_packages(
        (dependency for dependency in unpublished if dependency not in all_runtime_deps),
        path,
        architecture,
    )
    unresolved = {
        dependency: error
        for dependency, error in not_found.items()
        if dependency not in host_packages
    }
    if unresolved:
        runtime_deps = [dependency for dependency in unpublished if dependency in all_runtime_deps]
        raise build_not_found_error(
            unresolved, all_runtime_deps, find_host_packages(runtime_deps, path, architecture)
        )
    return host_packages


def list_unpublished(
    dependencies: Sequence[Ident], tree: InstalledTree, options: Options, say: Callable[[str], None]
) -> list[Ident]:
    """Return the dependencies that are neither on this machine nor in the depot."""
    missing = [
        dependency
        for dependency in dependencies
        if prefer_built_release(dependency, options.built) not in options.built
        and tree.find(dependency) is None
    ]
    return select_unpublished(install(missing, tree, options, tree.target, say)) if missing else []


def select_unpublished(errors: Mapping[Ident, NotFoundError]) -> list[Ident]:
    """Return the packages that the depot has in no channel. Only these may be replaced."""
    return [
        dependency
        for dependency, error in errors.items()
        if is_package_missing(error, dependency) and not error.data.get("channels")
    ]


def is_package_missing(error: NotFoundError, dependency: Ident) -> bool:
    """Return whether the package itself is missing, rather than a dependency or a key."""
    return error.data.get("package") == str(dependency)


def build_not_found_error(
    errors: Mapping[Ident, NotFoundError],
    runtime_deps: Collection[Ident],
    on_host: Collection[Ident],
) -> NotFoundError:
    """Build the error for dependencies that could not be found.

    `on_host` lists the missing runtime dependencies that exist as tools on the host.
    """
    names = " ".join(map(str, errors))
    reasons = (
        error.cause if is_package_missing(error, dependency) else error.describe()
        for dependency, error in errors.items()
    )
    cause = "; ".join(dict.fromkeys(reasons))
    causes = [f"is not installed ({cause})"]
    programs = [
        program(dependency.name)
        for dependency in errors
        if dependency.origin in HOST_TOOL_ORIGINS and dependency not in runtime_deps
    ]
    advice = [f"stead pkg install {names}, with the --url and --channel of a depot that has it"]
    if any(error.data.get("channels") for error in errors.values()):
        causes = [cause]
        advice = ["promote a release to the channel", "build with another --channel"]
    if programs:
        causes.append(f"this host has no {' and no '.join(programs)} either")
        advice.append(f"install {' '.join(programs)} on this host")
    if on_host:
        advice.append(
            "make it a build dependency if all hosts that run the package have "
            f"{' '.join(dependency.name for dependency in on_host)}"
        )
    return NotFoundError(
        f"dependency {', '.join(map(str, errors))}",
        ", and ".join(causes),
        next="; or ".join(advice),
        unpublished=[str(dependency) for dependency in select_unpublished(errors)],
    )


def install(
    missing: Sequence[Ident],
    tree: InstalledTree,
    options: Options,
    target: str,
    say: Callable[[str], None],
    *,
    ignore_local: bool = False,
) -> dict[Ident, NotFoundError]:
    """Install dependencies from the depot or the artifact cache.

    Return a mapping from each dependency that was not found to its error. With `ignore_local`, an
    installed release does not stand in for one that the channel lacks.
    """
    # The depot client is slow to import, and most builds have nothing to install.
    import asyncio

    from builder.execution.channel_releases import open_depot
    from depot.client.artifacts import Downloading
    from depot.client.install import Event
    from depot.client.install import install as install_package

    not_found: dict[Ident, NotFoundError] = {}
    say_once = cache(say)

    def report_progress(event: Event) -> None:
        if isinstance(event, Downloading):
            say_once(f"installing {event.ident} from {options.depot_url} ({options.channel})")

    async def run() -> None:
        async with (
            nullcontext() if options.depot_url is None else open_depot(options, say) as depot
        ):
            for dependency in missing:
                try:
                    await install_package(
                        depot,
                        tree,
                        options.keys,
                        dependency,
                        channel=options.channel,
                        target=target,
                        progress=report_progress,
                        ignore_local=ignore_local,
                        needs_archive=True,  # `stead up` sends the archives to its hosts.
                    )
                except NotFoundError as error:
                    not_found[dependency] = error

    with attribute_errors_to(missing):
        asyncio.run(run())
    return not_found


def try_install(
    ident: Ident, tree: InstalledTree, options: Options, report: Callable[[str], None]
) -> bool:
    """Try to install a package from the depot or the artifact cache. Return True on success."""
    # `install` returns the packages that it could not find.
    try:
        is_missing = bool(install([ident], tree, options, tree.target, report))
    except UnavailableError as error:
        if options.depot_url is None:
            raise
        report(f"{error.cause}: looking for {ident} on this host")
        return try_install(ident, tree, replace(options, depot_url=None), report)
    except TrustError as error:
        if not options.keys.revoked(ident.origin):
            raise
        # Releases from before a revocation remain in caches, and a new build replaces them.
        report(f"not using the existing {ident}: {error.cause}")
        return False
    return not is_missing and not is_revoked(tree.get(ident), options.keys)


@contextmanager
def attribute_errors_to(dependencies: Sequence[Ident]) -> Iterator[None]:
    try:
        yield
    except SteadError as error:
        raise type(error)(
            f"dependency {', '.join(map(str, dependencies))}",
            error.describe(),
            next=error.next,
        ) from error
