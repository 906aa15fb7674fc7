"""Run a command in a new mount namespace, as another user.

    python3 enter_view.py COUNT [KIND SOURCE TARGET]... UID GID GROUPS COMMAND...

COUNT is the number of steps, which are applied in order. The constants below list their kinds. Only
this process and its descendants see the result. Mounting requires root, or a user namespace in
which the user stays the same, so this script switches the user after mounting. Pass `-` as UID to
keep the current user.

The holder calls `enter_view` in the children that it forks for an isolated service. In all other
cases, such as a check, this file runs as a standalone script. It therefore
avoids modules that take milliseconds to import, such as json, pathlib and signal.
"""

# ruff: noqa: PTH103, PTH109, PTH110, PTH112, PTH120  Importing pathlib takes too long.

import ctypes
import errno
import os
import sys

# The kinds of steps. Only the first three have a source.
BIND = "bind"  # Mount the source on an existing target. This also works without root.
WRITE = "write"  # Mount the source, and create the target if it is missing.
READ = "read"  # The same, but read-only.
SEAL = "seal"  # Make all mounts read-only, and hide the processes of other users.
HIDE = "hide"  # Cover the target with an empty, read-only directory.
SCRATCH = "scratch"  # Cover the target with an empty directory in memory that anyone may write to.
NO_NEW_PRIVILEGES = "no-new-privileges"

# The command's environment variables are passed with this prefix, so that they cannot affect root.
VARIABLE_PREFIX = "STEAD_VIEW_"
EXIT_UNSUPPORTED = 126  # The kernel lacks a feature or denies a mount.
EXIT_FAILED = 127

# Constants from the kernel's headers. The system call numbers are the same on every architecture.
CLONE_NEWNS, CLONE_NEWUSER = 0x20000, 0x10000000
MS_NOSUID, MS_NODEV, MS_NOEXEC, MS_BIND, MS_REC, MS_SLAVE = 2, 4, 8, 0x1000, 0x4000, 0x80000
SYS_OPEN_TREE, SYS_MOVE_MOUNT, SYS_MOUNT_SETATTR = 428, 429, 442
AT_FDCWD, AT_EMPTY_PATH, AT_RECURSIVE = -100, 0x1000, 0x8000
OPEN_TREE_CLONE, MOVE_MOUNT_F_EMPTY_PATH, MOUNT_ATTR_RDONLY = 1, 4, 1
PR_SET_NO_NEW_PRIVS = 38
SIGPIPE, SIGXFSZ, SIG_DFL = 13, 25, 0

LIBC = ctypes.CDLL(None, use_errno=True)

MountStep = tuple[str, str, str]  # A kind, a source and a target.


def call(purpose: str, function: str, *arguments: object) -> int:
    """Call a C library function. Raise an OSError that names the purpose if it fails."""
    converted = (
        ctypes.c_long(value)
        if isinstance(value, int)
        else os.fsencode(value)
        if isinstance(value, str)
        else value
        for value in arguments
    )
    result: int = getattr(LIBC, function)(*converted)
    if result < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()), purpose)
    return result


def enter_namespace() -> None:
    uid, gid = os.geteuid(), os.getegid()
    call("mount namespace", "unshare", CLONE_NEWNS if uid == 0 else CLONE_NEWNS | CLONE_NEWUSER)
    if uid != 0:
        settings = {"setgroups": "deny", "uid_map": f"{uid} {uid} 1", "gid_map": f"{gid} {gid} 1"}
        for name, value in settings.items():
            with open(f"/proc/self/{name}", "wb") as file:
                file.write(value.encode())
    # Keep the following mounts from propagating to the host.
    call("mount namespace", "mount", "none", "/", None, MS_REC | MS_SLAVE, None)


def make_read_only(fd: int, path: str, flags: int) -> None:
    attributes = (ctypes.c_uint64 * 4)(MOUNT_ATTR_RDONLY)  # This is a `struct mount_attr`.
    size = ctypes.sizeof(attributes)
    call("read-only mount", "syscall", SYS_MOUNT_SETATTR, fd, path, flags, attributes, size)


def copy_mounts(source: str) -> int:
    """Return a descriptor for a detached copy of a path, with the mounts below it."""
    flags = OPEN_TREE_CLONE | os.O_CLOEXEC | AT_RECURSIVE
    return call(source, "syscall", SYS_OPEN_TREE, AT_FDCWD, source, flags)


