"""The place where a fleet runs, as `stead apply` uses it.

targets/ssh/apply.py, targets/local/apply.py and stead/targets/aws/apply.py each bring up their
hosts, and then build a `Target`. The planning and the executor are the same for all of them.
"""

from __future__ import annotations

from typing import Protocol

from msgspec import Struct

from stead.apply.packages.build_machines import BuildMachines
from stead.apply.ring import Ring
from stead.plan.host_setup import HostSetup
from stead.plan.plan_steps import LoginStep
from stead.plan.ring_state import RingState


class HostLogins(Protocol):
    """The root logins to the hosts that a file lists as USER@HOST."""

    def list_unlinked_hosts(self, state: RingState) -> list[str]:
        """Return the members that use the private network, but have no working link."""

    def record_hosts(self) -> None:
        """Note on this machine that the file's hosts have been given services."""

    def release_hosts(self) -> None:
        """Let other owners deploy to the hosts, while this command only builds or waits."""

    def lock_hosts_again(self) -> bool:
        """Keep other owners out again, and return whether they have had access."""

    def run(self, step: LoginStep) -> None: ...


class CloudStack(Protocol):
    """The resources in a cloud that Stead has created for a fleet."""

    def finish(self) -> None:
        """Remove what the file no longer has, and wait until the rest works."""


class Target(Struct, frozen=True, kw_only=True):
    ring: Ring
    setup: HostSetup  # What is known about the hosts besides the ring's state.
    machines: BuildMachines
    logins: HostLogins | None = None
    stack: CloudStack | None = None
