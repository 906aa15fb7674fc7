"""Describe environments, which are sets of conda-forge packages that were solved together.

A plan has at most two environments for each target: one for `deps` and one for `build_deps`. Each
becomes one package. Its ident follows from its contents, because the ident is part of the path that
is compiled into its programs, and every machine must produce the same files.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Collection, Iterable, Iterator
from itertools import islice, product
from typing import Annotated, Final, Literal

from msgspec import Meta, Struct

from builder.plan.accepted_version import RANGE, parse_version, split_alternatives
from builder.plan.conda_dependency import CondaDependency
from builder.plan.runtime_series import RUNTIME_PACKAGES
from hart.ident import Ident
from hart.target import Target

SUBDIRS: Final = {Target.X86_64_LINUX: "linux-64", Target.AARCH64_LINUX: "linux-aarch64"}
# The machines on which Stead runs conda-forge's tools, with conda-forge's names for them.
MACHINES: Final = {**SUBDIRS, Target.AARCH64_DARWIN: "osx-arm64", Target.X86_64_DARWIN: "osx-64"}
# Part of every ident. Increase it whenever the same lock would produce different files.
LINK_FORMAT: Final = 1
NAME_PREFIX: Final = "conda-"
NAME_MAX: Final = 40  # The name is part of `#!` lines, whose length is limited.
SOLVES_MAX: Final = 64  # Alternatives multiply, and each combination needs its own solve.
# conda-forge packages these programs separately, but their users expect to get them together.
COMPANIONS: Final = {
    "gcc": ("binutils",),
    "gfortran": ("binutils",),
    "gxx": ("binutils",),
    "python": ("pip",),
    "rust": ("gcc", "binutils"),
}
# Programs from these compilers need a newer library at run time than the hosts have.
RUNTIME_LIBRARIES: Final = {
    "compilers": "libstdcxx",
    "cxx-compiler": "libstdcxx",
    "fortran-compiler": "libgfortran",
    "gfortran": "libgfortran",
    "gxx": "libstdcxx",
}
RUST_TOOLCHAIN: Final = frozenset({"cmake", "gcc", "pkg-config", "rust"})
# Users rarely ask for these libraries themselves, so they do not give a package its name.
IMPLIED_NAMES: Final = frozenset({*RUNTIME_LIBRARIES.values(), "libgcc", "libxcrypt"})
FILE_PATTERN: Final = r"\A[\w-]+/[\w.-]+-[\w.+!]+-[\w.+]+\.(conda|tar\.bz2)\Z"

Role = Literal["deps", "build_deps"]


class LockedPackage(Struct, frozen=True, forbid_unknown_fields=True):
    """One file of conda-forge. `file` has the form SUBDIR/NAME-VERSION-BUILD.conda."""

    file: Annotated[str, Meta(pattern=FILE_PATTERN)]
    sha256: Annotated[str, Meta(pattern=r"\A[0-9a-f]{64}\Z")]
    license: str = ""

    @property
    def subdir(self) -> str:
        return self.file.partition("/")[0]

    @property
    def file_name(self) -> str:
        return self.file.partition("/")[2]

    @property
    def stem(self) -> str:
        return self.file_name.removesuffix(".conda").removesuffix(".tar.bz2")

    @property
    def name(self) -> str:
        return self.stem.rsplit("-", 2)[0]

    @property
    def version(self) -> str:
        return self.stem.rsplit("-", 2)[1]

    @property
    def build(self) -> str:
        return self.stem.rsplit("-", 2)[2]


class Request(Struct, frozen=True):
    """The sorted dependencies of one list, and the platform on which they must run."""

    target: Target
    role: Role
    requires: tuple[str, ...]

    @property
    def dependencies(self) -> list[CondaDependency]:
        return [CondaDependency.parse(text) for text in self.requires]

    def __str__(self) -> str:
        return ", ".join(self.requires)


class Environment(Struct, frozen=True, forbid_unknown_fields=True):
    """The solution of a request. `release` is the build time of its newest package."""

    target: Target
    role: Role
    requires: Annotated[tuple[str, ...], Meta(min_length=1)]
    release: Annotated[str, Meta(pattern=r"\A[0-9]{14}\Z")]
    packages: tuple[LockedPackage, ...]

    @property
    def request(self) -> Request:
        return Request(self.target, self.role, self.requires)

    @property
    def files(self) -> list[str]:
        return [package.file for package in self.packages]

    @property
    def versions(self) -> dict[str, str]:
        return {package.name: package.version for package in self.packages}

    @property
    def requested_packages(self) -> list[LockedPackage]:
        names = {dependency.name for dependency in self.request.dependencies}
        return [package for package in self.packages if package.name in names]

    def describe(self) -> str:
        return ", ".join(f"{package.name} {package.version}" for package in self.requested_packages)

    def derive_ident(self, origin: str, changes_digest: str = "") -> Ident:
        """Return the package's ident. `changes_digest` identifies Stead's changes to its files."""
        requested = self.requested_packages
        names = "-".join(package.name for package in requested)
        lines = [f"{LINK_FORMAT} {self.target} {self.role} {names}"]
        lines += [f"{package.file} {package.sha256} {package.license}" for package in self.packages]
        if changes_digest:
            lines.append(changes_digest)
        digest = hashlib.sha256("\n".join(lines).encode()).hexdigest()[:16]
        shown = [package for package in requested if package.name not in IMPLIED_NAMES] or requested
        version = re.sub(r"[^\w.]", "_", shown[0].version)
        label = "-".join(package.name for package in shown).replace(".", "_")
        name = f"{NAME_PREFIX}{label}"[:NAME_MAX].rstrip("-")
        return Ident(origin, name, f"{version}-{digest}", self.release)


def list_requests(
    deps: Iterable[CondaDependency],
    build_deps: Iterable[CondaDependency],
    *,
    target: Target,
    build_target: Target,
) -> list[Request]:
    """Return a plan's requests, with the one for its runtime dependencies first."""
    deps, build_deps = list(deps), list(build_deps)
    if any(dependency.name == "python" for dependency in deps):
        # A virtual environment links to the Python that has created it, so hosts need that one.
        deps += [tool for tool in build_deps if tool.name == "virtualenv"]
        build_deps = [tool for tool in build_deps if tool.name != "virtualenv"]
    libraries = {RUNTIME_LIBRARIES.get(tool.name) for tool in build_deps}
    libraries -= {dependency.name for dependency in deps}
    deps += [CondaDependency(name) for name in libraries if name]
    requests = (
        Request(target, "deps", tuple(sorted(set(map(str, deps))))),
        Request(build_target, "build_deps", tuple(sorted(set(map(str, build_deps))))),
    )
    return [request for request in requests if request.requires]


