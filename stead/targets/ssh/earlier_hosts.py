"""Notice that a new ring would take the place of an earlier one.

Hosts without a ring key form a new ring, whose services start without data. That is wrong if the
fleet has run before, and the file has only replaced all of its hosts. Two sources know the
*earlier hosts*: this machine records those of its last revision that has had services,
and Git has the file's versions. A host is *unused* if it was set up, but has never had a service.

- If an earlier host still runs the fleet, the file must list it, so that its data can move.
- If all earlier hosts are unused, there is nothing to replace.
- Otherwise, the new ring needs confirmation like a removal.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import suppress
from pathlib import Path

from hart.toml import loads
from stead import clones
from stead.files.environment_tables import select_environment
from stead.files.fleet_file import HOST, FleetFile
from stead.files.project_directory import read_hosts
from stead.hosts.local_state import get_last_hosts_path
from stead.missing_lines import MissingLine, refuse_missing_lines
from stead.plan.lines import PlanLine
from stead.targets.ssh.setup_rules import HostSurvey
from steadlib.errors import ConflictError, SteadError
from steadlib.fields import Fields
from steadlib.files import make_dirs, write_atomic
from steadlib.limits import HOST_FILE_MAX
from steadlib.listing import summarize_names
from supervisor.fleet.core.owners import FLEET_FILE, describe_subject
from supervisor.fleet.messages import FleetState
from supervisor.model.private_network import NETWORK_SERVICE


def record_hosts(fleet: FleetFile, entries: Sequence[str]) -> None:
    """Record the hosts of a fleet with services. A read-only home must not stop an apply."""
    path = _locate_record(fleet)
    with suppress(OSError, SteadError):
        make_dirs(path.parent, mode=0o700)
        write_atomic(path, "\n".join(entries).encode(), durable=False)


def forget_hosts(fleet: FleetFile) -> None:
    with suppress(OSError):
        _locate_record(fleet).unlink()


def _locate_record(fleet: FleetFile) -> Path:
    return get_last_hosts_path(
        fleet.directory.resolve(),
        f"fleet.{fleet.name}" if fleet.owner == FLEET_FILE else f"project.{fleet.owner}",
    )


def list_earlier_hosts(fleet: FleetFile) -> list[str]:
    """Return the hosts of this machine's last apply, and those that the file has dropped last."""
    return list(dict.fromkeys([*list_recorded_hosts(fleet), *_list_dropped_hosts(fleet)]))


def list_known_hosts(fleet: FleetFile) -> set[str]:
    """Return the hosts that this clone has ever listed. Another one was added by somebody else."""
    versions = clones.read_versions(fleet.directory, fleet.path.name, since=0)
    return set(list_recorded_hosts(fleet)).union(
        *(_read_ssh_hosts(fleet, text) for text in versions)
    )


def list_recorded_hosts(fleet: FleetFile) -> list[str]:
    try:
        return _locate_record(fleet).read_text().split()
    except OSError:
        return []


def _list_dropped_hosts(fleet: FleetFile) -> list[str]:
    for text in clones.read_versions(fleet.directory, fleet.path.name, since=0):
        if dropped := [host for host in _read_ssh_hosts(fleet, text) if host not in fleet.hosts]:
            return dropped
    return []


def _read_ssh_hosts(fleet: FleetFile, text: str) -> list[str]:
    """Return the SSH hosts that a version of the file has for the same ring."""
    if fleet.owner != FLEET_FILE:
        return [login.to_entry() for login in read_hosts(text, fleet.environment)]
    with suppress(SteadError):  # That version may be invalid, or lack the environment.
        top = Fields(loads(text, thing=fleet.source, limit=HOST_FILE_MAX), fleet.source)
        document = Fields(select_environment(top, fleet.environment), fleet.source)
        if document.subtable("fleet").text("name", "") == fleet.name:
            hosts = document.subtable("hosts").table
            return [host for host in hosts if "@" in host and HOST.fullmatch(host)]
    return []


def is_unused(ring: str, survey: HostSurvey, read_fleet: Callable[[], FleetState]) -> bool:
    """Return whether a host proves that the first apply to its ring has declared no service."""
    if not (survey.is_in_ring(ring) and survey.runs_supervisor):
        return False
    if set(survey.system.services) - {NETWORK_SERVICE}:  # A project has them without a revision.
        return False
    state = read_fleet()
    return state.revision <= 1 and not state.declaration.services  # It may declare only the depot.


def plan_replacement(
    fleet: FleetFile,
    earlier_hosts: Sequence[str],
    surveys: Mapping[str, HostSurvey],
    unused: Collection[str] = (),
) -> list[PlanLine]:
    """Return the line that confirms a new ring, or raise an error if the earlier one still runs.

    `surveys` has the earlier hosts that can be reached.
    """
    if set(earlier_hosts) <= set(unused):
        return []
    if fleet.owner != FLEET_FILE:
        return _plan_project_replacement(fleet, earlier_hosts, surveys)
    refuse_missing_lines(
        fleet.source,
        (
            MissingLine(
                table=fleet.name_table("hosts"),
                line=f'"{host}" = []',
                reason=f"{host} still runs the fleet, so the new hosts would start a second one "
                "without its data",
                alternative="choose another name in [fleet] for a separate fleet",
            )
            for host, survey in surveys.items()
            if survey.is_in_ring(fleet.name) and survey.runs_supervisor and survey.system.services
        ),
    )
    reason = (
        f"it was on {summarize_names(earlier_hosts)}, and none of the file's hosts has its state; "
        "services start without their data, unless a backup has it"
    )
    advice = "list a host that has the fleet's data, so that the data can move"
    return [PlanLine("replace", f"the ring {fleet.name}", reason, is_removal=True, advice=advice)]


def _plan_project_replacement(
    fleet: FleetFile, earlier_hosts: Sequence[str], surveys: Mapping[str, HostSurvey]
) -> list[PlanLine]:
    subject = describe_subject(fleet.owner, fleet.name)
    for host, survey in surveys.items():
        if survey.runs_supervisor and not fleet.services.keys().isdisjoint(survey.system.services):
            cause = f"still runs {subject}, so the new hosts would start a second one without data"
            raise ConflictError(host, cause, next=f"list it in {fleet.source} again")
    reason = (
        f"it was on {summarize_names(earlier_hosts)}, and none of its hosts has its state; "
        "it starts without its data and its variables"
    )
    advice = "restore it from a backup with stead restore"
    return [PlanLine("replace", subject, reason, is_removal=True, advice=advice)]
