"""Compute the file system that build steps see inside the sandbox.

The sandbox exposes:
- The host's programs and libraries and world-readable parts of /etc, read-only.
- The installed packages and the build's sources, read-only.
- The build's own directories, at the same path (`BUILD`) on every host.

Keys, home directories, sockets and other builds are not exposed. A tool that is installed in a home
directory is mounted without the rest of that directory.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass
from enum import StrEnum
from pathlib import PurePath
from typing import Final

from msgspec import Struct, field

from builder.plan.private_names import HOME_CREDENTIAL_PATHS

# The mount point of the build directories. Compilers embed this path in their output.
BUILD: Final = "/build"
SYSTEM_DIRS: Final = (
    "/usr",
    "/bin",
    "/sbin",
    "/lib",
    "/lib32",
    "/lib64",
    "/libx32",
    "/nix/store",
    "/gnu/store",
    "/var/lib/gems",
)
EXPOSED_ETC_ENTRIES: Final = (
    "alternatives", "bash.bashrc", "ca-certificates", "crypto-policies", "debian_version", "dpkg",
    "fonts", "gemrc", "gradle", "group", "inputrc", "java", "jvm", "ld.so.cache", "ld.so.conf",
    "ld.so.conf.d", "locale.alias", "lsb-release", "magic", "magic.mime", "maven", "mime.types",
    "os-release", "passwd", "perl", "php", "pki/ca-trust", "pki/java", "pki/tls/certs", "protocols",
    "python3", "rpc", "services", "sgml", "shells", "ssl/certs", "ssl/openssl.cnf", "terminfo",
    "texmf", "xml",
)  # fmt: skip
# Prefixes of the /etc entries whose names include a version.
ETC_PREFIXES: Final = ("java-", "python3.")
# The /etc entries that are exposed only if the build has network access.
ETC_NETWORK: Final = (
    "gai.conf",
    "gitconfig",
    "host.conf",
    "hosts",
    "npmrc",
    "pip.conf",
    "resolv.conf",
    "wgetrc",
)
# The empty file that is mounted over hidden files. /dev/null is unsuitable because `cp -R` cannot
# copy it.
EMPTY_FILE: Final = "nothing"
PUBLIC_ENV_FILE: Final = "public.env"  # The file that is mounted over a tracked `.env` file.
# Replacement /etc files that ship with this Python package. They specify an unreachable name
# server, so that a DNS lookup fails and is counted as an attempt to use the network.
REPLACED_ETC: Final = ("hosts", "nsswitch.conf", "resolv.conf")
# The directories of version managers are mounted in full, because their programs call each other.
# They contain no credentials.
VERSION_MANAGER_DIRS: Final = (
    ".asdf", ".bun", ".deno", ".goenv", ".jenv", ".nodenv", ".nvm", ".phpenv", ".pyenv", ".rbenv",
    ".rustup", ".rvm", ".sdkman", ".volta",
)  # fmt: skip
# Sibling directories to mount for other tools installed directly in a home directory.
SIBLING_DIRS: Final = ("lib", "lib64", "libexec", "share")
# The entries to hide in a home directory that contains the plan itself.
HOME_SECRET_PATHS: Final = (*HOME_CREDENTIAL_PATHS, ".bash_history", ".env", ".hab", ".stead")


class Access(StrEnum):
    """The way in which a path is mounted. The values are bubblewrap options."""

    READ = "--ro-bind"
    OPTIONAL = "--ro-bind-try"  # Like READ, but skipped if the source does not exist.
    WRITE = "--bind"
    LINK = "--symlink"
    EMPTY = "--tmpfs"  # An empty, read-only directory.


@dataclass(frozen=True, slots=True)
class Mount:
    """A path in the sandbox. `source` is the host path or, for a symlink, its target."""

    target: str
    access: Access
    source: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class Host:
    """The details of the host that determine the sandbox's mounts.

    `system_dirs` maps each existing `SYSTEM_DIRS` path to its symlink target, or to "" if it is not
    a symlink. `etc_entries` lists the relevant entries of /etc. `program_dirs` lists the
    directories on PATH and those that their symlinks point into.
    """

    system_dirs: Mapping[str, str]
    etc_entries: Collection[str]
    program_dirs: Sequence[str]
    homes: Sequence[str]


class MountRequest(Struct, frozen=True, kw_only=True):
    """The sandbox requirements of one build.

    `writable` and `read` map sandbox paths to host directories, which are mounted read-write and
    read-only respectively. `hidden` maps each existing path that must be hidden to whether it is a
    directory. `strict` is true if the plan declares whether it needs the network, which opts it in
    to a dedicated user and a read-only project directory.
    """

    writable: Mapping[str, str]
    read: Mapping[str, str] = field(default_factory=dict)
    hidden: Mapping[str, bool] = field(default_factory=dict)
    links: Mapping[str, str] = field(default_factory=dict)  # Maps symlinks to their targets.
    network: bool = False
    strict: bool = True
    etc_dir: str = ""  # The directory that contains the REPLACED_ETC files, passwd and group.


def compute_mounts(host: Host, request: MountRequest) -> list[Mount]:
    """Return the sandbox's mounts, with parent directories before their children."""
    mounts = [
        Mount(name, Access.LINK, link_target) if link_target else Mount(name, Access.READ, name)
        for name, link_target in host.system_dirs.items()
    ]
    mounts += [
        Mount(f"/etc/{name}", Access.READ, f"/etc/{name}")
        for name in host.etc_entries
        if is_exposed(name, network=request.network)
    ]
    replaced_etc = ["nsswitch.conf"] if request.network else list(REPLACED_ETC)
    if request.strict:
        replaced_etc += ["passwd", "group"]
    mounts += [
        Mount(f"/etc/{name}", Access.READ, f"{request.etc_dir}/{name}") for name in replaced_etc
    ]
    mounts += [
        Mount(path, Access.OPTIONAL, path)
        for path in find_toolchain_dirs(host.program_dirs, host.homes)
        if not is_under(path, host.system_dirs)
    ]
    mounts += [Mount(mount_point, Access.READ, path) for mount_point, path in request.read.items()]
    mounts += [
        Mount(mount_point, Access.WRITE, path) for mount_point, path in request.writable.items()
    ]
    mounts += [Mount(path, Access.LINK, target) for path, target in request.links.items()]
    by_target = {mount.target: mount for mount in mounts}
    # Mask the hidden paths that one of these mounts would otherwise reveal.
    for path, is_directory in request.hidden.items():
        if path not in by_target and find_mount(path, by_target.values()) is not None:
            by_target[path] = (
                Mount(path, Access.EMPTY)
                if is_directory
                else Mount(path, Access.READ, f"{request.etc_dir}/{EMPTY_FILE}")
            )
    return sorted(by_target.values(), key=lambda mount: PurePath(mount.target).parts)


