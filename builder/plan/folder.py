"""Locate a plan and read the files in its directory that go into the package.

The plan is a plan.toml or plan.sh file in DIR/TARGET/, DIR/habitat/TARGET/, DIR/ or DIR/habitat/.
TARGET is a platform such as x86_64-linux. The target-specific directories take precedence.

The other files are default.toml, hooks/, config/, config_install/ and the configuration schema. A
hook is named after its file, without the last extension. Files created by editors, Git and desktop
environments are ignored.

Byte order marks are removed. Windows line endings are converted, except in configuration files.
Symlinks must not point outside the plan directory.
"""

from __future__ import annotations

import codecs
import os
import shlex
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass, field
from hashlib import blake2b, file_digest
from pathlib import Path
from typing import Final

import steadlib.files
from hart.editor_files import is_editor_file
from hart.target import Target
from steadlib.errors import DeniedError, FormatError, LimitError, NotFoundError, PlanError
from steadlib.files import is_absent, is_visible_dir, translate_os_errors
from steadlib.limits import MIB, PLAN_FILES_MAX, PLAN_MAX
from steadlib.spelling import find_intended_name
from steadlib.text import normalize_newlines

# The size limit for the hooks, configuration and local files that are hashed or copied from a plan
# directory.
PLAN_TREE_MAX: Final = 64 * MIB
PLAN_NAMES = ("plan.toml", "plan.sh")
# The files and subdirectories that have a meaning in a plan directory.
FILES = ("default.toml", "service.toml", "build.toml")
FOLDERS = ("hooks", "config", "config_install", "tests")
CHECKS = "checks.toml"
FLEET_STATE_DIR: Final = ".stead"  # The state and the keys of a fleet that runs on this machine.
# These directories are never part of a build's input.
NOT_OF_THE_PLAN = (".git", ".hg", ".svn", FLEET_STATE_DIR, "__pycache__")


@dataclass(frozen=True, slots=True)
class PlanPlace:
    """The location of a plan.

    `directory` contains the plan, and `context` is the directory given on the command line. Both
    paths are absolute. `detected` is the application directory if the plan was generated for this
    build only.
    """

    file: Path
    directory: Path
    context: Path
    detected: Path | None = None

    @property
    def is_shell(self) -> bool:
        return self.file.name == "plan.sh"

    @property
    def application(self) -> Path:
        """The root directory of the application.

        This is the parent of `habitat` if the plan is in or under that directory. Otherwise, it is
        the plan directory.
        """
        if self.detected is not None:
            return self.detected
        folder = self.directory.parent if self.directory.name in tuple(Target) else self.directory
        for candidate in (folder, folder.parent):
            if candidate.name == "habitat":
                return candidate.parent
        return folder


@dataclass(frozen=True, slots=True)
class Folder:
    """The contents of a plan directory, with files keyed by their names in the package."""

    default_toml: str | None
    schema: str | None
    hooks: dict[str, bytes]
    hook_files: dict[str, str]  # Maps each hook to its original file name, for use in messages.
    config: dict[str, bytes]
    config_install: dict[str, bytes]
    service_toml: str | None = None  # The service settings for which plan.sh has no variables.
    checks: str | None = None  # The contents of tests/checks.toml, which tests the running service.
    stead_only: tuple[str, ...] = ()  # The templates that Habitat's supervisor can't render.
    # Maps misnamed files, which are ignored, to their correct names.
    misnamed: Mapping[str, str] = field(default_factory=dict)
    build_toml: str | None = None  # The equivalent of the [build] table for a plan.sh.


