"""Find the place where the holder may create cgroups, and create one for each start of a service.

Cgroup v2 is used if it has controllers available or if v1 has none. Otherwise, v1 is used. If a
cgroup or a limit is unavailable, the reason is reported and the service runs without it.

Cgroups are created below the one in which the holder was started, or below the cgroup of a second
systemd unit (see `services_unit.py`):

    stead-<state directory>/<service>.<start>                the reverse proxy
    stead-<state directory>/applications/<service>.<start>   all other services

`applications` has a memory limit of its own, which keeps the rest of the memory for the host.

The cgroups of other programs are never modified. A cgroup that no process record refers to is
removed only when it is empty, and its members are never killed.

In v2, a cgroup that enables controllers for its children must not contain processes, so these move
into the leaf cgroup `stead-holder`.
"""

from __future__ import annotations

import os
from collections.abc import Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

from steadlib.sizes import format_size
from supervisor.holder.cgroup import (
    APPLICATIONS_CGROUP,
    HOLDER_CGROUP,
    LIMIT_CONTROLLERS,
    V1_CONTROLLERS,
    ControlGroup,
    build_limit_settings,
    describe_missing_limits,
    find_own_cgroups,
    list_subtree,
    read_text,
    write_setting,
)
from supervisor.holder.services_unit import ServicesUnit, starts_in_subgroup

PARENT_PREFIX: Final = "stead-"


def choose_version(v2_controllers: Collection[str] | None, v1_controllers: Collection[str]) -> int:
    """Return the cgroup version to use, or 0 if neither is available.

    The arguments are the controllers that are available in each version. `v2_controllers` is None
    if no v2 cgroups can be created at all.
    """
    if v2_controllers:
        return 2
    if v1_controllers:
        return 1
    return 2 if v2_controllers is not None else 0


