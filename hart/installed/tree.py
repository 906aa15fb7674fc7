"""Manage the packages installed in `<root>/pkgs/ORIGIN/NAME/VERSION/RELEASE`.

A package is identified by its ident, `ORIGIN/NAME/VERSION/RELEASE`, and is installed from an
artifact, which is a signed `.hart` file. Its metadata is stored in small text files (metafiles).

A release is either complete or absent, so readers need no lock. An install holds a shared lock
while it checks dependencies and renames the release into place. An uninstall holds an exclusive
lock.

An artifact is opened only once. Its signature is verified, and the payload is then extracted from
the same descriptor and hashed again. A package is installed after its transitive dependencies
(TDEPS) and removed before them. Packages for other targets are ignored.

See admission.py for the preconditions, payload.py for extraction and `depot/client/install.py` for
downloads. Callers run the hooks: the install hook if `install_hooks_due` says so, and the uninstall
hook in the `farewell` callback of `uninstall`.

A parameter named `wanted` is an ident to search for, which may omit the version and the release.
"""

from __future__ import annotations

import fcntl
import io
import os
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager, nullcontext, suppress
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import BinaryIO, Final

from hart import closure, file_list, metafiles
from hart.archive.extract import announced, read_metafiles
from hart.artifact import Trust, Verified, authorise_key, verify
from hart.file_list import Problem
from hart.ident import Ident
from hart.image.settings import read_image_settings
from hart.installed import garbage
from hart.installed.added_files import find_added_files, find_modified_data_files
from hart.installed.admission import check_host, check_signer, not_installed, refused
from hart.installed.c_library import (
    get_host_glibc,
    get_host_glibcxx,
    parse_required_glibc,
    require_glibc,
    require_glibcxx,
)
from hart.installed.garbage import Kept, dependants
from hart.installed.host_environment import add_ca_variables
from hart.installed.payload import unpack
from hart.installed.pins import find_running_releases, restorable_releases, supervisor_pins
from hart.installed.relocation import relocate, restore_originals, translate_checksums
from hart.installed.rename import rename_directory
from hart.installed.staging import Staging, new_name, prune, remove, sweep
from hart.metafiles import Metadata
from hart.root import DEFAULT_ROOT, Root
from hart.runtime.database_data import select_releases_for_data
from hart.target import Target, host_target
from hart.version import ident_key
from steadlib.errors import (
    ConflictError,
    FormatError,
    InputError,
    NotFoundError,
    StorageError,
    TrustError,
)
from steadlib.files import (
    descend,
    make_dirs,
    make_world_readable,
    open_regular,
    translate_os_errors,
)
from steadlib.limits import FILES_LIST_MAX

# Size limit in bytes of INSTALL_HOOK_STATUS, which holds one exit code.
HOOK_STATUS_MAX: Final = 16
__all__ = [
    "InstalledPackage",
    "InstalledTree",
    "Problem",
    "Removed",
    "install_hooks_due",
    "open_regular",
]

# The lock file in pkgs/. It cannot clash with an origin, which never starts with a dot.
LOCK = ".lock"


@dataclass(frozen=True, slots=True, kw_only=True)
class InstalledPackage:
    """An installed release. The paths in its metadata are adjusted to this host's root."""

    ident: Ident
    path: Path
    metadata: Metadata


@dataclass(frozen=True, slots=True, kw_only=True)
class Removed:
    """The result of an uninstall.

    `packages` lists, in order, the packages that were removed, or that would be in a dry run.
    `kept` lists the requested packages that remain installed.
    """

    packages: tuple[Ident, ...]
    kept: tuple[Kept, ...]
    dry_run: bool


# These aliases are needed because InstalledTree.list shadows the builtin.
type Packages = list[InstalledPackage]
type Problems = list[Problem]
type Paths = list[Path]


