"""Remove Stead from a host, for `stead sup uninstall` and `stead host remove --purge`.

Every path belongs to one of three classes:

- Installed files can be installed or rendered again. They are always deleted.
- Data cannot be recreated. It includes the settings, secrets and keys that are needed to use the
  data of services, and is deleted only by a purge.
- Anything else was not made by Stead, and is never deleted.

The program may delete itself, so no module can be imported after `remove_stead`.
"""

from __future__ import annotations

import os
import pwd
import re
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from msgspec import Struct

from hart.installed.added_files import find_added_files
from hart.installed.tree import InstalledTree
from hart.root import DEFAULT_ROOT, Root
from steadlib.errors import ConflictError, NotFoundError, UnavailableError
from steadlib.linux import procfs
from steadlib.linux.account import HABITAT_USER
from steadlib.linux.program import run_program
from steadlib.linux.service_user import NO_LOGIN, list_service_users
from supervisor.backups.log_catalog import LOG_SUFFIX
from supervisor.client.sending import send
from supervisor.features.firewall.table import Table
from supervisor.features.private_network import routes
from supervisor.model.backups.backup_location import DEFAULT_LOCATION
from supervisor.model.backups.backup_state import KEY_FILE
from supervisor.model.backups.source_paths import PROJECT_SUFFIX, name_combined_repository
from supervisor.model.backups.tasks import get_private_dir
from supervisor.model.messages.supervisor import GetSupervisorStatus
from supervisor.model.private_network import NETWORK_SERVICE
from supervisor.systemd.host_setup import USER_COMMENT, SystemPaths, run_system_command
from supervisor.systemd.systemd_unit import find_unit_root

# The restore unit comes first, because it would start services.
METADATA_UNIT: Final = "stead-metadata.service"
UNITS: Final = ("stead-restore.service", "stead.service", METADATA_UNIT)
PACKAGED_UNITS: Final = (
    "/lib/systemd/system/stead.service",
    "/usr/lib/systemd/system/stead.service",
)
LINK_DIRECTORIES: Final = ("/bin", "/usr/bin", "/usr/local/bin")
# These patterns are relative to the root directory. Installed files take precedence over data.
INSTALLED_PATTERNS: Final = (
    "sup/default/specs",
    "sup/default/running",
    "sup/default/*.sock",
    *(f"svc/*/{name}" for name in ("config", "config_install", "files", "hooks", "run", "PID")),
)
DATA_PATTERNS: Final = ("svc/*", "scratch/*", "service-data/*", "sup/*", "cache/keys", "cache/ssl")
# Habitat's launcher, and the package of its command.
HABITAT_PATHS: Final = ("launcher", *(f"pkgs/{origin}/hab" for origin in ("core", "chef")))
HOST_ID_FILE: Final = ".host"  # Projects record by this ID which host has their data.
STEAD_DIRECTORIES: Final = ("bin", "cache", "projects", "scratch", "service-data", "sup", "svc")


class Installation(Struct, frozen=True, kw_only=True):
    """The files that Stead has put on a host, apart from its units.

    `backups` are the local backups of the host's projects. `foreign` lists what others have put
    into the root directory. `owns_user` is true if Stead has created the service user.
    """

    root: Root
    system: SystemPaths
    installed: list[Path]
    data: list[Path]
    backups: list[Path]
    foreign: list[Path]
    owns_user: bool


def find_installation(root: Root, system: SystemPaths) -> Installation:
    """List Stead's files on this host, or raise an error if they cannot be removed safely."""
    _check_root(root, system)
    _check_not_shared(root, system)
    return list_installation(root, system)


def list_installation(root: Root, system: SystemPaths) -> Installation:
    projects_dir = root.path / "projects"
    has_projects = any((projects_dir / name).exists() for name in (HOST_ID_FILE, ".release"))
    project_entries = sorted(projects_dir.glob("*")) if has_projects else []
    # An application may have written its data beside its code.
    packages = InstalledTree(root).list()
    modified = [item.path for item in packages if find_added_files(item.path, item.ident)]
    unmodified = [item.path for item in packages if item.path not in modified]
    installed = [
        *(path for pattern in INSTALLED_PATTERNS for path in sorted(root.path.glob(pattern))),
        *(path for path in sorted(root.path.glob("cache/*")) if path.name not in ("keys", "ssl")),
        *(path for path in project_entries if path.name[0] == "." and path.name != HOST_ID_FILE),
        *(unmodified if modified else [root.pkgs]),
    ]
    data = [path for pattern in DATA_PATTERNS for path in sorted(root.path.glob(pattern))]
    data += [*(path for path in project_entries if path not in installed), *modified]
    # A link can point to a directory that also holds other files, such as the top of a disk.
    installed = [path for path in installed if not _is_behind_link(path, root)]
    data = [path for path in data if not _is_behind_link(path, root)]
    installed += _find_links(root, system)
    is_default_root = root.path == system.locate(DEFAULT_ROOT)
    backups = _find_backups(root, system, project_entries) if is_default_root else ()
    entries = [
        path for path in root.path.glob("*") if path.name not in ("pkgs", *STEAD_DIRECTORIES)
    ]
    entries += [path for name in STEAD_DIRECTORIES for path in (root.path / name).glob("*")]
    return Installation(
        root=root,
        system=system,
        installed=installed,
        data=data,
        backups=[path for path in backups if _is_local(path)],
        foreign=sorted(path for path in {*entries} - {*installed, *data} if not _is_empty(path)),
        owns_user=_owns_user(has_projects=has_projects),
    )