@dataclass(slots=True)
class CgroupParent:
    """The location in which the holder creates cgroups.

    `controllers_by_directory` maps the parent directory in each hierarchy to the controllers
    available there.
    """

    version: int  # 1 or 2, or 0 if cgroups are unavailable.
    controllers_by_directory: Mapping[str, tuple[str, ...]]
    unavailable_reason: str  # The reason why cgroups or limits are unavailable.
    services_unit: ServicesUnit | None = None

    def list_missing_limits(self) -> dict[str, str]:
        """Return the limits that cannot be enforced, each with its reason."""
        return {
            name: self.unavailable_reason or "the cgroup controller is not available"
            for name in LIMIT_CONTROLLERS
            if not any(name in names for names in self.controllers_by_directory.values())
        }

    def create_cgroup(
        self, name: str, limits: Mapping[str, float], shared_memory: int | None = None
    ) -> tuple[ControlGroup, list[str]]:
        """Create a cgroup and return it with a warning for each requested setting that failed.

        `shared_memory` is the memory limit in bytes for all cgroups that specify it, together. If
        cgroups are unavailable, the returned `ControlGroup` has no paths.
        """
        self._restore_services_unit()
        paths: list[str] = []
        warnings: list[str] = []
        for base, controllers in self.controllers_by_directory.items():
            parent = base
            try:
                if shared_memory is not None:
                    parent = f"{base}/{APPLICATIONS_CGROUP}"
                    warnings += self._prepare_shared_cgroup(parent, controllers, shared_memory)
                with suppress(OSError):
                    # A stale cgroup may have conflicting limits.
                    os.rmdir(f"{parent}/{name}")  # noqa: PTH106
                _make_directory(f"{parent}/{name}")
            except OSError as error:
                warnings.append(f"cannot create cgroup {parent}/{name}: {error.strerror}")
                continue
            paths.append(f"{parent}/{name}")
            warnings += self._apply_limits(paths[-1], controllers, limits)
        missing = self.list_missing_limits()
        warnings += describe_missing_limits(limits, missing)
        if "memory" not in missing and shared_memory and limits.get("memory", 0) > shared_memory:
            warnings.append(
                f"the memory limit exceeds the {format_size(shared_memory)} that --reserve-memory "
                "leaves for all services"
            )
        return ControlGroup(paths), warnings

    def _apply_limits(
        self, path: str, controllers: Sequence[str], limits: Mapping[str, float]
    ) -> list[str]:
        warnings: list[str] = []
        for controller, file, content in build_limit_settings(limits, self.version):
            # The swap settings do not exist if swap accounting is disabled.
            is_optional = "swap" in file or "memsw" in file
            if controller not in controllers:
                continue
            if not write_setting(f"{path}/{file}", content) and not is_optional:
                warnings.append(f"no {controller} limit: cannot write {content} to {path}/{file}")
        return warnings

    def _prepare_shared_cgroup(
        self, path: str, controllers: Sequence[str], memory: int
    ) -> list[str]:
        """Create the applications' cgroup and limit its memory, but not its use of swap."""
        _make_directory(path)
        if self.version == 2:
            for controller in controllers:
                write_setting(f"{path}/cgroup.subtree_control", f"+{controller}")
        if "memory" not in controllers:
            return []
        if self.version == 1:
            write_setting(f"{path}/memory.use_hierarchy", "1")  # The default since Linux 5.11.
        file = "memory.max" if self.version == 2 else "memory.limit_in_bytes"
        if write_setting(f"{path}/{file}", str(memory)):
            return []
        return [f"no memory reserve: cannot write {memory} to {path}/{file}"]

    def _restore_services_unit(self) -> None:
        """Start the services' unit again if all of its processes have been killed."""
        if self.services_unit is None or self.services_unit.exists:
            return
        (base,) = self.controllers_by_directory
        if not self.services_unit.start():
            _prepare_services_unit(self.services_unit, base.rpartition("/")[2])

    def describe(self) -> str:
        return (
            f"cgroup v{self.version}"
            if self.version
            else f"session only: {self.unavailable_reason}"
        )

    def remove_unused(self, keep: Iterable[str]) -> None:
        """Remove all empty cgroups except those in `keep` and their descendants.

        Such cgroups are left behind if a holder crashes between creating a cgroup and recording it.
        """
        kept_paths = set(keep)
        for base in self.controllers_by_directory:
            descendants = list_subtree(base)[1:]
            for path in reversed(descendants):
                if not any(
                    path == kept_path or path.startswith(f"{kept_path}/")
                    for kept_path in kept_paths
                ):
                    with suppress(OSError):
                        os.rmdir(path)  # noqa: PTH106

    def remove_if_empty(self) -> None:
        """Remove the parent directories and the services' unit if no service is left."""
        for base in self.controllers_by_directory:
            with suppress(OSError):
                os.rmdir(f"{base}/{APPLICATIONS_CGROUP}")  # noqa: PTH106
            with suppress(OSError):
                os.rmdir(base)  # noqa: PTH106
                if self.services_unit is not None:
                    self.services_unit.stop()


def get_parent_name(state_dir: str) -> str:
    """Return the name of the parent cgroup for a state directory, which is unique on the host."""
    dir_stat = os.stat(state_dir)  # noqa: PTH116
    return f"{PARENT_PREFIX}{dir_stat.st_dev:x}-{dir_stat.st_ino:x}"


def find_cgroup_parent(state_dir: str) -> CgroupParent:
    """Find where this process may create cgroups, and create the parent cgroup there.

    This function never raises. If cgroups are unavailable, `unavailable_reason` says why.
    """
    name = get_parent_name(state_dir)
    v2_directory, v1_directories = find_own_cgroups(
        read_text("/proc/self/mountinfo"), read_text("/proc/self/cgroup")
    )
    v1 = _open_v1(v1_directories, name)
    v2 = _open_v2(v2_directory, name) if v2_directory is not None else v1
    v2_controllers = next(iter(v2.controllers_by_directory.values())) if v2.version == 2 else None
    chosen, unused = v2, v1
    if choose_version(v2_controllers, v1.controllers_by_directory) == 1:
        chosen, unused = v1, v2
    if unused is not chosen:
        unused.remove_if_empty()
    return chosen


