"""Find out whether an included package lacks updates that a new build would contain.

A host's security updates do not reach the programs and libraries that are bundled in packages. A
package is outdated if its version series has a newer version, if the conda-forge or Debian packages
that it was made from have changed, or if the files that it copied from the build host are newer.
"""

from __future__ import annotations

import re
import sysconfig
from collections.abc import Iterable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from msgspec import Struct

from builder.conda.core.environment import LockedPackage
from builder.conda.refresh import describe_updates
from builder.execution.options import Options
from builder.plan.accepted_version import INCLUDED_ORIGIN, parse_version, satisfies
from builder.plan.runtime_series import DATABASE_PACKAGES, ONE_NUMBER_SERIES, get_series, hold_icu
from builder.runtimes.included import provide
from builder.runtimes.included.conda_program import solve_program
from builder.runtimes.included.versions import Program, choose_program_version
from builder.source import deb
from builder.source.scheme import FetchContext
from hart.ident import Ident
from hart.runtime.postgresql_variant import EXTENSION_PACKAGES
from steadlib.errors import ConflictError, NotFoundError

DEBS_PATTERN: Final = re.compile(rf"(?m)^{provide.DEBS_COMMENT}(.*)$")
LIBRARY_DIRS: Final = (f"/usr/lib/{sysconfig.get_config_var('MULTIARCH')}", "/usr/lib64")
UPGRADE_ADVICE: Final = "move the data to a new server: see docs/guides/databases.md"
# Matches a Debian package, such as libicu72, and its library, such as libicuuc.so.72.
DEBIAN_ICU: Final = re.compile(r"\blibicu(?:uc\.so\.)?(\d+)")


class BundledRelease(Struct, frozen=True, kw_only=True):
    """A release of an included package that is in use."""

    ident: Ident
    built_at: float
    requirement: str | None  # The versions that the application's plan accepts.
    manifest: str
    libraries: Sequence[str]  # The shared libraries that were copied from the build host.
    conda_files: Sequence[str] = ()  # The conda-forge files in its dependencies.
    has_older_plan: bool = False


class Update(Struct, frozen=True, kw_only=True):
    """The program from which to rebuild a package, and what the package lacks."""

    program: Program
    reason: str


def find_update(release: BundledRelease, options: Options) -> Update | None:
    """Return the update for a release of an included package, or None if it is current.

    Raise NotFoundError or UnavailableError if this machine cannot build the package's series, and
    ConflictError if a database's only update would change its collation library.
    """
    ident = release.ident
    context = provide.build_fetch_context(options, provide.PLANS / ident.name)
    if ident.name not in DATABASE_PACKAGES:
        return _compare(
            release, choose_newest_program(ident, release.requirement, context), options
        )
    if f'"conda:{DATABASE_PACKAGES[ident.name]}/' not in release.manifest:
        return _find_debian_update(release, context, options)
    extensions = list_extensions(release.conda_files)
    newest = choose_newest_program(ident, release.requirement, context, extensions=extensions)
    held = list_held_packages(release.conda_files)
    assert newest.environment is not None
    if not held or held == list_held_packages(newest.environment.files):
        return _compare(release, newest, options)
    program = choose_newest_program(ident, release.requirement, context, held, extensions)
    update = _compare(release, program, options)
    if update is None and parse_version(newest.version) > parse_version(str(ident.version)):
        raise build_collation_error(ident, newest)
    return update


def _find_debian_update(
    release: BundledRelease, context: FetchContext, options: Options
) -> Update | None:
    """Update a database from Debian, because conda-forge's has other libraries and patches."""
    ident = release.ident
    series = get_series(ident.name, str(ident.version))
    try:
        program = choose_program_version(Ident(INCLUDED_ORIGIN, ident.name, series), context)
    except NotFoundError as error:
        raise NotFoundError(
            f"{ident.name} {series}",
            "came from Debian or Ubuntu, and the build machine's archive does not have it",
            next=f"build on a release that has it; or {UPGRADE_ADVICE}",
        ) from error
    new_plan = provide.render_plan(ident.name, program, options)
    check_debian_icu(ident, release.libraries, new_plan, program)
    return _compare(release, program, options)