def _find_backups(root: Root, system: SystemPaths, project_dirs: Sequence[Path]) -> Iterator[Path]:
    """Yield the directories at the default location for whose project this host has the key."""
    location = system.locate(DEFAULT_LOCATION)
    for path in sorted(location.glob(f"*{PROJECT_SUFFIX}")):
        application = name_combined_repository(path.name)
        if (get_private_dir(root, application) / KEY_FILE).exists():
            yield path
    for path in project_dirs:  # Stead 0.5.0 has made these backups.
        if (path / KEY_FILE).exists():
            yield from (location / path.name, location / (path.name + LOG_SUFFIX))


def _is_behind_link(path: Path, root: Root) -> bool:
    return any(
        (root.path / parent).is_symlink() for parent in path.relative_to(root.path).parents[:-1]
    )


def _is_local(backups: Path) -> bool:
    """Return whether backups exist and are not on a volume, which other hosts may also use."""
    return backups.exists() and not any(
        path.is_symlink() or path.is_mount() for path in (backups, backups.parent)
    )


def _check_root(root: Root, system: SystemPaths) -> None:
    """Raise an error unless `root` is the root directory of this host's Stead."""
    unit_text = system.unit.read_text() if system.unit.exists() else ""
    unit_root = Path(find_unit_root(unit_text) or system.locate(DEFAULT_ROOT))
    if unit_text and unit_root.resolve() != root.path.resolve():
        raise ConflictError(
            str(root.path),
            f"is not the root directory of the systemd unit, which uses {unit_root}",
            next=f"stead sup uninstall --root {unit_root}",
        )
    markers = (root.sup, root.keys, root.pkgs / "stead/stead")
    if not unit_text and not any(marker.is_dir() for marker in markers):
        raise NotFoundError(
            str(root.path),
            "does not contain an installation of Stead",
            next="pass the root directory with --root",
        )


def _check_not_shared(root: Root, system: SystemPaths) -> None:
    """Raise ConflictError if something else owns or needs the installed files."""
    for path in map(system.locate, PACKAGED_UNITS):
        if path.exists():
            raise ConflictError(
                str(path), "belongs to a Debian package", next="sudo apt remove stead"
            )
    for path in (root.path / name for name in HABITAT_PATHS):
        if path.exists():
            raise ConflictError(
                str(root.path),
                "is shared with Habitat",
                next=f"if you no longer use Habitat, delete {path}",
            )
    depot_unit = system.unit.with_name("stead-depot.service")
    depot_text = depot_unit.read_text() if depot_unit.exists() else ""
    for program in re.findall(r"(?m)^ExecStart=(\S+)", depot_text):
        if Path(program).resolve().is_relative_to(root.pkgs.resolve()):
            raise ConflictError(
                str(depot_unit),
                f"runs Stead from {root.pkgs}",
                next="remove the depot's unit, or let it run another installation of Stead",
            )


def _find_links(root: Root, system: SystemPaths) -> Iterator[Path]:
    """Yield the symlinks to programs in the root directory."""
    directories = {system.locate(name).resolve() for name in LINK_DIRECTORIES}
    for directory in [*sorted(directories), root.path / "bin"]:
        for path in directory.glob("*"):
            if path.is_symlink():
                target = Path(os.path.normpath(directory / path.readlink()))
                if target.is_relative_to(root.pkgs) or target == root.path / "bin/stead":
                    yield path


def _owns_user(*, has_projects: bool) -> bool:
    try:
        user = pwd.getpwnam(HABITAT_USER)
    except KeyError:
        return False
    # Older versions of `stead up` created the user without a comment.
    is_from_older_version = has_projects and not user.pw_gecos and user.pw_shell == NO_LOGIN
    return user.pw_gecos == USER_COMMENT or is_from_older_version


def _is_empty(path: Path) -> bool:
    return not path.is_symlink() and path.is_dir() and not any(path.iterdir())


