"""What the commands of fleets need from the cloud that runs a file's roles.

stead/aws/deployment/ provides it. Its modules are loaded by name, because they build on this
package.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import AbstractContextManager
from importlib import import_module
from typing import Any, Protocol

from msgspec import Struct

from stead.fleet.fleet_file import FleetFile
from stead.hosts.ssh import Ssh
from supervisor.fleet.core.state import Problem


class Instance(Struct, frozen=True, kw_only=True):
    user: str
    role: str
    address: str  # Its address in the ring.
    settings: str = ""  # A digest of its settings, if `stead apply` has created its stack.
    has_volume: bool = False


class CloudHosts(Protocol):
    """The running instances of a fleet. `place` names their account and region."""

    place: str

    @property
    def instances(self) -> Mapping[str, Instance]:
        """The instances by their IDs, the oldest first."""

    def refresh(self) -> None: ...

    def find_depot(self) -> str:
        """Return the ID of the depot's instance, which is not in the ring, or else ""."""

    def check_stack(self) -> list[Problem] | None:
        """Return the problems of the fleet's resources, or None if Stead has not created them."""

    def log_in(self, instance_id: str) -> Ssh: ...


def load(module: str) -> Any:
    return import_module(f"stead.aws.deployment.{module}")


def open_instances(fleet: FleetFile) -> AbstractContextManager[CloudHosts]:
    hosts: AbstractContextManager[CloudHosts] = load("instances").open_instances(fleet)
    return hosts