def _open_v1(directories: Mapping[str, str], name: str) -> CgroupParent:
    """Create the parent cgroup in each v1 hierarchy. Several controllers can share a hierarchy."""
    reason = "no cgroup file system is mounted"
    bases: dict[str, tuple[str, ...]] = {}
    for controller in filter(directories.__contains__, V1_CONTROLLERS):
        parent = f"{directories[controller]}/{name}"
        if error := _create_cgroup_dir(parent):
            reason = error
        else:
            bases[parent] = (*bases.get(parent, ()), controller)
    return CgroupParent(1, bases, "") if bases else CgroupParent(0, {}, reason)


def _open_v2(directory: str, name: str) -> CgroupParent:
    """Create the parent cgroup in v2, with as many controllers as the host allows."""
    if error := _create_cgroup_dir(f"{directory}/{name}"):
        return CgroupParent(0, {}, error)
    reason = "no cgroup controller is delegated to Stead"
    without_limits = CgroupParent(2, {f"{directory}/{name}": ()}, reason)
    if not _list_controllers(directory):
        return without_limits
    is_in_leaf = read_text("/proc/self/cgroup").rstrip().endswith(f"/{HOLDER_CGROUP}")
    has_systemd = os.path.isdir("/run/systemd/system")  # noqa: PTH112
    if not has_systemd or (is_in_leaf and starts_in_subgroup()):
        return _enable_controllers(directory, name, [os.getpid()])
    unit = ServicesUnit(directory, name.removeprefix(PARENT_PREFIX))
    if reason := unit.start():
        without_limits.unavailable_reason = reason
        return without_limits
    without_limits.remove_if_empty()
    return _prepare_services_unit(unit, name)


def _prepare_services_unit(unit: ServicesUnit, name: str) -> CgroupParent:
    idle_pids = map(int, read_text(f"{unit.directory}/cgroup.procs").split())
    cgroup_parent = _enable_controllers(unit.directory, name, idle_pids)
    cgroup_parent.services_unit = unit
    return cgroup_parent


def _list_controllers(directory: str) -> list[str]:
    available = read_text(f"{directory}/cgroup.controllers").split()
    return [controller for controller in LIMIT_CONTROLLERS if controller in available]


def _enable_controllers(directory: str, name: str, pids: Iterable[int]) -> CgroupParent:
    """Move `pids` to the leaf cgroup, and enable the controllers for the services' cgroups."""
    parent = f"{directory}/{name}"
    _create_cgroup_dir(parent)
    if not _create_cgroup_dir(f"{directory}/{HOLDER_CGROUP}"):
        for pid in pids:
            write_setting(f"{directory}/{HOLDER_CGROUP}/cgroup.procs", str(pid))
    available = _list_controllers(directory)
    enabled = [
        controller
        for controller in available
        if all(
            write_setting(f"{path}/cgroup.subtree_control", f"+{controller}")
            for path in (directory, parent)
        )
    ]
    reason = f"cgroup {directory} contains other processes or is not delegated to Stead"
    return CgroupParent(2, {parent: tuple(enabled)}, "" if enabled == available else reason)


def _create_cgroup_dir(path: str) -> str:
    """Create a writable cgroup directory. Return an error message, or "" on success."""
    try:
        _make_directory(path)
    except OSError as error:
        return f"{os.path.dirname(path)}: {error.strerror}"  # noqa: PTH120
    return "" if os.access(f"{path}/cgroup.procs", os.W_OK) else f"{path}: cgroup is not writable"


def _make_directory(path: str) -> None:
    with suppress(FileExistsError):
        os.mkdir(path, 0o755)  # noqa: PTH102