def remove_stead(
    installation: Installation, *, purge: bool, keep_backups: bool = False
) -> list[str]:
    """Stop all services, delete the installation, and return the paths that could not be deleted.

    If a purge finds data that `installation` does not cover, it deletes nothing, because that data
    needs the secrets and keys.

    The services' users stay as long as data does, so that no other user inherits their IDs.
    """
    root, system = installation.root, installation.system
    units = [path for name in UNITS if (path := system.unit.with_name(name)).exists()]
    for unit in units:
        if unit.name == METADATA_UNIT:
            _require_stopped(root)  # This unit hides the instance's AWS role from the services.
        run_system_command("systemctl", "disable", "--now", unit.name)
    _require_stopped(root)
    current = find_installation(root, system)  # Services could write files until they stopped.
    if purge and (unplanned := _list_unplanned_data(installation, current)):
        return unplanned
    table = Table(root)  # A supervisor that was killed has left its firewall rules behind.
    if table.state_file.exists() and (error := table.remove()):
        raise ConflictError(
            f"the nftables table {table.name}",
            f"cannot be deleted: {error}",
            next=f"nft delete table inet {table.name}; rm {table.state_file}",
        )
    if root.service(NETWORK_SERVICE).exists():
        with suppress(OSError):  # The next reboot removes the interface and the route as well.
            routes.remove_private_network()
    remaining = delete(*units, system.needrestart)
    run_program(["systemctl", "daemon-reload"])
    if purge:
        backups = [] if keep_backups else current.backups
        remaining += _delete_around_mounts([*backups, *current.data])
    if remaining:
        return remaining
    # The program and its links are deleted last, so that an interrupted command can be repeated.
    remaining += _delete_around_mounts([*current.installed, *([root.pkgs] if purge else [])])
    directories = [root.path / name for name in STEAD_DIRECTORIES]
    directories += [root.path, system.locate(DEFAULT_LOCATION)]
    if not system.locate("/etc/needrestart/needrestart.conf").exists():
        directories += system.needrestart.parents[:2]
    for directory in directories:
        with suppress(OSError):  # It may be in use, a symlink or a mount point.
            directory.rmdir()
    if not any(path.exists() for path in current.data):
        default_user = [HABITAT_USER] if installation.owns_user else []
        for user in (*default_user, *list_service_users(root.path / "svc")):
            run_program(["userdel", user])
    return remaining


def _list_unplanned_data(planned: Installation, current: Installation) -> list[str]:
    """List the data that has appeared since the plan, apart from scratch files and packages."""
    implied = (planned.root.path / "scratch", planned.root.pkgs)
    return [
        str(path)
        for path in current.data
        if path not in planned.data and not any(map(path.is_relative_to, implied))
    ]


def _require_stopped(root: Root) -> None:
    """Raise ConflictError if a supervisor runs, or if services have outlived a crashed one."""
    with suppress(UnavailableError):
        send(str(root.path), GetSupervisorStatus(), explain=False)
        raise ConflictError(
            "the supervisor",
            "is running outside the systemd unit",
            next=f"stead sup term --root {root.path}",
        )
    if pids := procfs.find_live_processes(lambda process: _is_service(process.pid, root)):
        raise ConflictError(
            f"process {pids[0]}",
            "belongs to a service, and is still running without a supervisor",
            next="systemctl start stead; then run this command again",
        )


def _is_service(pid: int, root: Root) -> bool:
    with suppress(OSError):
        is_inside_root = Path(f"/proc/{pid}/cwd").readlink().is_relative_to(root.path.resolve())
        return is_inside_root and bool(procfs.parse_start_ids(procfs.read_environment(pid)))
    return False


def read_mount_points() -> set[Path]:
    lines = procfs.read_proc_file("/proc/self/mountinfo").splitlines()
    # Spaces and other special characters appear as octal escapes.
    fields = (
        re.sub(rb"\\([0-7]{3})", lambda match: bytes([int(match[1], 8)]), line.split()[4])
        for line in lines
    )
    return {Path(os.fsdecode(field)) for field in fields}


def _delete_around_mounts(paths: Sequence[Path]) -> list[str]:
    """Delete paths except for all mounts in them, and return the paths that still exist.

    `rm --one-file-system` would empty a bind mount, and a mount point that is an argument.
    """
    mount_points = read_mount_points()

    def select(path: Path) -> Iterator[Path]:
        real_path = path.parent.resolve() / path.name
        if not any(mount_point.is_relative_to(real_path) for mount_point in mount_points):
            yield path
        elif real_path not in mount_points:
            for child in path.iterdir():
                yield from select(child)

    delete(*(selected for path in paths for selected in select(path)))
    return [str(path) for path in paths if path.exists()]


def delete(*paths: Path) -> list[str]:
    """Delete paths recursively and return those that still exist.

    Deletion does not follow symlinks or cross into other file systems.
    """
    run_program(["rm", "-rf", "--one-file-system", "--", *paths])
    return [str(path) for path in paths if path.exists()]
