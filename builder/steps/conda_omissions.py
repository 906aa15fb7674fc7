"""Find the files and variables that an installed environment expects, but does not get."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final

import msgspec

from builder.conda.activate import list_dropped_variables
from builder.runtimes.shared_libraries.base_system import BASE_LIBRARIES
from builder.runtimes.shared_libraries.programs import map_elf_file, may_be_elf_file
from steadlib.errors import StorageError
from steadlib.files import make_dirs, translate_os_errors, walk, write_atomic
from steadlib.linux import elf
from steadlib.listing import summarize_names

LINK_SCRIPT: Final = re.compile(r"\.(.+)-(?:pre|post)-link\.sh")
HOST_INTERPRETER: Final = re.compile(
    rb"#! *((?:/usr(?:/local)?)?/bin/(?!(?:env|sh|bash)\s)[\w.-]+)"
)
LISTED_LIBRARIES_MAX: Final = 8
# Common packages bring these files, whose needs concern few services: Python's Tk, PostgreSQL's
# obsolete xml2 extension, and nginx's XSLT module and font converter.
RARELY_USED_PREFIXES: Final = ("libtk", "pgxml", "ngx_http_xslt_", "bdftogd")
HOST_LIBRARIES: Final = (*BASE_LIBRARIES, "libuuid.so.1")  # Every host with systemd has the last.
# No metadata reveals these needs. Each key is a program and the path that it needs.
UNDECLARED_NEEDS: Final = {
    ("bin/orterun", "bin/ssh"): "Open MPI's mpirun needs ssh, even on a single host; "
    "next: if your hosts lack it, add conda:openssh to deps",
    ("bin/conda", "conda-meta"): "conda cannot list or change the environment in a package; "
    "next: give conda a --prefix in the service's data directory",
}


def describe_link_scripts(tree: Path) -> Iterator[str]:
    matches = (LINK_SCRIPT.fullmatch(file.name) for file in tree.glob("bin/.*-link.sh"))
    if names := sorted({match[1] for match in matches if match}):
        yield (
            f"the link scripts of {', '.join(names)} were skipped, so the files that they generate "
            "are missing; next: if a program needs such a file, generate it in a step or in the "
            "init hook"
        )


def describe_omissions(tree: Path, variables: Collection[str], cache: Path) -> Iterator[str]:
    """Yield a warning for each kind of omission. The package already sets `variables`."""
    for (program, needed), warning in UNDECLARED_NEEDS.items():
        if (tree / program).exists() and not (tree / needed).exists():
            yield warning
    if libraries := _load_missing_libraries(tree, cache):
        yield (
            "the conda-forge packages need libraries that hosts may lack: "
            f"{summarize_names(libraries, limit=LISTED_LIBRARIES_MAX)}; next: if you use these "
            "files, add the libraries' packages to deps"
        )
    with translate_os_errors(tree):
        scripts = list(_iter_host_scripts(tree))
    if scripts:
        yield (
            "these conda-forge scripts use an interpreter that hosts may lack: "
            f"{summarize_names(scripts, limit=3)}; next: if you use such a script, pass it to an "
            "interpreter from deps"
        )
    if names := sorted(list_dropped_variables(tree).difference(variables)):
        yield (
            f"the scripts in etc/conda/activate.d may also change {', '.join(names)}; "
            "next: if a program needs that, add the variable to [environment.set], or export "
            "it in your command"
        )


def _iter_host_scripts(tree: Path) -> Iterator[str]:
    for path in filter(Path.is_file, sorted(tree.glob("bin/*"))):
        if path.name.startswith(RARELY_USED_PREFIXES):
            continue
        with path.open("rb") as file:
            if match := HOST_INTERPRETER.match(file.read(256)):  # Linux reads no more than this.
                yield f"bin/{path.name} ({match[1].decode()})"


def _load_missing_libraries(tree: Path, cache: Path) -> list[str]:
    """Scan an environment only once. Its version contains a digest of its contents."""
    file = cache / "conda-findings" / f"libraries-{tree.parent.name}.json"
    with suppress(OSError, msgspec.DecodeError):
        return msgspec.json.decode(file.read_bytes(), type=list[str])
    with translate_os_errors(tree):
        libraries = _list_missing_libraries(tree)
    with suppress(StorageError):  # The cache of an offline build may be read-only.
        make_dirs(file.parent)
        write_atomic(file, msgspec.json.encode(libraries), mode=0o644, durable=False)
    return libraries


def _list_missing_libraries(tree: Path) -> list[str]:
    present, users = set(HOST_LIBRARIES), dict[str, str]()
    for path, entry in walk(tree):
        present.add(entry.name)
        if entry.name.startswith(RARELY_USED_PREFIXES):
            continue
        if entry.is_file(follow_symlinks=False) and may_be_elf_file(path, entry):
            with map_elf_file(entry.path) as data:
                if binary := elf.parse_binary(data):
                    users |= {Path(name).name: path for name in binary.needed}
    return [f"{name} (for {users[name]})" for name in sorted(users.keys() - present)]
