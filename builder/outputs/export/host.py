"""Collect the base system of a container image, which no package provides.

The base system consists of the C library and other shared libraries, a shell and basic utilities,
user accounts and CA certificates. The utilities are those that hooks commonly use, plus any
programs that the packages' hooks and scripts call.

Programs and libraries are copied from the build host and keep their paths. Libraries are located
with `ldd`, which finds them in the same way as the dynamic loader.
"""

from __future__ import annotations

import os
import re
import shutil
from collections.abc import Callable, Iterable, Iterator, Sequence
from pathlib import Path
from typing import Final

from msgspec import Struct

from builder.outputs.export.entries import Entry
from hart.installed.host_environment import CA_BUNDLES
from hart.installed.tree import InstalledPackage
from hart.toml import loads
from steadlib.errors import NotFoundError
from steadlib.files import translate_os_errors, walk
from steadlib.linux import elf
from steadlib.linux.account import HABITAT_USER
from steadlib.linux.program import run_program

BASE_UTILITIES: Final = (
    "sh", "basename", "cat", "chmod", "chown", "cp", "cut", "date", "dirname", "echo", "env",
    "expr", "false", "grep", "head", "hostname", "id", "kill", "ln", "ls", "mkdir", "mktemp", "mv",
    "printf", "pwd", "readlink", "rm", "rmdir", "sed", "sleep", "sort", "stat", "tail", "tee",
    "test", "touch", "tr", "true", "uname", "uniq", "wc", "xargs",
)  # fmt: skip
PYTHON_PROGRAM: Final = re.compile(r"python3?(\.\d+)?")
# Captures the minor version in a file name such as "_speedups.cpython-312-x86_64-linux-gnu.so".
PYTHON_EXTENSION_TAG: Final = re.compile(r"\.cpython-3(\d+)-")
# On most hosts, these are symlinks into /usr.
USR_MERGE_DIRS: Final = ("bin", "lib", "lib32", "lib64", "libx32", "sbin")
# The C library loads these on demand.
DLOPENED_LIBRARIES: Final = ("libgcc_s.so.1", "libnss_files.so.2", "libnss_dns.so.2")
C_LIBRARY: Final = "libc.so.6"
# The UID of the first non-root user, under which the container runs.
FIRST_UID: Final = 42
# The number of bytes of a script that are searched for calls to other programs.
SCRIPT_MAX: Final = 1 << 16
PLAIN_PROGRAM_NAME: Final = re.compile(r"[\w./+-]+")
# Captures the path in a line such as "libc.so.6 => /lib/libc.so.6 (0x7f12)".
LDD_LINE: Final = re.compile(r"^\s+(?:\S+ => )?(/.+) \(0x[0-9a-f]+\)$", re.MULTILINE)
SHEBANG: Final = re.compile(rb"#!\s*(\S+)(?:[ \t]+(\S+))?")
# Captures "node" in a line such as `exec NODE_ENV=production node server.js`.
EXEC_CALL: Final = re.compile(r"^\s*exec\s+(?:\w+=\S*\s+)*([a-z][\w.+-]*)(?=\s|$)", re.MULTILINE)
# Captures the command names in a shell command line: "curl" and "grep" in `curl -s URL | grep ok`.
COMMAND_NAME: Final = re.compile(
    r"(?:^|[;&|(\n])\s*(?:(?:if|elif|then|else|do|while|until|exec|!)\s+|\w+=\S*\s+)*([a-z/][\w./+-]*)(?=[\s;&|)]|$)"
)
SHELL_WORDS: Final = frozenset((
    "break", "case", "cd", "command", "continue", "do", "done", "elif", "else", "esac", "eval",
    "exec", "exit", "export", "fi", "for", "if", "read", "return", "set", "shift", "then", "trap",
    "type", "ulimit", "umask", "unset", "until", "wait", "while",
))  # fmt: skip


class Python(Struct, frozen=True, kw_only=True):
    """The Python interpreter for packages that need one.

    `path` is its location in the image, and `version` has the form 3.12.
    """

    path: str
    version: str