def is_exposed(name: str, *, network: bool) -> bool:
    """Return whether the sandbox exposes the given entry of /etc."""
    return (
        name in EXPOSED_ETC_ENTRIES
        or name.startswith(ETC_PREFIXES)
        or (network and name in ETC_NETWORK)
    )


def find_toolchain_dirs(program_dirs: Iterable[str], homes: Sequence[str]) -> list[str]:
    """Return the directories that tools outside /usr need, without unrelated siblings."""
    directories: list[str] = []
    for directory in program_dirs:
        directories += _list_dirs_to_mount(directory, homes)
    unique = dict.fromkeys(directories)
    # Omit directories that are already covered by another one.
    return [
        path
        for path in unique
        if not any(path != other and is_under(path, [other]) for other in unique)
    ]


def _list_dirs_to_mount(program_dir: str, homes: Sequence[str]) -> list[str]:
    """Return the directories that the programs in one directory need in order to run."""
    path = PurePath(program_dir)
    home = next((PurePath(home) for home in homes if path.is_relative_to(home)), None)
    parent = path.parent
    is_bin_dir = path.name in ("bin", "sbin")
    if home is None:
        # For /opt/tool/bin, mount /opt/tool. For /opt/bin, don't mount all of /opt.
        has_own_prefix = is_bin_dir and len(parent.parts) > 2
        return [str(parent) if has_own_prefix else program_dir]
    relative_parts = path.relative_to(home).parts
    if not relative_parts:
        return []  # Never mount the home directory itself.
    top_dir = relative_parts[0]
    if top_dir in VERSION_MANAGER_DIRS:
        return [str(home / top_dir)]
    if top_dir == ".cargo":
        # These programs are links to rustup, which looks for compilers in ~/.rustup.
        return [program_dir, str(home / ".rustup")]
    if len(relative_parts) > 2 and is_bin_dir and parent != home / ".local":
        return [str(parent)]  # The tool has its own prefix, such as ~/tools/node/bin.
    # A directory such as ~/.local/bin also needs ~/.local/lib and its other siblings. The programs
    # in ~/go/bin are self-contained.
    if len(relative_parts) == 2 and top_dir != "go":
        return [program_dir, *(str(parent / name) for name in SIBLING_DIRS)]
    return [program_dir]


def tool_variables(program_dirs: Iterable[str], homes: Sequence[str]) -> dict[str, str]:
    """Return the variables that tools on PATH need because steps have a different HOME."""
    rustup = next(
        (path for path in find_toolchain_dirs(program_dirs, homes) if path.endswith("/.rustup")),
        None,
    )
    return {"RUSTUP_HOME": rustup} if rustup else {}


def is_under(path: str, directories: Iterable[str]) -> bool:
    """Return whether a path equals or is inside any of the given directories."""
    return any(
        path == directory or path.startswith(f"{directory.rstrip('/')}/")
        for directory in directories
    )


def is_mask(mount: Mount) -> bool:
    """Return whether a mount masks the host's file or directory at that path."""
    is_masked_file = PurePath(mount.source).name in (EMPTY_FILE, PUBLIC_ENV_FILE)
    return mount.access is Access.EMPTY or is_masked_file


def find_mount(path: str, mounts: Iterable[Mount]) -> Mount | None:
    """Return the innermost mount that contains a path, or None if there is none."""
    containing = [mount for mount in mounts if is_under(path, [mount.target])]
    return max(containing, key=lambda mount: len(mount.target), default=None)
