"""Describe a project's release, addresses and backups for `stead status`."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from msgspec import Struct

from stead.apply.service_summary import list_other_addresses
from stead.cli.project import data_at_risk
from stead.cli.project.status_checks import is_rollback
from stead.files.fleet_file import FleetFile
from stead.files.project_file import Project
from stead.plan.configuration import read_config
from stead.plan.ring_state import RingState
from steadlib.cli.duration import describe_duration
from steadlib.listing import summarize_names
from supervisor.certificates.messages import CertificateRow
from supervisor.certificates.validity import find_certificate
from supervisor.fleet.core.data_reports import DataStatus
from supervisor.fleet.core.project_history import Command, Entry
from supervisor.fleet.core.status_types import FleetRevision, RequirementState
from supervisor.fleet.messages import FleetStatus
from supervisor.health.core.requirements import Need
from supervisor.model.backups.backup_state import HOST_PLACE, describe_age
from supervisor.model.backups.data_loss import DataLoss
from supervisor.model.reverse_proxy import MAINTENANCE_KEY, PROXY_GROUP
from supervisor.model.secrets.versions import split_name
from supervisor.model.secrets.webhook import SECRETS_GROUP, URL_SECRET_NAME
from supervisor.model.site_access import get_rules


class Findings(Struct, frozen=True, kw_only=True):
    """What the hosts have said about a project. `fleet` is the translation of its file."""

    project: Project
    fleet: FleetFile
    state: RingState
    status: FleetStatus
    history: Sequence[Entry]  # The newest entry is the first.
    certificates: Mapping[str, CertificateRow]  # By name.


def build_overview(findings: Findings) -> dict[str, object]:
    """Return the project-wide fields by their displayed names."""
    project, state, status = findings.project, findings.state, findings.status
    now_s = state.facts.now
    declared = state.fleet.declaration.services[project.service].parse()
    release = state.get_group(project.group).release or str(declared.ident)
    rules = get_rules(read_config(state.get_group(PROXY_GROUP)), project.service)
    has_backups = not state.fleet.declaration.backups.is_declined
    optional = {
        "deployed": describe_deployment(status.history, project.service, release, now_s),
        "restore": describe_returned_restore(status.data, findings.history),
        "rollout": describe_rollback(findings),
        "maintenance": f"on; to end it: {project.format_command('maintenance off')}"
        if rules.get(MAINTENANCE_KEY)
        else "",
    }
    overview: dict[str, object] = {
        "project": f"{project.name}, {project.environment}",
        "release": release,
        **{name: text for name, text in optional.items() if text},
        "addresses": list_addresses(findings),
    }
    if visits := list_visits(status):
        overview["visits"] = visits
    if has_backups:
        overview["backup"] = describe_backups(status.data, now_s)
    if notes := [note for item in status.data for note in item.notes]:
        overview["backup_notes"] = notes
    if losses := list_losses(findings):
        overview["data_at_risk"] = [loss.summary for loss in losses]
    names = state.get_group(SECRETS_GROUP).secrets
    has_webhook = any(split_name(name)[0] == URL_SECRET_NAME for name in names)
    overview["notifications"] = (
        "sent to a webhook"
        if has_webhook
        else f"no webhook; to configure one: {project.format_command('notify')}"
    )
    return overview


def describe_rollback(findings: Findings) -> str:
    """Describe the last change if it was a rollback, or has been rolled back."""
    for problem in filter(is_rollback, findings.status.problems):
        return problem.text
    if findings.history and findings.history[0].command is Command.ROLLBACK:
        return f"rolled back by {findings.history[0].by}"
    return ""


def describe_deployment(
    history: Sequence[FleetRevision], service: str, release: str, now_s: float
) -> str:
    """Say who has first deployed a release, or return "" if the history does not have it."""
    revisions = [item for item in history if item.releases.get(service) == release]
    if not revisions:
        return ""
    first = min(revisions, key=lambda item: item.revision)
    source = f"commit {first.checkout}" if first.checkout else "a directory without a commit"
    return f"{source} by {first.author}, {describe_duration(max(0, round(now_s - first.at)))} ago"


def describe_returned_restore(data: Sequence[DataStatus], history: Sequence[Entry]) -> str:
    """Describe the last restore if it was rolled back, and otherwise return ""."""
    if origins := [item.origin for item in data if item.is_returned]:
        return f"the last restore was rolled back; the data was {origins[0]}"
    last = next((entry for entry in history if entry.revision), None)
    if last is None or not last.has_failed or last.command is not Command.RESTORE:
        return ""
    has_kept_data = history[0].generation != last.generation
    return "the last restore was rolled back" + (", but its data stays" if has_kept_data else "")


def list_addresses(findings: Findings) -> list[str]:
    site = findings.state.fleet.declaration.sites.get(findings.project.service)
    if site is None or not site.domains:
        return list_other_addresses(findings.fleet, changed=())
    certificates = {name: find_certificate(findings.certificates, name) for name in site.domains}
    return [
        f"https://{name}, certificate expires {row.expires}" if row else f"http://{name}"
        for name, row in certificates.items()
    ]


def list_visits(status: FleetStatus) -> list[str]:
    return [
        f"{row.evidence} on {summarize_names(row.hosts)}" if row.hosts else row.evidence
        for row in status.requirements
        if row.need == Need.VISIT and row.state is RequirementState.MET
    ]


def describe_backups(data: Sequence[DataStatus], now_s: float) -> str:
    """Describe the oldest of the services' latest backups, to which all of the data can return."""
    stored = [item for item in data if item.has_data]
    if not stored:
        return "no data to back up yet"
    oldest = min(stored, key=lambda item: item.saved)
    place = "the data host" if oldest.place == HOST_PLACE else oldest.place
    if not place:
        return "unknown"
    if not oldest.saved:
        return f"no backup from the data host yet (destination: {place})"
    tested = min(item.tested for item in stored)
    test = f"last restore test {describe_age(tested, now_s)}" if tested else "no restore test yet"
    return f"{describe_age(oldest.saved, now_s)} to {place}; {test}"


def list_losses(findings: Findings) -> list[DataLoss]:
    return data_at_risk.list_losses(findings.project.service, findings.state, findings.status.data)
