"""A simulated target group of a load balancer."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from tests.support.sim.world import World

NAME: Final = "web"
OPTION: Final = f"aws-target-group:{NAME}"  # The value for `svc load --load-balancer`.
PORT: Final = 8080


class Balancer:
    """A target group whose targets are the names of hosts.

    A target is `initial` for `warm_up_s` after its registration, and `draining` for `drain_s` after
    its deregistration. In between, it is healthy whenever `is_responding(name)` is true.
    `on_deregister` callbacks receive the name of a target just before it is deregistered.
    """

    def __init__(self, world: World, is_responding: Callable[[str], bool]) -> None:
        self.warm_up_s = 5.0
        self.drain_s = 2.0
        self.on_deregister: list[Callable[[str], None]] = []
        self._world = world
        self._is_responding = is_responding
        self._initial_until: dict[str, float] = {}
        self._draining_until: dict[str, float] = {}

    @property
    def registered(self) -> list[str]:
        return sorted(self._initial_until)

    @property
    def healthy(self) -> list[str]:
        """The names of the hosts that receive requests."""
        return [name for name in self.registered if self.get_state(name) == "healthy"]

    def get_state(self, name: str) -> str:
        now = self._world.now
        if name not in self._initial_until:
            return "draining" if now < self._draining_until.get(name, 0.0) else "unused"
        if now < self._initial_until[name]:
            return "initial"
        return "healthy" if self._is_responding(name) else "unhealthy"

    def register(self, name: str) -> None:
        self._initial_until.setdefault(name, self._world.now + self.warm_up_s)

    def deregister(self, name: str) -> None:
        if name in self._initial_until:
            for callback in self.on_deregister:
                callback(name)
            del self._initial_until[name]
            self._draining_until[name] = self._world.now + self.drain_s
