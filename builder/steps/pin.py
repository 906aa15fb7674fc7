"""Add missing checksums to a plan and create a missing lock file, for `stead plan pin`.

Sources are downloaded into the source cache, so the next build does not fetch them again. The lock
file is created by the application's own package manager.
"""

from __future__ import annotations

import os
import shlex
from collections.abc import Callable, Collection, Iterable, Mapping
from importlib import import_module
from pathlib import Path, PurePosixPath
from typing import Final

from msgspec import Struct

from builder.conda.lock import LOCK_NAME, get_lock_path
from builder.conda.tools import link_tools
from builder.conda.update import upgrade_lock
from builder.detect.application import Detected
from builder.detect.image.table_text import replace_source
from builder.detect.kinds import detect
from builder.detect.monorepo.plan_location import find_plan
from builder.detect.monorepo.workspace_search import read_application
from builder.image.registry import pin_reference
from builder.plan.accepted_version import INCLUDED_ORIGIN
from builder.plan.conda_dependency import CONDA_PREFIX, CondaDependency
from builder.plan.folder import read_text
from builder.plan.lock_kinds import KINDS, kind_of
from builder.plan.model import Image, Plan
from builder.plan.pinned_text import use_lock
from builder.plan.plan_toml import read_plan
from builder.plan.runtime_series import RUNTIME_PACKAGES
from builder.runtimes.included.provide import choose_conda_versions
from builder.source.hashes import add_missing_hashes
from builder.source.lock_files import maven, python
from builder.source.scheme import FetchContext
from builder.source.tool import extract_error, run_tool
from hart.ident import Ident
from hart.target import Target, host_target
from steadlib.errors import NotFoundError, PlanError, UnavailableError, UsageError
from steadlib.files import translate_os_errors, write_atomic
from steadlib.limits import LOCK_FILE_MAX
from steadlib.text import BYTE_ORDER_MARK, normalize_newlines

# These build dependencies are large, and play no part in creating a lock file.
C_COMPILERS: Final = frozenset({"gcc", "gxx"})


class PinResult(Struct, frozen=True, kw_only=True):
    """The checksums and the lock file that pinning added.

    `plan` is None if the directory contains an application but no plan.
    """

    plan: Path | None
    hashes: Mapping[str, str]
    lock: Path | None
    conda_lock: Path | None = None  # This is set if the file has changed.


def pin(
    directory: Path,
    *,
    cache: Path,
    environ: Mapping[str, str],
    allow_private: bool,
    say: Callable[[str], None],
    targets: Collection[Target] = (),
) -> PinResult:
    """Add the missing checksums and lock file to the plan or application in `directory`.

    Also update its conda-forge packages, for `targets` and the targets that are already locked.
    """

    def upgrade(path: Path, plan: Plan | None) -> Path | None:
        return path if upgrade_lock(path, plan, fetch_context, targets) else None

    try:
        location = find_plan(directory, host_target())
    except NotFoundError:
        fetch_context = FetchContext(
            plan_dir=directory,
            cache=cache,
            environ=environ,
            allow_private=allow_private,
            report=say,
        )
        lock = create_lock(directory.absolute(), fetch_context)
        conda_path = directory / LOCK_NAME
        if lock is None and not contains_lock_file(directory) and not conda_path.exists():
            raise  # The directory has neither a plan nor an application with dependencies.
        return PinResult(plan=None, hashes={}, lock=lock, conda_lock=upgrade(conda_path, None))
    conda_path = get_lock_path(location)
    if location.is_shell and not conda_path.exists():
        raise UsageError(
            str(location.file),
            "is a plan.sh, but only a plan.toml can be pinned",
            next="build the plan; the error message shows the pkg_shasum to add",
        )
    fetch_context = FetchContext(
        plan_dir=location.directory,
        cache=cache,
        environ=environ,
        allow_private=allow_private,
        report=say,
    )
    if location.is_shell:
        return PinResult(
            plan=location.file, hashes={}, lock=None, conda_lock=upgrade(conda_path, None)
        )
    bom, text = read_for_editing(location.file)
    plan = read_plan(text, thing=str(location.file))
    new_text, hashes = add_missing_hashes(text, plan, fetch_context, thing=str(location.file))
    if plan.image and (tag := plan.image.reference) and "@" not in tag:
        reference = pin_reference(tag, fetch_context)
        new_text = replace_source(new_text, Image(reference=reference), thing=str(location.file))
        hashes = {tag: reference.rpartition(":")[2]}
    conda_lock = upgrade(conda_path, plan)
    lock, new_text = add_lock(new_text, plan, location.application, fetch_context)
    if new_text != text:
        write_atomic(
            location.file, (bom + new_text).encode(), mode=location.file.stat().st_mode & 0o777
        )
    return PinResult(plan=location.file, hashes=hashes, lock=lock, conda_lock=conda_lock)


def contains_lock_file(directory: Path) -> bool:
    return directory.is_dir() and any(kind_of(path.name) for path in directory.iterdir())


def read_for_editing(file: Path) -> tuple[str, str]:
    """Return a plan's byte order mark, or "", and its text with LF or CRLF line endings intact."""
    read_text(file)  # This raises an error if the file is not suitable for editing.
    with translate_os_errors(file), file.open(encoding="utf-8", newline="") as stream:
        text = stream.read()
    bom = BYTE_ORDER_MARK if text.startswith(BYTE_ORDER_MARK) else ""
    text = text.removeprefix(BYTE_ORDER_MARK)
    if "\n" not in text:  # The file uses carriage returns alone as line endings.
        text = normalize_newlines(text)
    return bom, text


