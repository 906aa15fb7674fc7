"""Choose the versions of conda-forge packages with py-rattler.

Packages are solved for the oldest supported host, never for the machine that runs the solver.
"""

from __future__ import annotations

import difflib
from collections.abc import Collection, Iterator, Sequence
from contextlib import contextmanager
from itertools import product
from typing import Final

import rattler
from rattler import exceptions
from rattler.networking import RetryMiddleware

from builder.conda.core.environment import (
    SUBDIRS,
    Environment,
    LockedPackage,
    Request,
    iter_spec_lists,
    list_specs,
)
from builder.conda.download import CHANNEL, NETWORK_ADVICE, find_channel_url
from builder.conda.rattler_call import run_rattler
from builder.execution.environment import epoch_to_release
from builder.plan.conda_dependency import CONDA_PREFIX, CondaDependency
from builder.plan.private_content import without_credentials
from builder.source.scheme import FetchContext
from hart.installed.c_library import OLDEST_GLIBC
from hart.target import Target
from steadlib.errors import ConflictError, NotFoundError, SteadError, TrustError, UnavailableError

# The properties of the oldest supported host. RHEL 9 has the oldest kernel.
VIRTUAL_PACKAGES: Final = {"__glibc": OLDEST_GLIBC, "__linux": "5.14", "__unix": "0"}
INDEX_TIMEOUT_S: Final = 600  # A mirror without sharded indexes sends 50 MB at once.
INDEX_RETRIES: Final = 3  # A sharded index takes one request per package, and any of them can fail.
VERSIONS_SHOWN: Final = 12
EXPLANATION_LINES_MAX: Final = 25
UNDATED_S: Final = 946_684_800  # Old packages have no build time, and count as built in 2000.
# The names that users try first, and those of the packages that they mean.
USUAL_NAMES: Final = {
    "golang": "go",
    "java": "openjdk",
    "jdk": "openjdk",
    "node": "nodejs",
    "python3": "python",
}


def solve(
    request: Request,
    context: FetchContext,
    preferred: Collection[LockedPackage] = (),
    runtimes: Collection[LockedPackage] = (),
) -> Environment:
    """Choose the newest packages that satisfy a request, but keep `preferred` ones if possible.

    Packages that need one of the `runtimes` are downgraded if that lets them use its version.

    Raise NotFoundError for an unknown package, version or target, and ConflictError if the packages
    cannot be combined.
    """
    context.report(f"solving {request} for {request.target} and glibc {OLDEST_GLIBC}")
    with _translate_index_errors():
        records = run_rattler(_Index(context).solve(request, preferred, runtimes))
    times_s = (record.timestamp.timestamp() for record in records if record.timestamp)
    return Environment(
        target=request.target,
        role=request.role,
        requires=request.requires,
        release=epoch_to_release(max(times_s, default=UNDATED_S)),
        packages=tuple(sorted(map(_lock_record, records), key=lambda package: package.name)),
    )


def find_newest(spec: str, subdir: str, context: FetchContext) -> LockedPackage:
    """Return the newest package that matches a conda specification, without its dependencies."""
    with _translate_index_errors():
        records = run_rattler(_Index(context).query_subdirs([spec], [rattler.Subdir(subdir)]))
    if not records:
        raise NotFoundError(spec, f"is not in {CHANNEL} for {subdir}", next=NETWORK_ADVICE)
    newest = max(records, key=lambda entry: (entry.version, entry.build_number, entry.file_name))
    return _lock_record(newest)


@contextmanager
def _translate_index_errors() -> Iterator[None]:
    try:
        yield
    except (
        exceptions.FetchRepoDataError,
        exceptions.GatewayError,
        exceptions.InvalidChannelError,
        exceptions.InvalidUrlError,
        exceptions.IoError,
    ) as error:
        cause = without_credentials(" ".join(str(error).split()))
        raise UnavailableError(
            f"the index of {CHANNEL}", f"cannot be read: {cause}", next=NETWORK_ADVICE
        ) from error


def _lock_record(record: rattler.RepoDataRecord) -> LockedPackage:
    file = f"{record.subdir}/{record.file_name}"
    if record.sha256 is None:
        raise TrustError(
            f"{CHANNEL} package {file}",
            "has no SHA-256 checksum in the index, so it cannot be pinned",
            next="choose a newer version, or another mirror",
        )
    return LockedPackage(file, record.sha256.hex(), " ".join((record.license or "").split()))


def _list_subdirs(target: Target) -> list[rattler.Subdir]:
    return [rattler.Subdir(SUBDIRS[target]), rattler.Subdir("noarch")]


