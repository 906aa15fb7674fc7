"""The steps of a fleet's plan. planner.py chooses them, and apply/executor.py carries them out.

A step is a value that has everything needed to carry it out. Its `lines` tell the user what it
changes, so a step that only waits or checks has none. Two steps that begin and finish the same work
share their lines. The classes are in the order in which the steps run.
"""

from __future__ import annotations

from msgspec import Struct

from stead.files.completed_fleet import CompletedFleet
from stead.hosts.operations import ChooseAuthority
from stead.plan.lines import PlanLine
from stead.plan.network_plan import NetworkPlan
from stead.plan.restore_plan import RestorePlan
from stead.plan.ring_state import RingState
from stead.plan.secrets.plan import SecretPlan
from steadlib.errors import SteadError
from supervisor.certificates.messages import ChangeCertificateHosts
from supervisor.fleet.core.apply_outcome import Finding
from supervisor.fleet.core.declaration import Declaration
from supervisor.fleet.messages import GroupRequest
from supervisor.model.backups.tasks import Location
from supervisor.model.lock.operator_list import OperatorList

# --- Before the revision


class TakeOverServices(Struct, frozen=True, kw_only=True):
    """Declare a project's services as they run. The other steps are then planned again."""

    lines: tuple[PlanLine]
    fleet: CompletedFleet
    state: RingState
    declaration: Declaration  # That of the whole file.


class ChangeOperators(Struct, frozen=True, kw_only=True):
    """Lock or unlock the ring, or replace its operators. The other steps are then planned again."""

    lines: tuple[PlanLine, ...]
    operators: OperatorList


class CopySiteRules(Struct, frozen=True, kw_only=True):
    """Give renamed sites their rules in the proxy. The other steps are then planned again."""

    lines: tuple[PlanLine, ...]
    rules: dict[str, dict[str, str]]  # By service and key.


class ChangeProxySettings(Struct, frozen=True, kw_only=True):
    """Merge a project's keys into the configuration of the proxy, which all owners share."""

    lines: tuple[PlanLine, ...]
    table: dict[str, object]
    waits: bool = True  # Whether the next step needs every proxy to have the keys.


class StoreSecrets(Struct, frozen=True, kw_only=True):
    """Obtain and store the new values, and allow the present readers to add the new hosts."""

    lines: tuple[PlanLine, ...]
    secrets: SecretPlan


class DiscardCertificates(Struct, frozen=True, kw_only=True):
    """Delete the proxy's secrets that only lost hosts can read, so that they are created again."""

    lines: tuple[PlanLine]
    lost_keys: tuple[str, ...]
    stored_keys: tuple[str, ...]  # All secrets of the proxy.


class ShareCertificate(Struct, frozen=True, kw_only=True):
    """Have a reader of a certificate change the hosts to which it is restricted."""

    lines: tuple[PlanLine]
    request: ChangeCertificateHosts
    member_id: str


class SetCertificateAuthority(Struct, frozen=True, kw_only=True):
    """Have a member store the account of the first CA, which orders nothing without a domain."""

    lines: tuple[PlanLine]
    choice: ChooseAuthority
    member_id: str


class StageCertificateAuthority(Struct, frozen=True, kw_only=True):
    """Have a new CA issue the certificates in use, and store them for the hosts to switch to."""

    lines: tuple[PlanLine]
    choice: ChooseAuthority
    member_id: str


class RestoreGroupFiles(Struct, frozen=True, kw_only=True):
    """Give a new group the uploaded files and the certificates of its newest backup."""

    lines: tuple[PlanLine]
    group: str
    files: dict[str, str]  # In Base64, as in the backup.
    secrets: dict[str, str]
    documents: dict[str, str]  # The descriptions of the certificates, also in Base64.
    readers: list[str]
    stamp: float


class TryBackupLocation(Struct, frozen=True, kw_only=True):
    """Back up the services at the location that the revision declares, and test those backups."""

    lines: tuple[PlanLine]
    locations: dict[str, Location]  # By service.
    services_with_files: tuple[str, ...]


class LinkHosts(Struct, frozen=True, kw_only=True):
    """Start the tunnels of the private network, and test them. The revision sends traffic there."""

    lines: tuple[PlanLine, ...]
    network: NetworkPlan


class CopyRingKeyToCloud(Struct, frozen=True, kw_only=True):
    """Store the ring key for new instances, which proves that an expulsion could replace it."""

    lines: tuple[PlanLine, ...]


class GrantSecretAccess(Struct, frozen=True, kw_only=True):
    """Give the access to secrets that the hosts cannot give by themselves, as that of AWS roles."""

    lines: tuple[PlanLine, ...]
    secrets: SecretPlan


# --- The revision


