"""Read an application's plan without loading the builder, and exchange its files with a builder."""

from __future__ import annotations

import io
import os
import re
import tarfile
from collections.abc import Collection, Iterable, Iterator, Mapping
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import IO, Any, Final

import msgspec
from msgspec.structs import replace

from hart.archive.entry_reader import read_tar_stream
from hart.archive.members import MemberKind
from hart.archive.tree_writer import move_tree, open_staging_dir, write_entries
from hart.image.build_values import locate_files, read_values
from hart.toml import loads
from stead.clones import list_project_files
from steadlib.errors import FormatError
from steadlib.files import read_text, walk
from steadlib.git import require_complete_checkout
from steadlib.limits import PLAN_MAX

PLAN_PATHS: Final = ("habitat/plan.toml", "habitat/plan.sh", "plan.toml", "plan.sh")
# The paths that `plan init` and the first build create.
GENERATED_PATHS: Final = ("habitat", "plan.toml", "pylock.toml", "conda.lock")
# Paths that are never sent to a remote builder as they are, such as `.git/config` or
# `web/.env.local`. It gets the public part of a tracked `.env` file (see sent_sources.py).
EXCLUDED_PATH: Final = re.compile(
    r"(?:^|/)(?:\.git|\.venv|node_modules|__pycache__|\.env(?:\.local|\.production)?"
    r"|\.stead-build-\w+)(?:/|$)"
)


def find_conda_lock(project_dir: Path) -> Path | None:
    plans = (project_dir / name for name in PLAN_PATHS)
    locks = (plan.with_name("conda.lock") for plan in plans if plan.exists())
    return next(filter(Path.exists, locks), None)


def update_plan_files(
    archive: IO[bytes], project_dir: Path, original_files: Mapping[str, bytes], *, sender: str
) -> None:
    """Write the regular files of a remote builder's tar archive that differ from the originals."""
    changed = []
    for entry in read_tar_stream(archive, thing=sender):
        if entry.kind is not MemberKind.FILE:
            continue
        if entry.name.partition("/")[0] not in GENERATED_PATHS:
            raise FormatError(sender, f"sent {entry.name!r}, which is not part of the plan")
        # Skip unchanged files, because the user may have edited them locally during the build.
        if (data := b"".join(entry.content)) != original_files.get(entry.name):
            changed.append(replace(entry, content=[data]))
    if changed:
        with open_staging_dir(project_dir) as staging_dir:
            write_entries(changed, staging_dir, thing=sender)
            move_tree(staging_dir, project_dir, thing=sender, replace=True)


def read_plan_files(directory: Path) -> dict[str, bytes]:
    paths = (
        path
        for name in GENERATED_PATHS
        for path in (directory / name, *(directory / name).rglob("*"))
    )
    return {str(path.relative_to(directory)): path.read_bytes() for path in paths if path.is_file()}


def list_source_files(directory: Path) -> list[str]:
    # Check locally, because the remote builder receives no git metadata.
    require_complete_checkout(directory)
    git_files = list_project_files(directory)
    names = (
        git_files
        if git_files is not None
        else [name for name, entry in walk(directory) if not entry.is_dir(follow_symlinks=False)]
    )
    return [
        name
        for name in names
        if not EXCLUDED_PATH.search(name) and os.path.lexists(directory / name)
    ]


def select_plan_files(directory: Path, names: list[str]) -> list[str]:
    """Return the sources that a builder needs to package an image that it has received."""
    selected = [name for name in names if name.startswith("habitat/")]
    has_links = any((directory / name).is_symlink() for name in selected)
    return selected if "habitat/plan.toml" in selected and not has_links else names


class _ImagePaths(msgspec.Struct, frozen=True):
    dockerfile: str = ""
    reference: str = ""
    archive: str = ""
    args_from_env: list[str] | dict[str, str] = []
    secrets: list[str] | dict[str, str] = []
    include: tuple[str, ...] = ()
    volumes: tuple[str, ...] = ()
    data_files: tuple[str, ...] = ()
    hosts: dict[str, str] = {}


class _ServicePaths(msgspec.Struct, frozen=True):
    run: str = ""
    setup: str = ""
    data: tuple[str, ...] = ()