class InstalledTree:
    """The packages installed under one root. Nothing is cached between calls."""

    def __init__(self, root: Root, target: Target | None = None) -> None:
        self.root = root
        self.target = target or host_target()  # A cross-build also installs for another target.

    # Queries

    def list(self, wanted: Ident | None = None) -> Packages:
        """Return the packages that match `wanted`, oldest first, skipping damaged releases."""
        loaded = (self._load(ident) for ident in sorted(self._iter_idents(wanted), key=ident_key))
        return [package for package in loaded if package is not None]

    def list_directories(self) -> set[Ident]:
        """Return the idents of all release directories, including damaged releases."""
        return set(self._iter_idents(None))

    def find(self, wanted: Ident) -> InstalledPackage | None:
        """Return the newest installed package that matches `wanted`, or None."""
        for ident in sorted(self._iter_idents(wanted), key=ident_key, reverse=True):
            if package := self._load(ident):
                return package
        return None

    def get(self, wanted: Ident) -> InstalledPackage:
        """Return the newest match, or raise a NotFoundError that suggests installing it."""
        if package := self.find(wanted):
            return package
        raise self.missing(wanted, f"stead pkg install {wanted}")

    def missing(self, wanted: Ident, following: str) -> NotFoundError:
        """Return the error for a missing package, suggesting the command `following`."""
        return not_installed(wanted, self.root, [*self._iter_idents(None)], following)

    def closure(self, package: InstalledPackage) -> Packages:
        """Return the package and its dependencies in TDEPS order.

        Raise NotFoundError if a dependency is not installed.
        """
        self._require_dependencies(package.metadata)
        return [package, *(self.get(ident) for ident in package.metadata.tdeps)]

    def environment(
        self, package: InstalledPackage, inherited: Mapping[str, str]
    ) -> dict[str, str]:
        """Return the full environment for running one of the package's programs."""
        environ = closure.environment(self.complete_metadata(package), inherited)
        # An image has its own CAs, and cannot read the host's.
        return environ if read_image_settings(package.metadata) else add_ca_variables(environ)

    def complete_metadata(self, package: InstalledPackage) -> Metadata:
        """Return the package's metadata with RUNTIME_PATH filled in.

        Packages built before 2017 lack it, so it is computed from the PATH of their dependencies.
        """
        if package.metadata.runtime_path:
            return package.metadata
        deps = [dependency.metadata for dependency in self.closure(package)[1:]]
        return replace(
            package.metadata, runtime_path=closure.runtime_path(package.metadata.path, (), deps)
        )

    def dependants(self, ident: Ident, *, transitive: bool = False) -> Packages:
        """Return the installed packages that depend on `ident`, optionally transitively."""
        packages = self.list()
        dependencies_by_ident = {
            package.ident: package.metadata.tdeps if transitive else package.metadata.deps
            for package in packages
        }
        dependent_idents = set(dependants(ident, dependencies_by_ident, dependencies_by_ident))
        return [package for package in packages if package.ident in dependent_idents]

    def provides(
        self, filename: str, wanted: Ident | None = None
    ) -> Iterator[tuple[InstalledPackage, Path]]:
        """Yield (package, path) for each installed file or file link named `filename`."""
        for package in self.list(wanted):
            for directory, subdirectories, names in os.walk(package.path):
                subdirectories.sort()
                if filename in names:
                    yield package, Path(directory, filename)

    def verify(
        self,
        package: InstalledPackage,
        trust: Trust,
        *,
        pause: Callable[[int], None] = lambda _: None,
    ) -> Problems:
        """Verify a release against its signed FILES list, and return the problems.

        If the key is unknown, the exception from `trust` propagates. `pause` is called with the
        size of each hashed block, which lets background checks limit their rate.
        """
        subject = f"package {package.ident}"
        with translate_os_errors(package.path):
            try:
                signed = metafiles.read_bounded(package.path / "FILES", FILES_LIST_MAX)
                if signed is None:
                    return [Problem("FILES", file_list.NO_LIST_MESSAGE)]
                stream = io.BytesIO(signed)
                verified = verify(stream, trust, thing=f"FILES of {package.ident}")
                authorise_key(verified.header.key, package.ident)
                build_root = package.metadata.build_root or str(DEFAULT_ROOT)
                prefix = f"{build_root.rstrip('/')}/pkgs/{package.ident}"
                listed = file_list.parse_files_list(stream.read(), prefix, thing=subject)
                listed = translate_checksums(package.path, package.metadata, listed)
            except (TrustError, InputError) as error:
                return [Problem("FILES", error.cause)]
            return file_list.compare(package.path, listed, pause)

    # Installation and removal

    def install(
        self,
        artifact: Path,
        trust: Trust,
        *,
        expect: Ident | None = None,
        report: Callable[[str], None] | None = None,
        again: bool = False,
    ) -> InstalledPackage:
        """Install an artifact whose dependencies are already installed.

        An installed release is left unchanged unless `again` is true, in which case all its files
        are reinstalled. Running processes keep the old files open, and files added after
        installation are preserved. `report` receives warnings.

        Raise TrustError for an invalid signature or an unexpected package, UsageError for a wrong
        target or root, NotFoundError for missing dependencies, and StorageError for disk errors.
        """
        with open_regular(artifact) as stream:
            return self.install_stream(
                stream, trust, thing=str(artifact), expect=expect, report=report, again=again
            )

    def install_stream(
        self,
        stream: BinaryIO,
        trust: Trust,
        *,
        thing: str,
        expect: Ident | None = None,
        report: Callable[[str], None] | None = None,
        again: bool = False,
        previous: InstalledPackage | None = None,
        verified: Verified | None = None,
    ) -> InstalledPackage:
        """Install an artifact from an open file. See `install`.

        `thing` names the artifact in error messages. If `previous` is given, the stream is a patch
        against that release. A caller that has already called `verify` with this stream and `trust`
        can pass the result as `verified`.
        """
        if not verified:
            # Skip the archive's blocks for now, because each is verified when it is read.
            verified = verify(stream, trust, thing=thing, whole=False)
        stream.seek(verified.header.payload_offset)
        # The start of the archive reveals the ident, which is checked before anything is extracted.
        announcement = announced(stream, thing=thing, index=verified.index)
        check_signer(verified.header.key, announcement.ident, expect)
        existing = self._read_if_complete(announcement.ident)
        if existing is not None and not again:
            make_world_readable(existing.path.parent, self.root.pkgs)
            return existing
        # If the metafiles come first in the archive, check the package before extracting it.
        if announcement.metafiles_first:
            stream.seek(verified.header.payload_offset)
            self._check_installable(
                metafiles.parse(read_metafiles(stream, thing=thing, index=verified.index))
            )
        self.sweep_temporary()
        base = restore_originals(previous.path, previous.metadata) if previous else nullcontext()
        try:
            with (
                base as originals,
                Staging.beside(self.root.package(announcement.ident)) as staging,
            ):
                make_world_readable(staging.path.parent, self.root.pkgs)
                stream.seek(verified.header.payload_offset)
                unpack(
                    stream,
                    verified,
                    staging.path,
                    announcement.ident,
                    root=self.root,
                    report=report,
                    previous=originals,
                )
                metadata = self._check_extracted(staging, announcement.ident, subject=thing)
                relocate(staging.path, metadata, self.root.package(metadata.ident))
                staging.sync()
                return self._commit_staging(staging, metadata, reinstall=again)
        finally:
            # A failed installation must not leave empty parent directories behind.
            prune(self.root.package(announcement.ident).parent, self.root.pkgs)

    def uninstall(
        self,
        wanted: Ident,
        *,
        pinned: Collection[Ident] = (),
        dry_run: bool = False,
        exclude: Collection[Ident] = (),
        keep_latest: int | None = None,
        no_deps: bool = False,
        farewell: Callable[[InstalledPackage], None] | None = None,
        delete_added: bool = False,
        also: Collection[Ident] = (),
    ) -> Removed:
        """Remove a package and those of its dependencies that no other package needs.

        For `wanted` and each ident in `also`, remove the newest matching release. If `keep_latest`
        is given, remove all but that many of the newest releases instead. Packages in the
        supervisor's specs are pinned. A package that contains files added after installation is
        kept unless `delete_added` is true.

        `farewell` is called before the last release of a package is removed. It runs under the
        lock, so no dependent can be installed concurrently. If it raises an exception, that package
        and the remaining ones stay installed.

        Raise ConflictError if other packages depend on a requested package. With `keep_latest`,
        such a package is skipped and reported in `kept` instead.
        """
        for requested_ident in (wanted, *also):
            # Check this before taking the lock, because locking creates directories.
            if self.find(requested_ident) is None:
                raise self.missing(requested_ident, "stead pkg list")
        with self._locked(exclusive=True):
            packages = self.list()
            installed = [package.ident for package in packages]
            targets = {
                target
                for query in (wanted, *also)
                for target in garbage.requested(installed, query, keep_latest)
            }
            dependencies = _map_dependencies(packages)
            all_pinned = {*pinned, *supervisor_pins(self.root, installed)}
            # A release that a rollback could restore is kept, unless an ident selected it directly.
            # With `keep_latest`, no release counts as selected directly.
            explicit_targets: set[Ident] = targets if keep_latest is None else set()
            make_plan = partial(
                garbage.plan,
                dependencies,
                targets,
                pinned=all_pinned,
                exclude=exclude,
                restorable=restorable_releases(self.root) - explicit_targets,
                no_deps=no_deps,
            )
            plan = make_plan()
            # A package with added files stays, and so do its dependencies, which needs a new plan.
            if not delete_added and (added := self._find_added_files(plan.remove)):
                plan = make_plan(added=added)
            for kept_package in plan.kept:
                if kept_package.ident in explicit_targets:
                    raise refused(kept_package)
            if not dry_run:
                self._remove_in_order(plan.remove, packages, before_last_release=farewell)
        return Removed(packages=plan.remove, kept=plan.kept, dry_run=dry_run)

    def remove_unused(self, idents: Collection[Ident]) -> tuple[Ident, ...]:
        """Remove the given releases, but not their dependencies, without running hooks.

        See `plan_unused` for the releases that are skipped.
        """
        with self._locked(exclusive=True):
            removed = self.plan_unused(idents).remove
            for ident in removed:
                self._remove(ident)
        return removed

    def plan_unused(
        self, idents: Collection[Ident], *, pinned: Collection[Ident] = ()
    ) -> garbage.RemovalPlan:
        """Plan an automatic removal of the given releases.

        A release is skipped if another package, the supervisor, a running process or a database's
        data needs it, or if it contains files added after installation. While a pinned release is
        damaged, its dependencies are unknown, so only other releases of that package are removed.
        """
        if not idents:
            return garbage.RemovalPlan((), ())
        dependencies = _map_dependencies(self.list())
        pins = {*pinned, *supervisor_pins(self.root, list(dependencies))}
        pins |= select_releases_for_data(self.root, dependencies)
        damaged = (pins & self.list_directories()) - dependencies.keys()
        targets = [
            ident
            for ident in idents
            if ident in dependencies and all(ident.family == other.family for other in damaged)
        ]
        make_plan = partial(garbage.plan, dependencies, targets, no_deps=True)
        if not (plan := make_plan(pinned=pins)).remove:
            return plan
        pins |= find_running_releases(self.root, plan.remove)
        return make_plan(pinned=pins, added=self._find_added_files(make_plan(pinned=pins).remove))

    def retire(self, idents: Iterable[Ident], *, only_if: Callable[[], bool]) -> bool:
        """Uninstall releases without waiting, and leave their files to `sweep_temporary`.

        Return False and change nothing if another process holds the lock, or if `only_if`, which
        is called under the lock, returns False.
        """
        with suppress(BlockingIOError), self._locked(exclusive=True, wait=False):
            if only_if():
                for path in map(self.root.package, idents):
                    with translate_os_errors(path):
                        rename_directory(path, new_name(path))
                return True
        return False

    def pause_removals(self) -> AbstractContextManager[None]:
        return self._locked(exclusive=False)

    def sweep_temporary(self) -> Paths:
        """Remove the staging directories left by killed processes, and return their paths."""
        return sweep(self.root.pkgs)

    # Helpers

    def _check_extracted(self, staging: Staging, ident: Ident, *, subject: str) -> Metadata:
        """Check that the extracted release is `ident` and installable, and return its metadata."""
        metadata = metafiles.read(staging.path)
        if metadata.ident != ident:
            raise FormatError(
                subject,
                f"IDENT is {metadata.ident}, but the archive paths belong to {ident}",
            )
        self._check_installable(metadata)
        return metadata

    def _remove_in_order(
        self,
        idents: tuple[Ident, ...],
        installed: Packages,
        *,
        before_last_release: Callable[[InstalledPackage], None] | None,
    ) -> None:
        """Remove releases, calling `before_last_release` before a package disappears entirely."""
        last_releases = garbage.last_of_their_name([package.ident for package in installed], idents)
        packages_by_ident = {package.ident: package for package in installed}
        for ident in idents:
            if before_last_release is not None and ident in last_releases:
                before_last_release(packages_by_ident[ident])
            self._remove(ident)

    def _find_added_files(self, idents: Iterable[Ident]) -> dict[Ident, tuple[str, ...]]:
        """Return the files added after installation, for each release that has any."""
        return {
            ident: files
            for ident in idents
            if (files := find_added_files(self.root.package(ident), ident))
        }

    def _iter_idents(self, wanted: Ident | None) -> Iterator[Ident]:
        """Yield the idents of the matching release directories, including incomplete ones."""
        parts = ("*", "*", "*", "*")
        if wanted is not None:
            parts = (wanted.origin, wanted.name, wanted.version or "*", wanted.release or "*")
        with translate_os_errors(self.root.pkgs):
            for names in descend(self.root.pkgs, parts):
                try:
                    yield Ident(*names)
                except FormatError:
                    continue  # The directory is not a package.

    def _load(self, ident: Ident) -> InstalledPackage | None:
        """Load a release, or return None if it is missing, damaged or for another target."""
        package = self._read_for_any_target(ident)
        return package if package is not None and package.metadata.target == self.target else None

    def _read_for_any_target(self, ident: Ident) -> InstalledPackage | None:
        path = self.root.package(ident)
        try:
            metadata = metafiles.read(path, self.root)
        except InputError, NotFoundError:
            return None
        if metadata.ident != ident:
            return None
        return InstalledPackage(ident=ident, path=path, metadata=metadata)

    def _read_if_complete(self, ident: Ident) -> InstalledPackage | None:
        """Return a release if it is completely installed, and otherwise None.

        Raise ConflictError if it is installed for another target.
        """
        package = self._read_for_any_target(ident)
        if package is not None and package.metadata.target != self.target:
            raise ConflictError(
                f"package {ident}",
                f"is installed for {package.metadata.target} under {self.root.path}",
                reason="other_target",
            )
        return package

    def _check_installable(self, metadata: Metadata) -> None:
        """Check that the package suits this host and root, and has its dependencies."""
        check_host(metadata, self.target, self.root)
        require_glibc(metadata.ident, parse_required_glibc(metadata.manifest), get_host_glibc())
        require_glibcxx(metadata.ident, metadata.manifest, get_host_glibcxx())
        self._require_dependencies(metadata)

    def _require_dependencies(self, metadata: Metadata) -> None:
        """Raise NotFoundError unless the package's dependencies are installed."""
        missing = [ident for ident in metadata.tdeps if self._load(ident) is None]
        if missing:
            raise NotFoundError(
                f"package {metadata.ident}",
                f"has missing dependencies: {', '.join(map(str, missing))}",
                next=f"stead pkg install {metadata.ident}",
                missing=[str(ident) for ident in missing],
            )

    def _commit_staging(
        self, staging: Staging, metadata: Metadata, *, reinstall: bool
    ) -> InstalledPackage:
        """Check the dependencies and rename the release into place, under the shared lock.

        Another process may have installed the release in the meantime. The files of an existing
        release are replaced if it is damaged or if `reinstall` is true.
        """
        release = self.root.package(metadata.ident)
        with self._locked(exclusive=False):
            self._require_dependencies(metadata)
            was_renamed = staging.become(release)
            if not was_renamed and (reinstall or self._read_if_complete(metadata.ident) is None):
                staging.replace(release, find_modified_data_files(release, metadata.ident))
            package = self._read_if_complete(metadata.ident)
        if package is None:
            raise StorageError(
                str(release),
                "cannot be replaced, so the release is still damaged or incomplete",
                next=f"move the directory out of the way: mv {release} /tmp",
            )
        return package

    def _remove(self, ident: Ident) -> None:
        remove(self.root.package(ident), self.root.pkgs)

    @contextmanager
    def _locked(self, *, exclusive: bool, wait: bool = True) -> Iterator[None]:
        make_dirs(self.root.pkgs, mode=0o755)
        path = self.root.pkgs / LOCK
        with translate_os_errors(path):
            # The file is private because any user who can read it can lock it.
            fd = os.open(path, os.O_RDWR | os.O_CREAT | os.O_NOFOLLOW | os.O_CLOEXEC, 0o600)
        try:
            mode = fcntl.LOCK_EX if exclusive else fcntl.LOCK_SH
            fcntl.flock(fd, mode if wait else mode | fcntl.LOCK_NB)
            yield
        finally:
            os.close(fd)


def _map_dependencies(packages: Packages) -> dict[Ident, set[Ident]]:
    """Map the ident of each package to its direct and transitive dependencies."""
    return {
        package.ident: {*package.metadata.deps, *package.metadata.tdeps} for package in packages
    }


def install_hooks_due(package: InstalledPackage) -> bool:
    """Return whether the package has an install hook that has not yet succeeded."""
    if not (package.path / "hooks" / "install").is_file():
        return False
    status = metafiles.read_bounded(package.path / "INSTALL_HOOK_STATUS", HOOK_STATUS_MAX)
    return status is None or status.strip() != b"0"
