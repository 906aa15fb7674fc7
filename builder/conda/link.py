"""Link the packages of a locked environment into one directory with py-rattler.

No code from the packages runs, so the result is the same on every machine, also for another target.
"""

from __future__ import annotations

import json
import os
import re
import shutil
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Final

import msgspec
import rattler
from rattler import exceptions

from builder.conda.core.activation import IGNORED, iter_path_variables
from builder.conda.core.environment import SUBDIRS, Environment, LockedPackage
from builder.conda.core.habitat_defaults import Defaults
from builder.conda.download import CHANNEL, download_package
from builder.conda.habitat_layout import apply_file_changes
from builder.conda.lock import CONTENTS_NAME
from builder.conda.rattler_call import run_rattler
from builder.execution.builddir import remove
from builder.source.file_copy import copy_file
from builder.source.scheme import FetchContext
from hart.archive.members import READ_BY_US
from hart.installed.c_library import OLDEST_GLIBC
from hart.installed.relocation import RELOCATIONS_NAME, Relocation, render_relocations
from hart.metafiles import INDEXED
from steadlib.errors import BuildError, TrustError
from steadlib.files import translate_os_errors, walk

PARALLEL_DOWNLOADS: Final = 6
LICENSES_DIR: Final = "licenses"
# conda's own records contain paths of the build machine. The other names have a meaning to Stead,
# which would run `hooks/install`, for example.
REMOVED_NAMES: Final = (
    *("conda-meta", "__clobbers__", "CACHEDIR.TAG", ".guard"),
    *(*READ_BY_US, *INDEXED, "FILES", RELOCATIONS_NAME, CONTENTS_NAME),
)
# Habitat plans expect these paths in core/cacerts and core/bash. Each links to its equivalent.
HABITAT_LINKS: Final = {"ssl/certs/cacert.pem": "ssl/cacert.pem", "bin/sh": "bin/bash"}
# pip asks this module which wheels it may choose (PEP 600), and otherwise the machine's glibc.
MANYLINUX_MODULE: Final = f"""\
def manylinux_compatible(major, minor, arch):
    return (major, minor) <= ({OLDEST_GLIBC.replace(".", ", ")})
"""
GCC_SPECS: Final = re.compile(r"lib/gcc/[^/]+/(?P<major>\d+)[^/]*/specs")
UNCHECKED_BYTECODE: Final = (1).to_bytes(4, "little") + bytes(8)  # The flags and hash of PEP 552.


def download_environment(environment: Environment, context: FetchContext) -> list[Path]:
    """Return the verified files of an environment's packages, in the same order."""

    def download(package: LockedPackage) -> Path:
        return download_package(package.file, package.sha256, context.cache, context.environ)

    with ThreadPoolExecutor(PARALLEL_DOWNLOADS) as threads:
        return list(threads.map(download, environment.packages))


def link_environment(
    environment: Environment,
    files: Sequence[Path],
    tree: Path,
    *,
    prefix: str,
    work_dir: Path,
    changes: Sequence[Defaults] = (),
) -> None:
    """Link downloaded packages into `tree`, for use at the path `prefix`."""
    extracted_dir = work_dir / "extracted"

    async def link() -> None:
        records = [
            await _read_record(package, file, work_dir)
            for package, file in zip(environment.packages, files, strict=True)
        ]
        await rattler.install(
            records,
            tree,
            cache_dir=extracted_dir,
            platform=rattler.Subdir(SUBDIRS[environment.target]),
            execute_link_scripts=False,
            show_progress=False,
            alternative_target_prefix=prefix,
        )

    with translate_os_errors(tree):
        try:
            run_rattler(link())
        except (exceptions.ExtractError, exceptions.InstallerError, exceptions.IoError) as error:
            raise BuildError(
                f"dependency {environment.request}",
                f"cannot be linked: {' '.join(str(error).split())}",
                next=f"check the free space in {work_dir.parent}, or choose other versions",
            ) from error
        _remove_outside_links(tree)
        relocations = _read_link_records(tree)
        for name in REMOVED_NAMES:
            if os.path.lexists(tree / name):
                remove(tree / name)
        for name, target in HABITAT_LINKS.items():
            if (tree / target).exists() and not os.path.lexists(link_path := tree / name):
                link_path.parent.mkdir(exist_ok=True)
                link_path.symlink_to(os.path.relpath(tree / target, link_path.parent))
        relocations = apply_file_changes(tree, changes, relocations)
        _configure_build_tools(tree, prefix, relocations)
        _keep_valid_bytecode(tree, {relocation.path for relocation in relocations})
        relocations = [entry for entry in relocations if (tree / entry.path).is_file()]
        (tree / RELOCATIONS_NAME).write_bytes(render_relocations(relocations))
        (tree / CONTENTS_NAME).write_bytes(msgspec.json.encode(environment.packages))
        for _, entry in walk(tree):  # Most files in conda-forge are writable by their group.
            if not entry.is_symlink():
                Path(entry.path).chmod(0o755 if entry.stat().st_mode & 0o111 else 0o644)