def locate(context: Path, target: str) -> PlanPlace:
    """Locate the plan, given either a directory or the path of the plan file."""
    # Unlike resolve(), this keeps symlinks, so messages show the path as the user typed it.
    context = Path(os.path.abspath(context))  # noqa: PTH100
    if context.is_file() and context.name in PLAN_NAMES:
        return PlanPlace(file=context, directory=context.parent, context=context.parent)
    if not context.is_dir():
        raise NotFoundError(
            str(context), "no such directory", next="to create a plan: stead plan init NAME"
        )
    for folders in (
        (context / target, context / "habitat" / target),
        (context, context / "habitat"),
    ):
        plans = [
            folder / name for folder in folders for name in PLAN_NAMES if (folder / name).is_file()
        ]
        if len(plans) > 1:
            listing = ", ".join(str(path.relative_to(context)) for path in plans)
            raise PlanError(
                str(context),
                f"has more than one plan: {listing}",
                next="specify the path of one plan, or remove the others",
            )
        if plans:
            return PlanPlace(file=plans[0], directory=plans[0].parent, context=context)
    # There is no plan. Report a file with nearly the right name, if there is one.
    for folder in (context, context / "habitat"):
        for name, correct_name in misnamed_files(folder, PLAN_NAMES).items():
            move = shlex.join(["mv", str(folder / name), str(folder / correct_name)])
            raise PlanError(
                str(folder / name), f"is ignored because it must be named {correct_name}", next=move
            )
    raise NotFoundError(
        str(context), "has no plan.toml or plan.sh", next="to create a plan: stead plan init"
    )


def read_text(path: Path, *, limit: int = PLAN_MAX) -> str:
    """Read a text file of a plan, raising PlanError with its encoding if it isn't UTF-8."""
    try:
        return steadlib.files.read_text(path, limit=limit)
    except FormatError as error:
        raise PlanError(
            error.thing, error.cause, next=error.next, error_code=error.error_code, **error.data
        ) from error


def read_folder(directory: Path, *, schema_file: str) -> Folder:
    """Read the files in a plan directory."""
    hooks: dict[str, bytes] = {}
    hook_files: dict[str, str] = {}
    for name, data in read_tree(directory, "hooks").items():
        hook = name.rsplit(".", 1)[0]
        if "/" in name or name.startswith("."):
            continue
        if hook in hooks:
            raise PlanError(
                str(directory / "hooks"),
                f"{hook_files[hook]} and {name} both define the {hook} hook",
                next="remove one of them",
            )
        # Shells can't handle Windows line endings.
        hooks[hook] = normalize_newlines(data)
        hook_files[hook] = name
    return Folder(
        default_toml=read_optional(directory, "default.toml"),
        schema=read_optional(directory, schema_file),
        hooks=hooks,
        hook_files=hook_files,
        config=read_tree(directory, "config"),
        config_install=read_tree(directory, "config_install"),
        service_toml=read_optional(directory, "service.toml"),
        build_toml=read_optional(directory, "build.toml"),
        checks=read_optional(directory, "tests/checks.toml"),
        misnamed={
            **misnamed_files(directory, (*FILES, *FOLDERS, schema_file)),
            **misnamed_files(directory, (CHECKS,), below="tests/"),
        },
    )


def misnamed_files(directory: Path, known: Collection[str], *, below: str = "") -> dict[str, str]:
    """Map the files whose names nearly match a `known` name to their correct names.

    `below` is the subdirectory to search, with a trailing slash. In `tests/`, this also covers
    names of the form NAME.checks.toml.
    """
    folder = directory / below
    corrections: dict[str, str] = {}
    names = sorted(path.name for path in folder.iterdir()) if is_visible_dir(folder) else []
    for name in names:
        # The prefix is "tls." for tls.checks.toml, and empty if the name has no such suffix.
        prefix = name[: name.lower().rfind(f".{CHECKS}") + 1] if below else ""
        correct_name = find_intended_name(name.removeprefix(prefix), known)
        if correct_name and prefix + correct_name not in names:
            corrections[below + name] = below + prefix + correct_name
    return corrections


def read_optional(directory: Path, name: str) -> str | None:
    """Return a file's contents, or None if it is absent.

    Raise PlanError if it is a broken symlink.
    """
    path = directory / name
    if is_absent(path):
        return None
    stay_inside(path, directory)
    if not path.is_file():
        raise PlanError(
            str(path),
            "is not a regular file or a symlink to a regular file",
            next=f"replace it with a file, or remove it; to inspect it: ls -ld {path}",
        )
    return read_text(path)


