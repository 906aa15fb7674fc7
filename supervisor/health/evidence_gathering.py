"""Gather the evidence for a verdict from this host's copy of the ring's state.

The *verdict* says for each *requirement* of the fleet file whether it is met. A *finding* is a
difference from the file, a *symptom* is a present failure, and a *report* has the results of one
host's own checks.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import suppress
from itertools import filterfalse

from steadlib.errors import InputError
from supervisor.api.host import Host
from supervisor.base import clock
from supervisor.base.control.progress import TrafficSummary
from supervisor.cluster.rollout.core.status import summarize_traffic
from supervisor.fleet import drift, electors
from supervisor.fleet.core.data_reports import DataStatus
from supervisor.fleet.core.declaration import Declaration
from supervisor.fleet.data.keeper import DataKeeper
from supervisor.fleet.fleet_view import FleetView
from supervisor.fleet.secrets.leftover_access import list_leftovers
from supervisor.fleet.secrets.rules import list_hosts_with_roles
from supervisor.health.check_report_fact import read_report
from supervisor.health.core.evidence import (
    CheckReport,
    DepotState,
    Evidence,
    MissingLeader,
    SecretState,
)
from supervisor.model.groups import secret_reports
from supervisor.model.groups.census import Census
from supervisor.model.secrets import sealed
from supervisor.model.spec.spec import ServiceGroup, Topology
from supervisor.model.symptom import RING_GROUP, Symptom


def gather_evidence(
    view: FleetView,
    symptoms: Sequence[Symptom],
    *,
    new_reports: Mapping[str, CheckReport] | None = None,
    depot: DepotState | None = None,
) -> Evidence:
    """Return the evidence. Without `new_reports`, it has the hosts' latest published ones."""
    host, hosts = view.host, view.list_concerned_hosts()
    if new_reports is None:
        published = {
            item.member_id: read_report(host, item.member_id, view.owner) for item in hosts
        }
        reports = {key: item for key, item in published.items() if item.revision_id}
    else:
        reports = dict(new_reports)
    return Evidence(
        declaration=view.declaration,
        hosts=hosts,
        other_groups=frozenset(filterfalse(view.concerns_group, host.census.groups)),
        census=host.census,
        now=clock.wall(),
        symptoms=select_symptoms(view, symptoms),
        group_findings=[
            *drift.list_group_findings(view),
            *electors.list_differences(view),
            *list_leftovers(view),
        ],
        # A host with Stead 0.5.0 names no revision.
        reports={
            key: item for key, item in reports.items() if item.revision_id in (b"", view.content.id)
        },
        missing_leaders=list_missing_leaders(view),
        changed_at=list_change_times(view),
        secrets=read_secret_states(host, view.declaration),
        traffic=read_traffic(view),
        data=list_data_statuses(view),
        depot=depot,
    )


def list_data_statuses(view: FleetView) -> list[DataStatus]:
    keeper = view.host.parts[DataKeeper]
    return keeper.list_statuses(view.owner) if view.declaration.services else []


def select_symptoms(view: FleetView, symptoms: Sequence[Symptom]) -> list[Symptom]:
    """Leave out the symptoms of the hosts and groups that belong only to other owners."""
    other_hosts = {host.name for host in view.hosts} - {
        host.name for host in view.hosts if view.concerns_host(host)
    }
    return [
        symptom
        for symptom in symptoms
        if symptom.host not in other_hosts
        if symptom.group in ("", RING_GROUP) or view.concerns_group(symptom.group)
    ]


def list_change_times(view: FleetView) -> dict[str, float]:
    """Return when the spec or the configuration of each service was last changed."""
    times = {name: item.at for item in view.document.history for name in item.services}
    for name, service in view.declaration.services.items():
        config = view.states.get_current_config(service.parse().service_group)
        times[name] = max(times.get(name, 0.0), config.applied_at)
    return times


def read_traffic(view: FleetView) -> dict[str, TrafficSummary]:
    rollouts, summaries = view.host.rollouts, {}
    for group in map(ServiceGroup.parse, sorted(view.declared_groups)):
        rollout = rollouts.get_rollout(group)
        if rollout is not None and (summary := summarize_traffic(rollout, rollouts.view(group))):
            summaries[str(group)] = summary
    return summaries


def list_missing_leaders(view: FleetView) -> list[MissingLeader]:
    leases, missing = view.host.leases, []
    for service in view.declaration.services.values():
        spec = service.parse()
        group, needs_leader = spec.service_group, spec.topology is Topology.LEADER
        if not (needs_leader and spec.should_run and view.has_hosts(str(group))):
            continue
        electorate = leases.electorate(group)
        lost = leases.missing_electors(group, electorate) if electorate is not None else []
        if lost or leases.leader(group) is None:
            missing.append(
                MissingLeader(
                    group=str(group),
                    reason=leases.explain_no_leader(group),
                    lost_electors=tuple(member.hex() for member in lost),
                )
            )
    return missing


def read_secret_states(host: Host, declaration: Declaration) -> dict[str, SecretState]:
    """Return the state of each declared GROUP:KEY. A value's *stamp* is when it was set."""
    stamps: dict[str, float] = {}
    stamps_by_name: dict[str, set[float]] = {}
    unshared: set[str] = set()
    references: dict[str, str] = {}  # The GROUP/NAME of each declared value.
    for location, name in declaration.secret_names.items():
        group, _, key = location.partition(":")
        stored_name = declaration.name_stored_secret(group, key)
        references[location] = f"{group}/{stored_name}"
        with suppress(InputError):
            if secret := sealed.get_stored_secret(host.records, group, stored_name):
                stamps[location] = secret.at
                stamps_by_name.setdefault(name, set()).add(secret.at)
                roles = declaration.reader_roles.get(group, ())
                readers = {reader.hex() for reader in secret.get_reader_ids()}
                if not readers.issuperset(list_hosts_with_roles(declaration, roles)):
                    unshared.add(location)
    states = {}
    for location, name in declaration.secret_names.items():
        if location not in stamps:
            states[location] = SecretState.MISSING
        elif _is_rejected(host.census, references[location], stamps[location]):
            states[location] = SecretState.REJECTED
        elif len(stamps_by_name[name]) > 1:
            states[location] = SecretState.DIVERGED
        elif location in unshared:
            states[location] = SecretState.UNSHARED
        elif secret_reports.is_spreading(host.census, references[location], stamps[location]):
            states[location] = SecretState.SPREADING
        else:
            states[location] = SecretState.IN_USE
    return states


def _is_rejected(census: Census, location: str, stamp: float) -> bool:
    """Return whether a member fails with a value, although an earlier one has worked."""
    other_good_stamps = secret_reports.list_good_stamps(census, location) - {0.0, stamp}
    return bool(other_good_stamps) and secret_reports.has_failed(census, location, stamp)