async def _read_record(
    package: LockedPackage, file: Path, work_dir: Path
) -> rattler.RepoDataRecord:
    """Read a package's metadata from the verified file, so that no index is needed."""
    named_file = work_dir / package.file_name  # py-rattler derives the format from the name.
    copy_file(file, named_file)
    record = await rattler.RepoDataRecord.from_package_archive(named_file)
    actual = f"{record.name.normalized}-{record.version}-{record.build}"
    if actual != package.stem:
        raise TrustError(
            f"{CHANNEL} package {package.file}",
            f"is pinned to the checksum of {actual}",
            next="restore conda.lock from version control, or run: stead plan pin",
        )
    return record


def _read_link_records(tree: Path) -> list[Relocation]:
    """Copy each package's license texts, and return the files that contain the prefix."""
    relocations = []
    for path in sorted(tree.glob("conda-meta/*.json")):
        record = json.loads(path.read_bytes())
        licenses = Path(record["extracted_package_dir"], "info/licenses")
        if (
            licenses.is_dir()
            and licenses.resolve() == licenses.parents[1].resolve() / "info/licenses"
        ):
            shutil.copytree(
                licenses,
                tree / LICENSES_DIR / record["name"],
                ignore=lambda base, names: [
                    name for name in names if Path(base, name).is_symlink()
                ],
                dirs_exist_ok=True,
            )
        for entry in record["paths_data"]["paths"]:
            placeholder = entry.get("prefix_placeholder")
            if placeholder or entry["path_type"] == "unix_python_entry_point":
                # A package may install a file through another package's link to a directory.
                name = str((tree / entry["_path"]).resolve().relative_to(tree.resolve()))
                is_binary = entry.get("file_mode") == "binary"
                relocations.append(Relocation(name, len(placeholder) if is_binary else 0))
    return relocations


def _configure_build_tools(tree: Path, prefix: str, relocations: Sequence[Relocation]) -> None:
    """Keep the build machine out of pip's and GCC's output, whatever options a step passes."""
    for module in tree.glob("lib/python3*/os.py"):
        module.with_name("_manylinux.py").write_text(MANYLINUX_MODULE)
    for relocation in relocations:
        if (match := GCC_SPECS.fullmatch(relocation.path)) and int(match["major"]) >= 8:
            # Debug information would name the compiler's headers, and tie a package to its root.
            with (tree / relocation.path).open("a") as specs:
                specs.write(f"\n*cc1_options:\n+ -ffile-prefix-map={prefix}=conda\n\n")


def _remove_outside_links(tree: Path) -> None:
    """Remove links to the machine that built a package, which no host would install."""
    real_tree = tree.resolve()
    for path in [Path(entry.path) for _, entry in walk(tree) if entry.is_symlink()]:
        if not Path(os.path.realpath(path)).is_relative_to(real_tree):
            path.unlink()


def _keep_valid_bytecode(tree: Path, relocated: set[str]) -> None:
    """Make Python's bytecode independent of file times, and remove it if its source differs."""
    for name, entry in list(walk(tree)):
        path = Path(entry.path)
        is_bytecode = path.suffix == ".pyc" and path.parent.name == "__pycache__"
        if not is_bytecode or not entry.is_file(follow_symlinks=False):
            continue
        source = path.parents[1] / f"{path.name.partition('.')[0]}.py"
        data = path.read_bytes()
        path.unlink()
        if not source.is_file() or {name, str(source.relative_to(tree))} & relocated:
            continue
        if any(data[4:8]):  # The bytecode already records a hash instead of a time and a size.
            path.write_bytes(data)
        elif int.from_bytes(data[12:16], "little") == source.stat().st_size:
            path.write_bytes(data[:4] + UNCHECKED_BYTECODE + data[16:])


def read_variables(tree: Path, prefix: str) -> dict[str, str]:
    """Return the variables of a linked environment, with `$prefix` in place of its path."""
    variables = {}
    with translate_os_errors(tree):
        for file in sorted(tree.glob("etc/conda/env_vars.d/*.json")):
            for name, value in json.loads(file.read_bytes()).items():
                if not IGNORED.fullmatch(name):
                    variables[name] = str(value).replace(prefix, "$prefix")
        for file in sorted(tree.glob("etc/conda/activate.d/*.sh")):
            for name, path in iter_path_variables(file.read_text("utf-8", "replace"), prefix):
                # Scripts also contain branches for other operating systems.
                if (tree / path).exists():
                    variables[name] = f"$prefix/{path}".rstrip("/")
    return variables
