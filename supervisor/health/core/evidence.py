"""The facts from which a verdict is reached.

The *verdict* says for each *requirement* of the fleet file whether it is met. A *finding* is a
difference from the file or a failed check, and a *symptom* is a failure from which an incident is
made.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from enum import Enum, auto

from msgspec import Struct

from supervisor.base.control.progress import TrafficSummary
from supervisor.fleet.core.apply_outcome import Finding
from supervisor.fleet.core.data_reports import DataStatus
from supervisor.fleet.core.declaration import Declaration
from supervisor.fleet.core.status_types import FleetHost
from supervisor.model.groups.census import Census
from supervisor.model.symptom import Symptom


class CheckReport(Struct, frozen=True):
    """The results of a host's own checks, which it publishes whenever they change.

    Attributes:
        rounds: The requests for new results that these results respond to.
        findings: What has failed, most important first. The list may be cut off.
        passed: The digests of the requirements that are met. Stead 0.5.0 reports only findings.
        revision_id: The revision of the declaration that was checked.
        at: The Unix time at which the host published these results.
        idle_ports: The ports that its services export or publish, but do not use for TCP.
        addresses: The IP addresses of the host's interfaces.
        idle_servers: The groups of its database servers that have neither data nor clients.
        firewall: The name of the host's own firewall, such as `ufw`, if it has one.
    """

    rounds: tuple[bytes, ...] = ()
    findings: tuple[Finding, ...] = ()
    passed: tuple[int, ...] | None = None
    revision_id: bytes = b""
    at: float = 0.0
    idle_ports: tuple[int, ...] = ()
    addresses: tuple[str, ...] = ()
    idle_servers: tuple[str, ...] = ()
    firewall: str = ""


class MissingLeader(Struct, frozen=True, kw_only=True):
    """A group that should have a leader. If it lacks a quorum, `lost_electors` has member IDs."""

    group: str
    reason: str
    lost_electors: tuple[str, ...] = ()


class DepotState(Struct, frozen=True, kw_only=True):
    """Whether the depot is unreachable, or else the release that it lacks, by group."""

    is_lost: bool = False
    error: str = ""  # Why a depot that responds has not said which releases it has.
    missing: dict[str, str] = {}
    source_errors: dict[str, str] = {}  # Why a group's own depot or channel is of no use.


class SecretState(Enum):
    IN_USE = auto()
    MISSING = auto()
    REJECTED = auto()  # A member has failed with the stored value.
    UNSHARED = auto()  # A listed host with one of its roles cannot read it.
    SPREADING = auto()  # A member still serves with an earlier value.
    DIVERGED = auto()  # The keys that share the secret were not given their values together.


class Evidence(Struct, frozen=True, kw_only=True):
    """What a host knows about the fleet's condition at the Unix time `now`.

    Attributes:
        other_groups: The groups in the census that concern only other owners.
        group_findings: How groups and changes differ from the declaration.
        reports: The reports on the present revision, by member ID.
        changed_at: The Unix time of each service's last change.
        secrets: The state of each declared GROUP:KEY.
        traffic: The requests since the last update, by group.
        depot: None if the depot was not asked.
    """

    declaration: Declaration
    hosts: Sequence[FleetHost]
    census: Census
    other_groups: frozenset[str] = frozenset()
    now: float = 0.0
    symptoms: Sequence[Symptom] = ()
    group_findings: Sequence[Finding] = ()
    reports: Mapping[str, CheckReport] = {}
    missing_leaders: Sequence[MissingLeader] = ()
    changed_at: Mapping[str, float] = {}
    secrets: Mapping[str, SecretState] = {}
    traffic: Mapping[str, TrafficSummary] = {}
    data: Sequence[DataStatus] = ()
    depot: DepotState | None = None
