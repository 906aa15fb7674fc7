"""The interface through which a feature keeps a service from running with the wrong data."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

from msgspec import Struct

if TYPE_CHECKING:
    from supervisor.model.disk_space import DiskSpace
    from supervisor.model.template_rendering.release import PreparedRelease
    from supervisor.service.instance import Service


class DataObstacle(Struct, frozen=True):
    """Why a service must not start. `reason` follows the service's name in a sentence."""

    reason: str
    next_step: str = ""
    needs_operator: bool = False
    is_failure: bool = False  # Whether the release has failed, so that a rollout should return.
    has_moved: bool = False  # Whether another host has taken over, so that clients need not wait.


class DataSummary(Struct, frozen=True, kw_only=True):
    holders: frozenset[str]  # The IDs of the hosts that have the current data.
    is_transferring: bool  # Whether a host is restoring or moving it.
    has_backup_location: bool
    saved: float  # The Unix time of the newest backup, or 0 if no reachable host knows it.


class DataGuard:
    """A guard that lets every service start."""

    def admit(
        self, service: Service, prepared: PreparedRelease, config: Mapping[str, Any]
    ) -> DataObstacle | None:
        """Return None if the service may start. Otherwise, retry its start when that changes."""
        return None

    def admit_to_share(self, service: Service, prepared: PreparedRelease) -> DataObstacle | None:
        """Like `admit`, but before a start touches the data directory, which may be on a share."""
        return None

    def is_shared(self, name: str) -> bool:
        """Return whether a service's data directory is on a share, so that any access may hang."""
        return False

    def uses_share(self, group: str) -> bool:
        """Return whether a group's files are on a share or will move there, on whichever host."""
        return False

    def is_share_usable(self, name: str) -> bool:
        """Return whether a shared data directory has the service's files, and may be written."""
        return False

    def list_share_spaces(self) -> dict[str, DiskSpace]:
        """Return the space of the attached shares by mount point, without accessing them."""
        return {}

    def has_lost_data(self, name: str) -> bool:
        """Return whether this member of a group is empty, although the group has had data.

        Such a member is never admitted to create new data.
        """
        return False

    def summarize_data(self, name: str) -> DataSummary | None:
        """Return what the hosts know of a service's data, or None if they keep no records of it."""
        return None

    def prepare_restart(self, service: Service, *, is_reboot: bool = False) -> str:
        """Return why a rollout or a reboot must not stop a service yet, or "". It asks again."""
        return ""

    def before_stop(self, service: Service) -> None:
        """Note that a service is about to get its stop signal."""

    def after_exit(self, service: Service) -> None:
        """Note that a service's process has exited."""

    def uses_replication_login(self, name: str) -> bool:
        """Return whether a server's standbys or log archive depend on its replication password."""
        return False

    def must_stop_with_group(self, service: Service) -> bool:
        """Return whether the other members cannot start their next release while this one runs."""
        return False