def _compare(release: BundledRelease, program: Program, options: Options) -> Update | None:
    ident = release.ident
    version, new_version = parse_version(str(ident.version)), parse_version(program.version)
    if new_version < version:
        return None
    if new_version > version:
        return Update(program=program, reason=f"version {program.version} is available")
    if release.has_older_plan:
        return Update(program=program, reason="its plan has new settings")
    if program.environment:
        reason = describe_updates(release.conda_files, program.environment)
        if not release.conda_files:
            reason = "it was not built from conda-forge's packages"
        return Update(program=program, reason=reason) if reason else None
    new_plan = provide.render_plan(ident.name, program, options)
    reason = describe_changed_debs(release.manifest, new_plan)
    if not reason and program.executable:
        paths = [f"{directory}/{name}" for name in release.libraries for directory in LIBRARY_DIRS]
        if path := find_replaced_file([program.executable, *paths], release.built_at):
            reason = f"{path} has been updated on the build machine"
    return Update(program=program, reason=reason) if reason else None


def choose_newest_program(
    ident: Ident,
    requirement: str | None,
    context: FetchContext,
    held: Sequence[str] = (),
    extensions: frozenset[str] = frozenset(),
) -> Program:
    """Choose the newest available version that is in the release's series and that is accepted."""
    length = 1 if ident.name in ONE_NUMBER_SERIES else 2
    version = str(ident.version)
    # A plan can accept less than the series, such as "20.11" of the series "20".
    prefixes = [".".join(version.split(".")[:end]) for end in range(length, version.count(".") + 1)]
    for prefix in prefixes:
        program = _choose_program(ident.name, prefix, context, held, extensions)
        if satisfies(program.version, requirement):
            return program
    return _choose_program(ident.name, version, context, held, extensions)


def _choose_program(
    name: str,
    version: str,
    context: FetchContext,
    held: Sequence[str] = (),
    extensions: frozenset[str] = frozenset(),
) -> Program:
    template = (context.plan_dir / "plan.toml").read_text("utf-8")
    if program := solve_program(template, version, context, held, extensions):
        return program
    return choose_program_version(Ident(INCLUDED_ORIGIN, name, version), context)


def describe_changed_debs(manifest: str, new_plan: str) -> str:
    """Compare the Debian packages in a package's manifest with those in the plan of a new build.

    If any package would be downgraded, this machine's mirror or distribution is the older one.
    """
    old_debs, new_debs = _parse_debs(manifest), _parse_debs(new_plan)
    if new_debs and not old_debs:
        return "it does not record the versions of its Debian packages"
    changed = [name for name in new_debs if old_debs.get(name, new_debs[name]) != new_debs[name]]
    if not changed or any(deb.is_older(new_debs[name], old_debs[name]) for name in changed):
        return ""
    return f"there are updates for {', '.join(changed)}"


def _parse_debs(text: str) -> dict[str, str]:
    entries = (entry.partition("=") for entry in " ".join(DEBS_PATTERN.findall(text)).split())
    return {name: version for name, _, version in entries}


def find_replaced_file(paths: Iterable[str], built_at: float) -> str:
    """Return the first file that was installed after a release was built, or ""."""
    for path in paths:
        # Package managers set the modification time to the time of their own build.
        with suppress(OSError):
            if Path(path).stat().st_ctime > built_at + 1:
                return path
    return ""


# --- Keep the collation library and extensions of a PostgreSQL server when its package is rebuilt
#
# Another major version of ICU may sort text differently, which corrupts the indexes that use it.


def list_held_packages(conda_files: Iterable[str]) -> list[str]:
    """Return the dependency that holds ICU in its major version, if the files contain it."""
    packages = (LockedPackage(file, "") for file in conda_files)
    return [hold_icu(entry.version) for entry in packages if entry.name == "icu"]


def list_extensions(conda_files: Iterable[str]) -> frozenset[str]:
    packages = {LockedPackage(file, "").name for file in conda_files}
    return frozenset(name for name, package in EXTENSION_PACKAGES.items() if package in packages)


def check_debian_icu(ident: Ident, libraries: Iterable[str], new_plan: str, new: Program) -> None:
    """Raise ConflictError if the Debian packages of a new build have another version of ICU."""
    if not set(DEBIAN_ICU.findall(" ".join(libraries))) <= set(DEBIAN_ICU.findall(new_plan)):
        raise build_collation_error(ident, new)


def build_collation_error(ident: Ident, new: Program) -> ConflictError:
    return ConflictError(
        f"the newest build of {ident.name} {new.version}",
        "needs another version of the collation library ICU, which can corrupt indexes",
        next=UPGRADE_ADVICE,
    )