class _Index:
    """The package index of conda-forge. References to other channels are never followed."""

    def __init__(self, context: FetchContext) -> None:
        self._channels = [rattler.Channel(find_channel_url(context.environ))]
        try:
            client = rattler.Client([RetryMiddleware(INDEX_RETRIES)], timeout=INDEX_TIMEOUT_S)
        except ValueError as error:
            raise UnavailableError(
                f"the index of {CHANNEL}",
                "cannot be read, because no HTTPS client can be set up",
                next="install the package ca-certificates on the machine that builds",
            ) from error
        self._gateway = rattler.Gateway(cache_dir=context.cache / "conda-index", client=client)

    async def solve(
        self,
        request: Request,
        preferred: Collection[LockedPackage],
        runtimes: Collection[LockedPackage],
    ) -> list[rattler.RepoDataRecord]:
        files = {package.file_name for package in preferred}
        candidates = await self._query([package.name for package in preferred], request.target)
        properties = [(name, version, "0") for name, version in VIRTUAL_PACKAGES.items()]
        # The bare architecture stands for the oldest CPU, without any extensions.
        properties.append(("__archspec", "1", request.target.partition("-")[0]))
        virtual_packages = [
            rattler.GenericVirtualPackage(
                rattler.PackageName(name), rattler.Version(version), rattler.BuildString(build)
            )
            for name, version, build in properties
        ]
        explanation = ""
        # The sysroot decides which glibc a compiler's output needs.
        sysroots = [f"sysroot_{name} <={OLDEST_GLIBC}" for name in SUBDIRS.values()]
        same_versions = tuple(f"{package.name} =={package.version}" for package in runtimes)
        optional = [spec for entry in request.dependencies for spec in list_specs(entry)[:-1]]
        absent = [spec for spec in optional if not await self._query([spec], request.target)]
        for specs, constraints in product(
            iter_spec_lists(request, absent), dict.fromkeys((same_versions, ()))
        ):
            try:
                return await rattler.solve(
                    self._channels,
                    specs,
                    gateway=self._gateway,
                    platforms=_list_subdirs(request.target),
                    locked_packages=[record for record in candidates if record.file_name in files],
                    virtual_packages=virtual_packages,
                    constraints=[*sysroots, *constraints],
                    channel_relations="disabled",
                )
            except exceptions.SolverError as error:
                explanation = str(error)
        raise await self._explain_failure(request, explanation)

    async def _suggest(self, name: str, target: Target) -> list[str]:
        entries = await self._gateway.names(
            self._channels, _list_subdirs(target), channel_relations="disabled"
        )
        names = {entry.normalized for entry in entries}
        variants = (name, USUAL_NAMES.get(name, name), f"{name}-server", f"lib{name}")
        matches = [variant for variant in variants if variant in names][:1]
        return matches or difflib.get_close_matches(name, sorted(names), cutoff=0.75)

    async def _query(self, specs: Sequence[str], target: Target) -> list[rattler.RepoDataRecord]:
        return await self.query_subdirs(specs, _list_subdirs(target))

    async def query_subdirs(
        self, specs: Sequence[str], subdirs: list[rattler.Subdir]
    ) -> list[rattler.RepoDataRecord]:
        groups = await self._gateway.query(
            self._channels, subdirs, specs, recursive=False, channel_relations="disabled"
        )
        return [record for group in groups for record in group]

    async def _explain_failure(self, request: Request, explanation: str) -> SteadError:
        for dependency in request.dependencies:
            if not await self._query(list_specs(dependency), request.target):
                return await self._explain_absence(dependency, request.target)
        lines = explanation.strip().splitlines()[:EXPLANATION_LINES_MAX]
        return ConflictError(
            f"dependency {request}",
            f"has no solution for {request.target} and glibc {OLDEST_GLIBC}"
            + "".join(f"\n  {line}" for line in lines),
            next="change or remove the versions in the plan",
        )

    async def _explain_absence(self, dependency: CondaDependency, target: Target) -> NotFoundError:
        subject = f"dependency {dependency}"
        for other in SUBDIRS:
            if other != target and await self._query(list_specs(dependency), other):
                return NotFoundError(
                    subject,
                    f"{CHANNEL} has it for {other}, but not for {target}",
                    next=f"choose another version or package, or build with --target {other}",
                    targets=[str(other)],
                )
        if records := await self._query([dependency.name], target):
            newest_first = sorted((record.version for record in records), reverse=True)
            series = [".".join(str(version).split(".")[:2]) for version in newest_first]
            versions = list(dict.fromkeys(series))[:VERSIONS_SHOWN]
            return NotFoundError(
                subject,
                f"{CHANNEL} has no such version for {target}",
                next=f"choose another version, such as {', '.join(versions)}",
                versions=versions,
            )
        names = [f"{CONDA_PREFIX}{name}" for name in await self._suggest(dependency.name, target)]
        return NotFoundError(
            subject,
            f"{CHANNEL} has no package with this name",
            next=f"use {' or '.join(names)}" if names else f"search {CHANNEL}'s list of packages",
            suggestions=names,
        )