class PublishRevision(Struct, frozen=True, kw_only=True):
    """Give the ring the file's declaration, which the hosts then carry out or undo by themselves.

    The ring ignores a declaration that it already has.
    """

    host_lines: tuple[PlanLine, ...]  # These also have the settings of the whole fleet.
    service_lines: tuple[PlanLine, ...]
    declaration: Declaration
    expected_revision: int
    groups: dict[str, GroupRequest]
    new_configs: dict[str, str]
    successors: dict[str, tuple[str, ...]]  # The services that need the ports or data of each.
    retry: bool
    restore: RestorePlan | None = None  # It begins with the revision, and returns with it.

    @property
    def lines(self) -> tuple[PlanLine, ...]:
        restore_lines = self.restore.lines if self.restore is not None else ()
        return self.host_lines + self.service_lines + restore_lines


class AwaitSecretReaders(Struct, frozen=True, kw_only=True):
    """Wait until the present readers have given the new hosts their secrets."""

    lines: tuple[PlanLine, ...]
    secrets: SecretPlan


class AwaitHosts(Struct, frozen=True, kw_only=True):
    """Wait until the hosts follow the revision. This fails if they roll it back."""

    wait_s: float


class RefuseRolledBackGroups(Struct, frozen=True, kw_only=True):
    """Fail a command that does not wait, because a part of the file stays rolled back."""

    findings: tuple[Finding, ...]


# --- Once the hosts follow the revision


class EndProjectBackups(Struct, frozen=True, kw_only=True):
    """Back up and test the services of a former project, and then unload its job and archiver."""

    lines: tuple[PlanLine]
    project: str
    services: tuple[str, ...]
    services_with_files: tuple[str, ...]  # The others may have nothing to save.
    backup_services: dict[str, list[str]]  # By member ID.


class RemoveSecretAccess(Struct, frozen=True, kw_only=True):
    """Remove the former readers that the hosts have not removed by themselves."""

    lines: tuple[PlanLine, ...]
    secrets: SecretPlan


class UnlinkHosts(Struct, frozen=True, kw_only=True):
    """Unload the tunnels that no service uses any more."""

    lines: tuple[PlanLine, ...]
    network: NetworkPlan


class ReportBrokenLink(Struct, frozen=True, kw_only=True):
    """Fail the command, if it has applied the file although a link could not be repaired."""

    lines: tuple[PlanLine, ...]


class ExpelHosts(Struct, frozen=True, kw_only=True):
    """Stop the hosts that have left the file, and replace the keys that they know."""

    lines: tuple[PlanLine, ...]
    member_ids: frozenset[str]
    lost_entries: tuple[str, ...] = ()  # The logins of those whose supervisors do not respond.


class ReportFailedHosts(Struct, frozen=True, kw_only=True):
    """Fail the command, because the file was applied without some of its hosts."""

    errors: tuple[SteadError, ...]


class DeleteOldBuilds(Struct, frozen=True, kw_only=True):
    """Delete the releases that the revision stops recording from the depot that Stead runs."""

    releases: tuple[str, ...]


class CheckRequirements(Struct, frozen=True, kw_only=True):
    """Wait for the certificates, and require that the hosts find every requirement met."""

    fleet: CompletedFleet
    wait_s: float


class FinishCloudStack(Struct, frozen=True, kw_only=True):
    """Remove what the file no longer has from the stack, and wait for its load balancer.

    The user has confirmed this before the ring's plan, together with the stack's growth.
    """


class VisitFromOutside(Struct, frozen=True, kw_only=True):
    """Require that this machine reaches the fleet's domains and published ports."""

    is_first: bool = False  # Whether none of its sites has served before.


class AwaitOperators(Struct, frozen=True, kw_only=True):
    """Require that the hosts have the ring's operators.

    This comes last, so that one host holds up neither a new secret nor the removal of another host.
    """


SecretStep = StoreSecrets | GrantSecretAccess | AwaitSecretReaders | RemoveSecretAccess
CertificateStep = (
    DiscardCertificates | ShareCertificate | SetCertificateAuthority | StageCertificateAuthority
)
LoginStep = LinkHosts | UnlinkHosts | ReportBrokenLink | CopyRingKeyToCloud | ExpelHosts
BackupStep = TryBackupLocation | EndProjectBackups
PreliminaryStep = TakeOverServices | ChangeOperators | CopySiteRules
ShownStep = (
    PreliminaryStep
    | SecretStep
    | CertificateStep
    | RestoreGroupFiles
    | ChangeProxySettings
    | LoginStep
    | PublishRevision
    | BackupStep
)
CheckStep = (
    AwaitHosts
    | RefuseRolledBackGroups
    | ReportFailedHosts
    | CheckRequirements
    | VisitFromOutside
    | AwaitOperators
)
Step = ShownStep | CheckStep | DeleteOldBuilds | FinishCloudStack
