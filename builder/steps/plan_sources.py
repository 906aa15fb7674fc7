"""The fetch, verify and unpack steps, which run first for a plan.toml with sources."""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path

from builder.build_state import Session
from builder.conda.tools import adapt_environ
from builder.execution.environment import select_native
from builder.execution.faults import Fault
from builder.execution.reporter import WARNING_PREFIX, Tee
from builder.plan.private_names import ENV_FILE_NAME, is_example
from builder.plan.source import LockSource, Scheme
from builder.runtimes.packaged_python.add import add_interpreter
from builder.source import folder, lfs
from builder.source.cache import sha256_of
from builder.source.fetch import CachedSource, fetch_source
from builder.source.file_copy import copy_file, copy_with_status
from builder.source.lock_files import locked
from builder.source.scheme import FetchContext
from builder.source.unpack import unpack
from builder.steps.secret_removal.public_part import find_env_secrets
from hart.archive.tree_writer import move_tree, open_staging_dir
from steadlib.errors import ConflictError, PlanError, TrustError
from steadlib.files import translate_os_errors


def prepare_sources(session: Session) -> list[CachedSource]:
    """Fetch, verify and unpack all sources into the build directories, and return the downloads."""
    with session.step("fetch") as log:
        downloads = fetch_all(session, log)
        for lock in session.plan.locks:
            if lock.interpreter:  # The Python interpreter is packaged with the application.
                add_interpreter(
                    lock.python,
                    session.plan_location.application,
                    session.host_paths.out,
                    create_fetch_context(session, log),
                    log.line,
                )
        install_dirs = {
            lock: link_packages(lock, session, log) / locked.INSTALL_DIR
            for lock in session.plan.locks
        }
    with session.step("verify") as log:
        verify(downloads, log)
    with session.step("unpack") as log:
        copy_directories(session, log)
        for lock, directory in install_dirs.items():
            if lock.into is not None:  # The plan asks for the installed packages under $src.
                with stage_source(session, lock.path, lock.into) as destination:
                    shutil.copytree(
                        directory,
                        destination,
                        symlinks=True,
                        dirs_exist_ok=True,
                        copy_function=copy_with_status,
                    )
                log.line(f"{lock.path}: installed packages into {lock.into}")
        unpack_all(session, downloads, log)
    return downloads


def check_lfs_pointers(session: Session, downloads: list[CachedSource]) -> None:
    """Report the LFS pointers of Git sources that the plan has neither replaced nor removed."""
    for download in downloads:
        if download.pin.scheme is not Scheme.GIT:
            continue
        from builder.source.git import find_lfs_pointers  # Few plans have such a source.

        directory = session.host_paths.src / download.source.into
        names = find_lfs_pointers(download.path)
        if pointers := [name for name in names if lfs.is_pointer_file(directory / name)]:
            session.reporter.fault(
                Fault.MISSING_FILES,
                f"{download.pin.locator} has Git LFS pointers without their content: "
                f"{folder.abbreviate_names(pointers)}; git sources do not support Git LFS, so add "
                "these files as separate sources, or remove them in [steps] prepare",
            )


@contextmanager
def stage_source(session: Session, name: str, into: str) -> Iterator[Path]:
    """Yield an empty directory, and then move its contents over those of `$src/into`.

    A direct copy would follow the symlinks of earlier sources.
    """
    src = session.host_paths.src
    with open_staging_dir(src.parent) as staging_dir:
        yield staging_dir
        move_tree(staging_dir, src, into, thing=f"source {name}", replace=True)


def fetch_all(session: Session, log: Tee) -> list[CachedSource]:
    """Download all sources. Report those without a checksum in a single PlanError."""
    downloads: list[CachedSource] = []
    unpinned: list[PlanError] = []
    for source in session.plan.sources:
        try:
            downloads.append(fetch_source(source, session.fetch_context, log.line))
        except PlanError as error:
            if "sha256" not in error.data:
                raise
            unpinned.append(error)
    if len(unpinned) == 1:
        raise unpinned[0]
    if unpinned:
        listing = "".join(
            f'\n  {error.thing}: sha256 = "{error.data["sha256"]}"' for error in unpinned
        )
        raise PlanError(
            f"{len(unpinned)} sources",
            f"have no sha256, so the downloads cannot be verified{listing}",
            next=f"if you trust the downloaded files: {session.fetch_context.pin_command}",
            sources={error.thing: error.data["sha256"] for error in unpinned},
        )
    return downloads


