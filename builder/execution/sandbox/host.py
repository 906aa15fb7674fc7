"""Inspect the host to find out whether sandboxing works and what the sandbox must expose."""

from __future__ import annotations

import contextlib
import glob
import os
import pwd
import shutil
from collections.abc import Callable, Collection, Iterator, Mapping
from functools import lru_cache
from pathlib import Path
from typing import Final

from msgspec import Struct

from builder.execution.environment import HOST_PATH
from builder.execution.sandbox.view import (
    ETC_NETWORK,
    EXPOSED_ETC_ENTRIES,
    SYSTEM_DIRS,
    Host,
    is_exposed,
    is_under,
)
from hart.root import Root
from steadlib.errors import SteadError
from steadlib.files import is_visible_dir, is_visible_file, make_dirs, translate_os_errors
from steadlib.linux.program import run_program

# The maximum number of entries checked for symlinks in each directory on PATH.
LINKS_MAX: Final = 4000
PROJECT_FILES: Final = (
    "pyproject.toml",
    "package.json",
    "go.mod",
    "Cargo.toml",
    "pom.xml",
    "Gemfile",
    "composer.json",
    "Makefile",
)
PROBE_TIMEOUT_S: Final = 20.0
PINNED_VERSION: Final = "0.12.0-1~deb12u1"  # The bubblewrap that Stead downloads if there is none.
INSTALL_COMMANDS: Final = {
    "apt-get": "apt-get install bubblewrap",
    "dnf": "dnf install bubblewrap",
    "apk": "apk add bubblewrap",
    "pacman": "pacman -S bubblewrap",
    "zypper": "zypper install bubblewrap",
}

# Maps a sysctl name to the value that blocks user namespaces and the suggested fix.
BLOCKING_SYSCTLS: Final = {
    "kernel.apparmor_restrict_unprivileged_userns": (
        "1",
        (
            "allow user namespaces for bubblewrap (see docs/guides/troubleshooting-builds.md), or "
            "for all programs: sysctl kernel.apparmor_restrict_unprivileged_userns=0"
        ),
    ),
    "kernel.unprivileged_userns_clone": ("0", "sysctl kernel.unprivileged_userns_clone=1"),
    "user.max_user_namespaces": ("0", "sysctl user.max_user_namespaces=15000"),
}


class Bubblewrap(Struct, frozen=True):
    """The path to bubblewrap, or the reason why it is unusable and a suggested fix."""

    program: str
    reason: str = ""
    advice: str = ""
    is_missing: bool = False


def get_pinned_program(root: Root) -> Path:
    return root.sources / "programs" / f"bubblewrap-{PINNED_VERSION}" / "bwrap"


def suggest_installation() -> str:
    manager = next((name for name in INSTALL_COMMANDS if shutil.which(name, path=HOST_PATH)), None)
    return INSTALL_COMMANDS[manager] if manager else "install bubblewrap"


def find_bubblewrap(root: Root, environ: Mapping[str, str]) -> Bubblewrap:
    """Locate bubblewrap and check that it works. A success is cached until the next boot."""
    path = environ.get("PATH") or HOST_PATH
    program = shutil.which("bwrap", path=path) or shutil.which("bwrap", path=HOST_PATH)
    is_pinned = program is None
    if program is None:
        if not is_visible_file(get_pinned_program(root)):
            reason = "bubblewrap is not installed"
            return Bubblewrap("", reason, suggest_installation(), is_missing=True)
        program = str(get_pinned_program(root))
    marker = root.path / "cache" / "build" / ".bubblewrap"
    probe_id = f"{program} {read_boot_id()}"
    try:
        if marker.read_text() == probe_id:
            return Bubblewrap(program)
    except OSError, UnicodeDecodeError:
        pass
    probe_argv = [
        program,
        "--unshare-user", "--uid", "1000", "--gid", "1000",
        "--unshare-pid",
        "--unshare-net",
        "--ro-bind", "/", "/",
        "--proc", "/proc",
        "--dev", "/dev",
        "--ro-bind", "/proc/sys", "/proc/sys",
        "true",
    ]  # fmt: skip
    result = run_program(probe_argv, timeout_s=PROBE_TIMEOUT_S, environ={"PATH": path})
    reason = "" if result.ok else result.reason
    if reason:
        advice = suggest_namespace_fix(read_sysctl)
        if is_pinned:  # It may lack a library, and no AppArmor profile applies to its path.
            advice = f"{suggest_installation()}, and if that is not enough, {advice}"
        return Bubblewrap(
            program="", reason=f"cannot create a sandbox on this system ({reason})", advice=advice
        )
    # `stead plan check` must work without write access to the root.
    with contextlib.suppress(SteadError):
        make_dirs(marker.parent)
        with translate_os_errors(marker):
            marker.write_text(probe_id)
    return Bubblewrap(program)


