"""The interface through which a feature guards the data of services that no fleet file declares."""

from __future__ import annotations

from math import inf

from supervisor.service.data.guard import DataObstacle
from supervisor.service.instance import Service


class UndeclaredData:
    """A guard that lets every such service start."""

    def admit(self, service: Service) -> DataObstacle | None:
        return None

    def before_stop(self, service: Service) -> None:
        """Note that a service is about to get its stop signal."""

    def after_exit(self, service: Service) -> None:
        """Note that a service's process has exited."""

    def step(self, service: Service) -> float:
        """Act once, and return the monotonic time of the next step."""
        return inf

    def forget(self, service: Service) -> None:
        """Note that a fleet file has taken a service over."""

    def accept(self, name: str) -> str:
        """Let a waiting service start. Describe that, or return "" if this guard holds none."""
        return ""
