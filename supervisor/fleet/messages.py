"""The requests and replies with which a fleet's declaration is published and observed.

The *declaration* is the parsed fleet file, and each published one is a numbered *revision*. `stead
apply` sends these requests in order: GetFleet to plan, StageConfigs and PublishFleet to store the
file, AwaitFleet to wait for the hosts, and CheckFleetStatus for the verdict. A *finding*, or a line
of *drift*, is one difference between the fleet and its declaration.
"""

from typing import Final

from msgspec import Struct

from steadlib.errors import ConflictError
from supervisor.base.control.messages import Duration, OperatorRole, Request
from supervisor.fleet.core.apply_outcome import Finding
from supervisor.fleet.core.claims import Claim
from supervisor.fleet.core.data_reports import DataStatus, WrittenStores
from supervisor.fleet.core.declaration import Declaration
from supervisor.fleet.core.entrances import Entrances
from supervisor.fleet.core.group_selection import OpenChange
from supervisor.fleet.core.owners import FLEET_FILE
from supervisor.fleet.core.project_history import Command, Entry
from supervisor.fleet.core.status_types import (
    Checkout,
    Convergence,
    FleetHost,
    FleetRevision,
    FleetService,
    GroupStatus,
    Problem,
    RequirementRow,
)
from supervisor.fleet.core.unfinished_restore import UnfinishedRestore

__all__ = [
    "AwaitFleet",
    "Convergence",
    "FleetHost",
    "FleetRevision",
    "FleetService",
    "FleetState",
    "GetFleet",
    "PublishFleet",
]

APPLY_AGAIN: Final = "update your copy of the fleet file, and apply it again"


def build_format_error(host: str) -> ConflictError:
    cause = "runs a version of Stead that cannot carry out this edit; nothing was changed"
    return ConflictError(host, cause, next="upgrade Stead on all hosts first")


class FleetState(Struct, kw_only=True):
    """The published declaration and what each host reports, with which a file is compared."""

    ring: str
    revision: int  # Zero if nothing has been declared.
    declaration: Declaration
    history: list[FleetRevision]
    hosts: list[FleetHost]
    format: int = 1  # The newest format of the fleet's document that the responding host writes.
    findings: list[Finding] = []  # How groups and changes differ from the declaration.
    open_changes: list[OpenChange] = []
    data: list[DataStatus] = []
    # By member ID. A host with None may have any backups, and one with Stead 0.5.0 does not tell.
    written_stores: dict[str, WrittenStores | None] = {}
    has_outdated_permits: bool = False  # Even an unchanged file then gets a new revision.
    other_declarations: list[Declaration] = []  # Those of the ring's other owners.
    claims: list[Claim] = []  # Those of all services, unless the fleet file is the only owner.
    is_proxy_changing: bool = False  # Whether an unfinished change of the fleet file has it.
    unfinished_restore: UnfinishedRestore | None = None  # Only a project has one.


class OwnerRequest[Reply](Request[Reply], kw_only=True):
    """A request about the declaration of one owner: the fleet file, or a project's environment."""

    owner: str = FLEET_FILE


class GetFleet(OwnerRequest[FleetState], tag="fleet state"):
    required_role = OperatorRole.VIEW


class StageConfigs(Request[None], tag="fleet stage"):
    """Hand the responding host the configurations that the next `PublishFleet` names."""

    required_role = OperatorRole.ADMINISTER
    texts: list[str]


class GroupRequest(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """What a file gives a group besides its spec."""

    config_hash: str  # The hash of a staged text, or of the one that the group has.
    release: str | None = None  # The release against which it was validated, if any.
    seen_version: int = 0  # The version of the configuration with which the file was compared.
    interim_hashes: tuple[str, ...] = ()  # The staged texts that it gets first, one in each round.
    after: tuple[str, ...] = ()  # The groups that must change before it, besides those it binds.
    is_hurried: bool = False  # Whether requests fail until it has the secrets of other groups.
    is_overlapping: bool = False  # Whether all hosts can run the new release beside the old one.
    has_variables: bool = False  # Whether a difference in a key that no file owns is an edit too.


class PublishFleet(Request[int], tag="fleet publish"):
    """Replace the declaration, and return its revision. An equal declaration changes nothing."""

    required_role = OperatorRole.ADMINISTER
    declaration: Declaration
    expected_revision: int
    summary: str = ""
    dry_run: bool = False
    checkout: Checkout | None = None  # It is recorded in the history.
    groups: dict[str, GroupRequest] | None = None  # None in a dry run.
    retry: bool = False  # Whether to try the changes again that were rolled back.
    # For each service that hosts lose, the services that need its ports or its data there.
    successors: dict[str, tuple[str, ...]] = {}
    earlier_entries: tuple[Entry, ...] | None = None  # The history of a project that is converted.
    project_command: Command = Command.UP  # What a project's history shows for this revision.


class ShareDepotToken(Request[None], tag="fleet depot token"):
    """Have the depot's host publish the token that `stead apply` has just stored there."""


class AwaitFleet(OwnerRequest[None], tag="fleet outcome"):
    """Wait until the fleet matches a revision."""

    required_role = OperatorRole.VIEW
    revision: int
    wait_s: Duration


class CheckFleet(Request[list[Finding]], tag="fleet checks"):
    """Return what is not met. The command of Stead 0.5.0 asks this while its hosts are upgraded."""

    required_role = OperatorRole.VIEW
    patience_s: Duration = 0


class FleetStatus(Struct, kw_only=True):
    """What `stead fleet status` shows: a row for each declared group, and all other drift."""

    groups: list[GroupStatus]
    undeclared: list[str]  # The groups that run although the file does not declare them.
    history: list[FleetRevision]
    drift: list[str] = []  # The differences that belong to no declared service.
    data: list[DataStatus] = []
    requirements: list[RequirementRow] = []
    problems: list[Problem] = []  # The drift and the open incidents, reduced to their causes.
    entrances: Entrances = Entrances()  # What the command still has to visit from outside.
    # By group, the latest updates that have had too few requests to be judged.
    unverified_updates: dict[str, str] = {}


class GetFleetStatus(OwnerRequest[FleetStatus], tag="fleet status"):
    required_role = OperatorRole.VIEW


class CheckFleetStatus(OwnerRequest[FleetStatus], tag="fleet checked status"):
    """Return the status after all hosts have checked. Wait while a requirement may still be met."""

    required_role = OperatorRole.VIEW
    wait_s: Duration = 0