class _ProcessOutline(msgspec.Struct, frozen=True):
    connections: dict[str, str] = {}


class _PlanOutline(msgspec.Struct):
    """The parts of plan.toml that a deployment reads without loading the builder."""

    image: _ImagePaths = _ImagePaths()
    service: _ServicePaths = _ServicePaths()
    binds: dict[str, object] = {}
    binds_optional: dict[str, object] = {}
    connections: dict[str, str] | None = None
    process: dict[str, _ProcessOutline] = {}


def read_plan_text(directory: Path) -> str:
    """Return the text of plan.toml, or "" if the directory has no readable one."""
    plan = next(filter(Path.exists, (directory / name for name in PLAN_PATHS)), None)
    if plan and plan.suffix == ".toml":
        with suppress(FormatError):  # The build reports an invalid plan.
            return read_text(plan, limit=PLAN_MAX)
    return ""


def read_plan_outline(directory: Path) -> _PlanOutline:
    with suppress(FormatError, msgspec.ValidationError):  # The build reports an invalid plan.
        return msgspec.convert(loads(read_plan_text(directory), thing="plan.toml"), _PlanOutline)
    return _PlanOutline()


def _list_value_sources(directory: Path) -> list[str]:
    image = read_plan_outline(directory).image
    return [
        source
        for sources in (image.args_from_env, image.secrets)
        for source in (sources.values() if isinstance(sources, dict) else sources)
    ]


def read_image_values(directory: Path) -> dict[str, bytes] | None:
    """Return the image's build arguments and secrets, or None if the plan names none."""
    sources = _list_value_sources(directory)
    return read_values(sources, directory, os.environ) if sources else None


def omit_build_secrets(directory: Path, names: list[str]) -> list[str]:
    """Keep secret files out of the sources, which stay on a remote builder."""
    secrets = locate_files(_list_value_sources(directory), directory).values()
    real_directory = directory.resolve()
    return [name for name in names if real_directory / name not in secrets]


def list_image_files(directory: Path, image_option: str) -> Iterator[str]:
    """Yield the files that an image is built from, even if Git ignores them."""
    image = read_plan_outline(directory).image
    names = [image_option] if (directory / image_option).is_file() else []
    names += [image.archive, *image.include]
    for top in (directory / name for name in names if name not in ("", ".git")):
        for path in filter(Path.is_file, (top, *top.rglob("*"))):
            if not (name := os.path.relpath(path, directory)).startswith("../"):
                yield name


def stream_archive(
    directory: Path, names: Iterable[str], contents: Mapping[str, bytes] | None = None
) -> Iterator[bytes]:
    """Stream the named files of a directory as a tar archive, one file at a time.

    The files in `contents` are added with that content instead of their own.
    """
    buffer, contents = io.BytesIO(), contents or {}
    with tarfile.open(fileobj=buffer, mode="w|") as archive:
        for name in names:
            # The filter is needed because a submodule is added as a whole directory.
            archive.add(directory / name, name, filter=partial(_filter_member, replaced=contents))
            yield buffer.getvalue()
            buffer.seek(0)
            buffer.truncate()
        for name, content in contents.items():
            if (directory / name).is_symlink():  # Its target is sent in its own right.
                archive.add(directory / name, name)
                continue
            member, status = tarfile.TarInfo(name), (directory / name).stat()
            member.size, member.mode, member.mtime = len(content), status.st_mode, status.st_mtime
            archive.addfile(member, io.BytesIO(content))
    yield buffer.getvalue()


def _filter_member(member: tarfile.TarInfo, replaced: Collection[str]) -> tarfile.TarInfo | None:
    """Omit excluded paths, and the pipes and devices that the receiver would refuse."""
    is_omitted = member.isdev() or member.name in replaced or EXCLUDED_PATH.search(member.name)
    return None if is_omitted else member


def flatten(table: Mapping[str, object], prefix: str = "") -> Iterator[tuple[str, Any]]:
    """Yield (dotted key, value) pairs, treating each secret reference as a single value."""
    for name, value in table.items():
        if isinstance(value, Mapping) and set(value) != {"secret"}:
            yield from flatten(value, f"{prefix}{name}.")
        else:
            yield f"{prefix}{name}", value