def collect_base_system(
    packages: Sequence[InstalledPackage],
    packages_dir: Path,
    python: Python,
    report: Callable[[str], None],
) -> list[Entry]:
    """Return the entries of the base system. `packages_dir` is this host's package directory."""
    entries = {entry.name: entry for entry in iter_skeleton_entries()}
    programs: list[Path] = []
    for name in dict.fromkeys(
        (*BASE_UTILITIES, *sorted(find_required_programs(packages, packages_dir)))
    ):
        executable = shutil.which(name)
        if PYTHON_PROGRAM.fullmatch(Path(name).name):
            if other_versions := find_extension_versions(packages) - {python.version}:
                report(
                    f"the packages are compiled for Python {', '.join(sorted(other_versions))}, "
                    f"but the Stead package includes Python {python.version}"
                )
            link = name.lstrip("/") if name.startswith("/") else f"usr/bin/{name}"
            entries[link] = Entry(name=link, mode=0o777, link=python.path)
        elif executable:
            programs.append(Path(executable))
        elif name not in BASE_UTILITIES:
            report(f"{name}: required by the packages, but not found in them or on this host")
    for entry in _iter_copy_entries(programs, packages, packages_dir):
        entries[entry.name] = entry
    return list(entries.values())


def _iter_copy_entries(
    programs: Sequence[Path], packages: Sequence[InstalledPackage], packages_dir: Path
) -> Iterator[Entry]:
    """Yield entries for host programs and for the libraries that they and the packages need."""
    binaries = [
        *(path.resolve() for path in programs),
        *(path for package in packages for path in iter_elf_files(package.path)),
    ]
    libraries = [
        path for path in find_shared_libraries(binaries) if not path.is_relative_to(packages_dir)
    ]
    libc_dir = next((path.parent for path in libraries if path.name == C_LIBRARY), Path("/lib"))
    for path in (
        *programs,
        *libraries,
        *(libc_dir / name for name in DLOPENED_LIBRARIES if (libc_dir / name).exists()),
    ):
        # The image has no ld.so.cache, so a library from a nonstandard directory is placed next to
        # the C library, where the loader finds it.
        keeps_path = (
            path in programs
            or path.is_relative_to("/lib")
            or path.is_relative_to("/lib64")
            or path.is_relative_to("/usr/lib")
        )
        yield build_copy_entry(path, path.parent if keeps_path else libc_dir)


def find_extension_versions(packages: Iterable[InstalledPackage]) -> set[str]:
    """Return the Python versions that the packages' extension modules are named for."""
    matches = (
        PYTHON_EXTENSION_TAG.search(path.name)
        for package in packages
        for path in iter_elf_files(package.path)
    )
    return {f"3.{match[1]}" for match in matches if match}


def iter_skeleton_entries() -> Iterator[Entry]:
    """Yield the standard directories, and the host's certificates and symlinks like /lib."""
    for name in ("tmp", "var/tmp"):
        yield Entry(name=name, mode=0o1777)
    for name in ("dev", "etc", "proc", "run", "sys", "usr/bin", "var"):
        yield Entry(name=name)
    yield Entry(name="root", mode=0o700)
    yield Entry(
        name="etc/nsswitch.conf",
        mode=0o644,
        data=b"passwd: files\ngroup: files\nhosts: files dns\n",
    )
    for name in USR_MERGE_DIRS:
        if Path("/", name).is_symlink():
            target = os.readlink(f"/{name}")  # noqa: PTH115  the exact text is needed
            yield Entry(name=name, mode=0o777, link=target)
            yield Entry(name=os.path.normpath(target).lstrip("/"))
    for path in CA_BUNDLES:
        if Path(path).is_file():
            yield Entry(name=CA_BUNDLES[0].lstrip("/"), mode=0o644, source=Path(path).resolve())
            break