def add_lock(
    text: str, plan: Plan, application: Path, fetch_context: FetchContext
) -> tuple[Path | None, str]:
    """Create a missing lock file, and return its path and the plan text updated to use it."""
    old_lock = next(
        (lock.path for lock in plan.locks if needs_locking(application / lock.path)), None
    )
    if old_lock is None and plan.locks:
        return None, text  # All lock files are up to date.
    if plan.image or not (old_lock or plan.folders):
        return None, text  # The plan does not package an application directory.
    tools = select_tools(
        fetch_context,
        map(str, (*plan.deps, *plan.conda_deps, *plan.build_deps, *plan.conda_build_deps)),
    )
    lock = create_lock(application, fetch_context, old_lock, tools=tools)
    if lock is None:
        return None, text
    lock_name = str(lock.relative_to(application))
    if lock_name == old_lock or kind_of(lock_name) is None:
        return lock, text  # The plan already names this file, or does not support its format.
    new_text = use_lock(text, old_lock, lock_name)
    if new_text is None:
        raise PlanError(
            "plan.toml",
            "cannot be edited automatically because of its formatting; "
            f'add this line to a [[source]] entry: lock = "{lock_name}"',
        )
    return lock, new_text


def needs_locking(file: Path) -> bool:
    """Return whether a lock file is missing, outdated or a requirements file without hashes."""
    if file.name == maven.LOCK_FILE_NAME and file.is_file():
        # `maven.inputs` raises PlanError if the POM files have changed since they were locked.
        try:
            return not maven.inputs(
                file, FetchContext(plan_dir=file.parent, cache=file.parent, environ={})
            )
        except PlanError:
            return True
    if not file.is_file() or python.describe_outdated(file):
        return True
    return file.suffix == ".txt" and "--hash" not in read_text(file, limit=LOCK_FILE_MAX)


def find_lock_writer(file: str) -> Callable[[Path, FetchContext], Path] | None:
    """Return the function that writes the lock file for a lock file or manifest name.

    Return None if only the package manager's own command can write it.
    """
    kind = kind_of(file) or next(
        (kind for kind in KINDS if PurePosixPath(file).name in kind.manifests), None
    )
    if kind is None:
        return None
    module = import_module(f"builder.source.lock_files.{kind.name}")
    return getattr(module, "pin", None)


def select_tools(context: FetchContext, dependencies: Iterable[str]) -> list[CondaDependency]:
    """Return the conda-forge packages with which to lock. The first one of each name wins."""
    tools: dict[str, CondaDependency] = {}
    for text in dependencies:
        if text.startswith(CONDA_PREFIX):
            tool = CondaDependency.parse(text)
            tools.setdefault(tool.name, tool)
            continue
        ident = Ident.parse(text)
        if ident.origin == INCLUDED_ORIGIN and (name := RUNTIME_PACKAGES.get(ident.name)):
            tools.setdefault(name, CondaDependency(name, choose_conda_versions(ident, context)))
    return [tool for tool in tools.values() if tool.name not in C_COMPILERS]


def create_lock(
    application: Path,
    fetch_context: FetchContext,
    current_lock: str | None = None,
    *,
    tools: Collection[CondaDependency] | None = None,
) -> Path | None:
    """Create the application's lock file with its package manager and return the path.

    Return None if the application already has a lock file or does not need one. `current_lock` is
    the file that the plan currently names as its lock file. `tools` provide the package manager,
    and default to those of a generated plan.
    """
    if current_lock is not None and (write := find_lock_writer(current_lock)):
        with link_tools(tools or (), fetch_context) as context:
            return write(application / current_lock, context)
    detected = detect_application(application)
    file = current_lock or (detected.file if detected and detected.lock_command else None)
    if file is None:
        return None
    if tools is None:
        tools = select_tools(
            fetch_context, (*detected.deps, *detected.toolchain.tools) if detected else ()
        )
    # All members of a workspace share one lock file.
    if detected is not None and detected.workspace is not None and detected.workspace.file:
        application = Path(os.path.normpath(application / detected.workspace.path_to_root))
        file = detected.workspace.file
    if write := find_lock_writer(file):
        with link_tools(tools, fetch_context) as context:
            return write(application / file, context)
    # Never run a `stead` command here, because that would recurse.
    if detected is None or not detected.lock_command or detected.lock_command.startswith("stead "):
        raise NotFoundError(
            f"lock file {file}",
            f"not found in {application}",
            next="create the lock file with the application's package manager",
        )
    fetch_context.report(f"{detected.file}: {detected.lock_command}")
    argv = shlex.split(detected.lock_command)
    with link_tools(tools, fetch_context) as context:
        code, output = run_tool(
            argv, cwd=application, environ=context.environ, install=f"install {argv[0]}"
        )
    if code != 0:
        raise UnavailableError(
            detected.file,
            f"could not be locked: {extract_error(output)}",
            next=detected.lock_command,
        )
    redetected = detect_application(application)  # The command decides the lock file's name.
    return application / redetected.lock_file if redetected and redetected.lock_file else None


def detect_application(directory: Path) -> Detected | None:
    """Detect the kind of application in a directory, ignoring its build results."""
    return detect(read_application(directory, without=[directory / "results"]), kind=None)