def link_packages(lock: LockSource, session: Session, log: Tee) -> Path:
    """Fetch a lock file's packages, link their directory into $sources and return it."""
    lock_kind, package_dir = locked.fetch_locked_packages(
        lock, session.plan_location.application, create_fetch_context(session, log), log.line
    )
    link = session.host_paths.sources / lock_kind
    if link.exists():
        raise ConflictError(
            f"lock file {lock.path}",
            f"the plan already has a lock file for {lock_kind}",
            next="remove one of the two lock files from the plan",
        )
    with translate_os_errors(link):
        if session.sandbox is None:  # Only the sandbox keeps the steps from changing the cache.
            shutil.copytree(package_dir, link, symlinks=True, copy_function=copy_with_status)
        else:
            link.symlink_to(package_dir)
        if (package_dir / locked.LISTING_FILE).is_file():
            link.with_suffix(".txt").symlink_to(package_dir / locked.LISTING_FILE)
    return package_dir


def create_fetch_context(session: Session, log: Tee) -> FetchContext:
    """Return a fetch context that uses the same package managers and Python as the steps."""
    environ = dict(session.fetch_context.environ) | {"PATH": session.step_environment()["PATH"]}
    dependencies = session.dependencies
    for package in select_native((*dependencies.run_closure, *dependencies.build_closure)):
        if package.metadata.has_relocations:
            environ = adapt_environ(environ, package.path, package.metadata.runtime_environment)
    return replace(session.fetch_context, environ=environ, report=log.line)


def copy_directories(session: Session, log: Tee) -> None:
    """Copy the application's directories into $src."""
    for source in session.plan.folders:
        # The plan directories are not part of the application.
        plan_dirs = (session.plan_location.directory, session.plan_location.application / "habitat")
        excluded = (*session.options.output_dirs, *plan_dirs)
        with stage_source(session, source.path, source.into) as destination:
            selection = folder.copy_folder_source(
                source,
                session.plan_location.application,
                destination,
                without=excluded,
                complete=session.options.chosen,
            )
        log.line(f"directory {source.path}: copied {len(selection.files)} files into {source.into}")
        for path in selection.files:
            # A .env file is copied only if Git tracks it or the plan includes it.
            if (
                ENV_FILE_NAME.fullmatch(path.name.lower())
                and not is_example(path.name)
                and path.is_file()
            ):
                session.secrets.update(find_env_secrets(path.read_text("utf-8", "replace")))
        note, warning = folder.describe_selection(source, selection)
        if note:
            session.reporter.note(note)
        if warning:
            log.line(f"{WARNING_PREFIX}{warning}")
        for warning in folder.describe_missing_content(
            folder.resolve_source_dir(source, session.plan_location.application), selection
        ):
            log.line(warning)
            session.reporter.fault(Fault.MISSING_FILES, warning)


def verify(downloads: list[CachedSource], log: Tee) -> None:
    """Verify every cached source against its checksum."""
    for download in downloads:
        actual = sha256_of(download.path)
        if actual != download.sha256:
            raise TrustError(
                str(download.pin),
                f"checksum mismatch in the source cache: expected {download.sha256}, got {actual}",
                next=f"rm {download.path}",
            )
        log.line(f"{download.filename}: sha256 {actual}")


def unpack_all(session: Session, downloads: list[CachedSource], log: Tee) -> None:
    """Copy every source into $sources, then unpack or copy it into $src."""
    names: set[str] = set()
    for download in downloads:
        if download.filename in names:
            raise ConflictError(
                f"source {download.filename}",
                "has the same name as another source",
                next='rename one of the sources with filename = "…"',
            )
        names.add(download.filename)
        copy = session.host_paths.sources / download.filename
        with translate_os_errors(copy):
            copy_file(download.path, copy)
        src, into = session.host_paths.src, download.source.into
        if download.pin.unpacks(download.filename):
            strip = download.pin.strip
            if strip is None and download.filename.endswith(".whl"):
                strip = 0  # A wheel's top-level directory is part of its content.
            count = unpack(copy, src, into, name=download.filename, strip=strip, warn=log.advise)
            log.line(f"{download.filename}: extracted {count} entries into {into}")
        else:
            with stage_source(session, download.filename, into) as destination:
                copy_file(copy, destination / download.filename)
                # A replacement for a script, such as config.guess, stays executable.
                replaced = src / into / download.filename
                if not replaced.is_symlink() and replaced.is_file():
                    shutil.copymode(replaced, destination / download.filename)
            log.line(f"{download.filename}: copied into {into}")