def build_account_entries(users: Iterable[str]) -> list[Entry]:
    """Return the entries for /etc/passwd and /etc/group.

    The first non-root user gets the UID under which the image runs.
    """
    names = [name for name in dict.fromkeys((*users, HABITAT_USER)) if name != "root"]
    numbered = [("root", 0), *((name, FIRST_UID + index) for index, name in enumerate(names))]
    passwd = "".join(
        f"{name}:x:{uid}:{uid}:{name}:{'/root' if uid == 0 else '/'}:/bin/sh\n"
        for name, uid in numbered
    )
    group = "".join(f"{name}:x:{uid}:\n" for name, uid in numbered)
    return [
        Entry(name="etc/passwd", mode=0o644, data=passwd.encode()),
        Entry(name="etc/group", mode=0o644, data=group.encode()),
    ]


def build_copy_entry(path: Path, directory: Path) -> Entry:
    """Return an entry that copies a host program or library into a directory of the image.

    A symlink becomes a copy of its target, but keeps its own name.
    """
    return Entry(
        name=str(Path(os.path.realpath(directory), path.name)).lstrip("/"), source=path.resolve()
    )


def find_required_programs(packages: Sequence[InstalledPackage], packages_dir: Path) -> set[str]:
    """Return the programs that hooks and scripts call but that no package provides.

    Each result is a command name or a path outside the package store.
    """
    names: set[str] = set()
    for package in packages:
        required = set[str]()
        with translate_os_errors(package.path):
            for name, entry in walk(package.path):
                is_in_script_dir = name.partition("/")[0] in ("hooks", "run", "bin", "sbin")
                if entry.is_file(follow_symlinks=False) and is_in_script_dir:
                    with open(entry.path, "rb") as stream:
                        required |= find_called_programs(stream.read(SCRIPT_MAX))
        required |= find_probe_programs(package.metadata.service or "")
        # Omit the programs on the package's own PATH, such as a bundled interpreter.
        names |= required.difference(*map(list_programs, package.metadata.runtime_path))
    provided = {
        name
        for package in packages
        for directory in package.metadata.path
        for name in list_programs(directory)
    }
    return {
        name for name in names - provided if not name.startswith((f"{packages_dir}/", "/hab/pkgs/"))
    }


def list_programs(directory: str) -> list[str]:
    return os.listdir(directory) if Path(directory).is_dir() else []  # noqa: PTH208  only names


def find_called_programs(script: bytes) -> set[str]:
    """Return a script's interpreter and the programs that it starts with `exec`.

    Return an empty set if the file has no shebang line.
    """
    if (shebang := SHEBANG.match(script)) is None:
        return set()
    program, argument = (os.fsdecode(word or b"") for word in shebang.groups())
    programs = {program, *EXEC_CALL.findall(script.decode(errors="replace"))}
    if program.endswith("/env"):
        programs.add(argument)
    return {name for name in programs if PLAIN_PROGRAM_NAME.fullmatch(name)}


def find_probe_programs(service_toml: str) -> set[str]:
    """Return the programs that the readiness probe and the health check run in a shell."""
    table = loads(service_toml, thing="service.toml")
    commands = [
        str(probe["exec"])
        for name in ("ready", "health")
        if isinstance(probe := table.get(name), dict) and "exec" in probe
    ]
    return {
        name
        for command in commands
        for name in COMMAND_NAME.findall(command)
        if name not in SHELL_WORDS
    }


def iter_elf_files(package: Path) -> Iterator[Path]:
    """Yield the ELF executables and shared libraries in a package."""
    with translate_os_errors(package):
        for name, entry in walk(package):
            if entry.is_file(follow_symlinks=False) and (
                ".so" in name or entry.stat().st_mode & 0o111
            ):
                with open(entry.path, "rb") as stream:
                    if stream.read(4) == elf.MAGIC:
                        yield Path(entry.path)


def find_shared_libraries(binaries: Sequence[Path]) -> list[Path]:
    """Return the shared libraries that the binaries need, including the dynamic loader."""
    if (ldd := shutil.which("ldd")) is None:
        raise NotFoundError(
            "ldd",
            "is not installed, so shared library dependencies cannot be determined",
            next="install the C library utilities, which include ldd",
        )
    # The exit code is ignored because ldd exits with 1 if any binary is statically linked.
    output = run_program([ldd, *binaries]).text
    return [Path(name) for name in sorted(set(LDD_LINE.findall(output)))]
