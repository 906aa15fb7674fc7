"""The interface through which a feature keeps a service from running with the wrong data."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

from msgspec import Struct

if TYPE_CHECKING:
    from supervisor.model.template_rendering.release import PreparedRelease
    from supervisor.service.instance import Service


class DataObstacle(Struct, frozen=True):
    """Why a service must not start. `reason` follows the service's name in a sentence."""

    reason: str
    next_step: str = ""
    needs_operator: bool = False
    is_failure: bool = False  # Whether the release has failed, so that a rollout should return.
    has_moved: bool = False  # Whether another host has taken over, so that clients need not wait.


class DataGuard:
    """A guard that lets every service start."""

    def admit(
        self, service: Service, prepared: PreparedRelease, config: Mapping[str, Any]
    ) -> DataObstacle | None:
        """Return None if the service may start. Otherwise, retry its start when that changes."""
        return None

    def list_holders(self, name: str) -> set[str] | None:
        """Return the IDs of the hosts that have a service's current data.

        Return None unless the service has had data, and is therefore never admitted without it.
        """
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
