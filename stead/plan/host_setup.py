"""What a target has learned while it brought up a fleet's hosts, before the ring is planned.

A *target* is the place where a fleet runs: SSH hosts, AWS or this machine. A host's *key* is its
line in [hosts], such as `root@web1`.
"""

from __future__ import annotations

from collections.abc import Mapping

from msgspec import Struct

from stead.plan.lines import PlanLine
from steadlib.errors import SteadError


class OwnStack(Struct, frozen=True, kw_only=True):
    """What the stacks of `stead apply` on AWS provide for backups."""

    backup_key: str  # A dry run does not get it.
    uses_instance_roles: bool  # Whether the hosts need no credentials for the backup location.


class HostSetup(Struct, frozen=True, kw_only=True):
    """The facts about the hosts and the depot that the ring's state does not have."""

    member_ids: Mapping[str, str] = {}  # By the hosts' keys in the file.
    hostnames: Mapping[str, str] = {}  # Likewise, the names that they have or will have.
    listening_ports: Mapping[str, frozenset[int]] = {}  # Of the surveyed hosts, by member ID.
    depot_url: str = ""
    depot_authority: str = ""  # The certificate of the CA that has signed the depot's.
    depot_host: str = ""  # The host that runs the depot, if the file does not choose one.
    lines: tuple[PlanLine, ...] = ()  # These have been shown, and run unless this is a dry run.
    failures: tuple[SteadError, ...] = ()  # The errors of the hosts that could not be set up.
    stack: OwnStack | None = None
    balancer_url: str = ""  # That of the load balancer in this stack.
    drift: tuple[str, ...] = ()  # What a dry run has found wrong with this stack's resources.