def read_tree(directory: Path, name: str) -> dict[str, bytes]:
    """Return the files under a plan subdirectory in sorted order, keyed by relative path."""
    root = directory / name
    if not root.is_dir():
        if root.is_symlink() and not root.exists():
            raise PlanError(
                str(root),
                "is a broken symlink",
                next=f"restore the target, or remove the symlink; to inspect it: ls -ld {root}",
            )
        return {}
    files: dict[str, bytes] = {}
    total = 0
    for path in walk(root, names=NOT_OF_THE_PLAN):
        if is_editor_file(path.name):
            continue
        stay_inside(path, directory)
        if not path.is_file():
            raise PlanError(
                str(path),
                "is not a regular file, so it cannot be part of a package",
                next=f"ls -l {path}",
                reason="not_a_file",
            )
        with translate_os_errors(path), path.open("rb") as stream:
            data = stream.read(PLAN_TREE_MAX + 1)
        total += len(data)
        if total > PLAN_TREE_MAX:
            raise LimitError(str(root), f"is larger than {PLAN_TREE_MAX} bytes")
        files[str(path.relative_to(root))] = data.removeprefix(codecs.BOM_UTF8)
    return files


def walk(
    top: Path, *, without: Collection[Path] = (), names: Collection[str] = ()
) -> Iterator[Path]:
    """Yield the files and symlinks under a directory in a deterministic order.

    Skip directories whose path is in `without` or whose name is in `names`.
    """
    count = 0
    for base, directories, files in os.walk(top):
        directories[:] = sorted(
            name for name in directories if name not in names and Path(base, name) not in without
        )
        # Symlinks to directories are yielded but not followed.
        links = [name for name in directories if Path(base, name).is_symlink()]
        for name in sorted([*files, *links]):
            count += 1
            if count > PLAN_FILES_MAX:
                raise LimitError(
                    str(top),
                    f"has more than {PLAN_FILES_MAX} files",
                    next="check that this is the plan directory",
                )
            yield Path(base, name)


def stay_inside(path: Path, directory: Path) -> None:
    """Raise PlanError if the path is a symlink that points outside the directory."""
    if path.is_symlink() and not path.resolve().is_relative_to(directory.resolve()):
        raise PlanError(
            str(path),
            "is a symlink to a file outside the plan directory",
            next="replace the symlink with a copy of the file",
            reason="outside_directory",
        )


def digest(directory: Path, *, without: Collection[Path]) -> str | None:
    """Hash the file names, executable bits and contents of a directory.

    The results directory is excluded. Return None if a symlink points to an outside directory,
    because the hash wouldn't cover its contents.
    """
    hasher = blake2b(digest_size=32)
    for path in walk(directory, without=[directory / "results", *without], names=NOT_OF_THE_PLAN):
        link = os.fsencode(path.readlink()) if path.is_symlink() else b""
        is_inside = not link or path.resolve().is_relative_to(directory.resolve())
        content = b""
        if path.is_file():
            with translate_os_errors(path), path.open("rb") as stream:
                content = file_digest(stream, blake2b).digest()
        elif path.is_dir() and not is_inside:
            return None
        executable = bool(path.stat().st_mode & 0o100) if path.exists() else False
        name = os.fsencode(path.relative_to(directory))
        for part in (name, b"x" if executable else b"-", link, content):
            hasher.update(len(part).to_bytes(8, "big") + part)
    return hasher.hexdigest()


def source_file(plan_dir: Path, name: str) -> Path:
    """Return the resolved path of a source file in the plan directory.

    Raise DeniedError if the path is outside that directory after resolving symlinks, and
    NotFoundError if it isn't a regular file.
    """
    base = plan_dir.resolve()
    path = (base / name).resolve()
    if not path.is_relative_to(base):
        raise DeniedError(
            f"file {name}", "is outside the plan directory", next=f"copy the file into {plan_dir}"
        )
    if not path.is_file():
        raise NotFoundError(
            f"file {name}",
            f"is not a regular file in {plan_dir}",
            next="correct the path, or create the file",
        )
    return path