def exists_on_host(pattern: str) -> bool:
    """Return whether a path exists, or whether a shell pattern matches one."""
    return os.path.lexists(pattern) or any(glob.iglob(pattern))  # noqa: PTH207


def suggest_namespace_fix(read_setting: Callable[[str], str]) -> str:
    """Suggest how to enable user namespaces, based on the kernel's settings."""
    for name, (blocking_value, fix) in BLOCKING_SYSCTLS.items():
        if read_setting(name) == blocking_value:
            return fix
    return "allow user namespaces in this container"


def read_sysctl(name: str) -> str:
    """Return the value of a sysctl, or "" if the kernel does not have it."""
    try:
        return Path("/proc/sys", name.replace(".", "/")).read_text().strip()
    except OSError:
        return ""


def read_boot_id() -> str:
    """Return the kernel's boot ID, which changes on every boot."""
    try:
        return Path("/proc/sys/kernel/random/boot_id").read_text().strip()
    except OSError:
        return ""


@lru_cache(maxsize=4)
def read_host(path: str) -> Host:
    """Collect the host details that determine the sandbox's mounts, given the caller's PATH."""
    # The values are symlink targets, such as "usr/bin" for /bin, or "" for real directories.
    system_dirs = {
        name: f"{Path(name).readlink()}" if Path(name).is_symlink() else ""
        for name in SYSTEM_DIRS
        if os.path.lexists(name)
    }
    # os.path.exists is three times as fast as pathlib.
    standard_etc = {
        name
        for name in (*EXPOSED_ETC_ENTRIES, *ETC_NETWORK)
        if os.path.exists(f"/etc/{name}")  # noqa: PTH110
    }
    etc = standard_etc | {
        name
        for name in (entry.name for entry in Path("/etc").iterdir())
        if is_exposed(name, network=True)
    }
    on_path = [
        part
        for part in dict.fromkeys(path.split(":"))
        if part.startswith("/") and is_visible_dir(part)
    ]
    # Tools outside the system directories must be mounted too, as must the targets of their links.
    extra_dirs = [part for part in on_path if not is_under(part, system_dirs)]
    linked_dirs = {
        directory
        for part in (*extra_dirs, "/usr/local/bin", "/etc/alternatives")
        for directory in iter_symlink_target_dirs(part)
    }
    linked_tool_dirs = sorted(
        directory for directory in linked_dirs if not is_under(directory, (*system_dirs, "/etc"))
    )
    programs = dict.fromkeys([*extra_dirs, *linked_tool_dirs])
    return Host(
        system_dirs=system_dirs,
        etc_entries=sorted(etc),
        program_dirs=tuple(programs),
        homes=find_home_dirs(on_path),
    )


def iter_symlink_target_dirs(directory: str) -> Iterator[str]:
    """Yield the directories that a directory's symlinks point into, skipping links to /usr."""
    try:
        with os.scandir(directory) as entries:
            for _, entry in zip(range(LINKS_MAX), entries, strict=False):
                # The os functions are faster than pathlib.
                if entry.is_symlink() and not os.readlink(entry.path).startswith("/usr/"):  # noqa: PTH115
                    yield os.path.dirname(os.path.realpath(entry.path))  # noqa: PTH120
    except OSError:
        return


def find_home_dirs(on_path: list[str]) -> tuple[str, ...]:
    """Return the caller's home directory and any home directories that PATH refers to."""
    try:
        caller_home = pwd.getpwuid(os.getuid()).pw_dir
    except KeyError:  # The user has no passwd entry, which is common in containers.
        caller_home = "/root"
    other_homes = [
        f"/home/{part.split('/')[2]}"
        for part in on_path
        if part.startswith("/home/") and len(part.split("/")) > 2
    ]
    # This detects the home directory of a CI job.
    other_homes += filter(
        None, (part.removesuffix("/.local/bin") for part in on_path if part.endswith("/.local/bin"))
    )
    return tuple(dict.fromkeys([caller_home, "/root", *other_homes]))


def find_project_root(application: Path, homes: Collection[str]) -> Path:
    """Return the root directory of the project that contains an application.

    Prefer the Git working tree, because steps may use other files in it. Without one, as in an
    unpacked archive, use the nearest directory with a project file such as package.json. Fall back
    to the application's own directory.
    """
    candidates = []
    for directory in (application, *application.parents):
        if str(directory) in homes or len(directory.parts) == 1:
            break
        if os.path.lexists(directory / ".git"):
            return directory
        candidates.append(directory)
    return next(
        (
            candidate
            for candidate in candidates
            if any(is_visible_file(candidate / name) for name in PROJECT_FILES)
        ),
        application,
    )