def create_mount_point(path: str, *, is_directory: bool) -> str:
    """Create a path unless it exists, and return it without symbolic links."""
    path = os.path.realpath(path)
    if not os.path.exists(path):
        os.makedirs(path if is_directory else os.path.dirname(path), exist_ok=True)
        if not is_directory:
            os.close(os.open(path, os.O_CREAT | os.O_CLOEXEC, 0o600))
    return path


def apply_steps(steps: list[MountStep]) -> None:
    # Copy all sources first, because a step may hide them or make them read-only.
    copies = [copy_mounts(source) if kind in (READ, WRITE) else -1 for kind, source, _ in steps]
    covers = []
    for (kind, source, target), copy in zip(steps, copies, strict=True):
        if kind == BIND:
            call(target, "mount", source, target, None, MS_BIND | MS_REC, None)
        elif kind in (READ, WRITE):
            if kind == READ:
                make_read_only(copy, "", AT_EMPTY_PATH | AT_RECURSIVE)
            path = create_mount_point(target, is_directory=os.path.isdir(copy))
            call(path, "syscall", SYS_MOVE_MOUNT, copy, "", AT_FDCWD, path, MOVE_MOUNT_F_EMPTY_PATH)
        elif kind == SEAL:
            make_read_only(AT_FDCWD, "/", AT_RECURSIVE)
            flags = MS_NOSUID | MS_NODEV | MS_NOEXEC
            # Kernels that would apply this option to the whole host reject it in this spelling.
            call("/proc", "mount", "proc", "/proc", "proc", flags, "hidepid=invisible")
        elif kind in (HIDE, SCRATCH):
            path = create_mount_point(target, is_directory=True)
            mode = "mode=755" if kind == HIDE else "mode=1777"
            call(path, "mount", "tmpfs", path, "tmpfs", MS_NOSUID | MS_NODEV, mode)
            if kind == HIDE:
                covers.append(os.open(path, os.O_PATH | os.O_CLOEXEC))
        else:
            assert kind == NO_NEW_PRIVILEGES, kind
            call(kind, "prctl", PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0)
    for cover in covers:  # These had to stay writable for the mount points inside them.
        make_read_only(cover, "", AT_EMPTY_PATH)


def enter_view(steps: list[MountStep]) -> None:
    directory, umask = os.getcwd(), os.umask(0o022)
    enter_namespace()
    apply_steps(steps)
    os.umask(umask)
    # The old working directory would lead to the hidden paths through `..`.
    os.chdir(directory)


def run_command(uid: str, gid: str, groups: str, *command: str) -> None:
    if uid != "-":
        os.setgroups([int(group_id) for group_id in groups.split(",") if group_id])
        os.setgid(int(gid))
        os.setuid(int(uid))
    # Python ignores these signals, and the command would inherit that setting.
    for signal_number in (SIGPIPE, SIGXFSZ):
        LIBC.signal(signal_number, ctypes.c_void_p(SIG_DFL))
    os.environ.pop("LC_CTYPE", None)  # Python sets this at startup.
    # Variables without the prefix come from the holder, and take precedence.
    names = sorted(os.environ, key=lambda name: not name.startswith(VARIABLE_PREFIX))
    env = {name.removeprefix(VARIABLE_PREFIX): os.environ[name] for name in names}
    os.execve(command[0], command, env)  # noqa: S606  No shell is involved.


def main(count: str, *arguments: str) -> int:
    end = 3 * int(count)
    kinds, sources, targets = (arguments[first:end:3] for first in range(3))
    try:
        enter_view(list(zip(kinds, sources, targets, strict=True)))
    except OSError as error:
        sys.stderr.write(
            f"cannot set up the service's mounts: {error.filename}: {error.strerror}\n"
        )
        is_unsupported = error.errno in (errno.ENOSYS, errno.EINVAL, errno.EPERM, errno.EACCES)
        return EXIT_UNSUPPORTED if is_unsupported else EXIT_FAILED
    try:
        run_command(*arguments[end:])
    except OSError as error:
        sys.stderr.write(f"cannot start {arguments[end + 3]}: {error.strerror}\n")
    return EXIT_FAILED


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