def adapt_to_cross_build(requests: Iterable[Request], build_target: Target) -> list[Request]:
    """Add a runtime that the steps can run, and leave Rust to the build machine.

    conda-forge's Rust has the standard library only for its own architecture.
    """
    kept, native = [], []
    for request in requests:
        names = {dependency.name for dependency in request.dependencies}
        if request.role == "deps" and not names.isdisjoint(RUNTIME_PACKAGES.values()):
            native.append(Request(build_target, "deps", request.requires))
        if request.role == "deps" or not {"rust"} <= names <= RUST_TOOLCHAIN:
            kept.append(request)
    return [*kept, *native]


def iter_spec_lists(request: Request, absent: Collection[str] = ()) -> Iterator[list[str]]:
    """Yield the lists of conda match specifications to try, in order of preference.

    The `absent` specifications match no package, so they are skipped. The least preferred list is
    always tried, because it accepts the most.
    """
    dependencies = request.dependencies
    companions = [name for entry in dependencies for name in COMPANIONS.get(entry.name, ())]
    choices = [
        [spec for spec in list_specs(entry) if spec not in absent] or list_specs(entry)[-1:]
        for entry in dependencies
    ]
    last = tuple(specs[-1] for specs in choices)
    for specs in dict.fromkeys((*islice(product(*choices), SOLVES_MAX - 1), last)):
        yield [*specs, *companions]


def list_specs(dependency: CondaDependency) -> list[str]:
    """Return a conda match specification for each alternative version of a dependency."""
    alternatives = split_alternatives(dependency.version)
    return [f"{dependency.name} {_convert_version(version)}" for version in alternatives]


def _convert_version(version: str | None) -> str:
    if version is None:
        return "*"
    match = RANGE.fullmatch(version)
    if match and match["plus"]:
        return f">={match['lowest']}"
    if match and match["highest"]:
        *series, last = parse_version(match["highest"])
        # The suffix also excludes the prereleases of the next version.
        return f">={match['lowest']},<{'.'.join(map(str, (*series, last + 1)))}.0a0"
    return f"{version}.*"


def list_changes(old: Environment, new: Environment) -> list[str]:
    """Describe each package that was added, replaced or removed."""
    before, after = old.versions, new.versions
    changes = []
    for name in sorted({package.name for package in set(old.packages) ^ set(new.packages)}):
        if name not in before:
            changes.append(f"{name} {after[name]} (added)")
        elif name not in after:
            changes.append(f"{name} {before[name]} (removed)")
        elif before[name] == after[name]:
            changes.append(f"{name} {after[name]} (new build)")
        else:
            changes.append(f"{name} {before[name]} → {after[name]}")
    return changes
