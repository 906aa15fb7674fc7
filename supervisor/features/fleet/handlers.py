"""Handle the requests that read a fleet: its state for a plan, its status, and its outcome.

    GetFleet           the published file and the hosts' reports, for `stead apply` to plan with
    GetFleetStatus     the table of `stead fleet status`
    CheckFleetStatus   the same, after every host has tested its services and sites
    CheckFleet         only the results of those tests
    AwaitFleet         returns once the hosts match a revision, or have a secret's new value

A `FleetView` is this host's snapshot of the fleet, so it is read again after each wait. A *finding*
is one difference between the fleet and its file.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator, Sequence
from functools import partial
from math import inf
from typing import Final

from supervisor.api.commands.configuration.config_secret import observe_secret
from supervisor.api.commands.handlers import handler
from supervisor.api.commands.services import admission
from supervisor.api.host import Host
from supervisor.api.waiter import wait_for_all, wait_for_change
from supervisor.base import clock
from supervisor.base.control.client import ProgressCallback, ignore
from supervisor.cluster.rollout.core.status import summarize_traffic

# Importing these modules registers the handlers of the other requests.
from supervisor.features.fleet import (  # noqa: F401
    depot_checks,
    drift,
    electors,
    group_checks,
    planning,
    publisher,
)
from supervisor.features.fleet.checker import Checker
from supervisor.features.fleet.core.data_reports import DataStatus
from supervisor.features.fleet.core.diagnosis import diagnose
from supervisor.features.fleet.core.document import FORMAT
from supervisor.features.fleet.core.group_status import (
    build_group_status,
    describe_other_drift,
    summarize_problems,
)
from supervisor.features.fleet.core.observations import Evidence, MissingLeader
from supervisor.features.fleet.core.outcome import Finding, Kind
from supervisor.features.fleet.data import handlers  # noqa: F401 (This registers them.)
from supervisor.features.fleet.data.keeper import DataKeeper
from supervisor.features.fleet.fleet_view import FleetView, read_view
from supervisor.features.fleet.messages import (
    AwaitFleet,
    CheckFleet,
    CheckFleetStatus,
    FleetState,
    FleetStatus,
    GetFleet,
    GetFleetStatus,
)
from supervisor.features.fleet.secrets.facts import list_diverged_secrets
from supervisor.features.fleet.waiting import wait_for_revision
from supervisor.features.symptoms.core.service_problems import OUTAGE_TOPICS
from supervisor.features.symptoms.ring_symptoms import list_symptoms
from supervisor.model.private_network import NETWORK_GROUP
from supervisor.model.spec.spec import ServiceGroup, Topology
from supervisor.model.verdict import Level

RECHECK_S: Final = 1.0


def list_data_statuses(view: FleetView) -> list[DataStatus]:
    return view.host.parts[DataKeeper].list_statuses() if view.declaration.services else []


def build_state(host: Host, say: ProgressCallback = ignore) -> FleetState:
    view = read_view(host, say)
    return FleetState(
        ring=host.ring.name,
        revision=view.document.revision,
        declaration=view.declaration,
        history=view.list_history(),
        hosts=view.settled_hosts,
        format=FORMAT,
        findings=drift.list_group_findings(view),
        open_changes=view.list_open_changes(),
        data=list_data_statuses(view),
    )


@handler()
async def get_fleet(host: Host, request: GetFleet, say: ProgressCallback) -> FleetState:
    await admission.await_ring(host, say)
    return build_state(host, say)


@handler()
async def get_status(host: Host, request: GetFleetStatus, say: ProgressCallback) -> FleetStatus:
    return await build_status(read_view(host, say), [])


@handler()
async def check_status(host: Host, request: CheckFleetStatus, say: ProgressCallback) -> FleetStatus:
    problems = await host.parts[Checker].collect(read_view(host, say))
    return await build_status(read_view(host), problems)


@handler()
async def check_fleet(host: Host, request: CheckFleet, say: ProgressCallback) -> list[Finding]:
    deadline = clock.now() + request.patience_s
    while True:
        view = read_view(host)
        findings = await host.parts[Checker].collect(view)
        findings = sorted([*findings, *list_failing_sites(view), *list_doubtful_updates(view)])
        if clock.now() >= deadline or all(item.kind is Kind.NOTICE for item in findings):
            return findings
        await asyncio.sleep(RECHECK_S)


def list_failing_sites(view: FleetView) -> Iterator[Finding]:
    """Yield the declared services that fail their visitors' requests, whatever their checks say."""
    for symptom in list_symptoms(view.host):
        is_outage = symptom.topic in OUTAGE_TOPICS
        if is_outage and symptom.level is Level.FAILED and symptom.group in view.declared_groups:
            service, place = symptom.group.partition(".")[0], symptom.host or "its hosts"
            text = f"{service}: {symptom.failure.reason}"
            yield Finding(Kind.FAILED, text, place, symptom.next_step, service=service)


def list_doubtful_updates(view: FleetView) -> Iterator[Finding]:
    """Yield the updates that have failed some requests, but too few for a verdict."""
    rollouts = view.host.rollouts
    for group in map(ServiceGroup.parse, sorted(view.declared_groups)):
        rollout = rollouts.get_rollout(group)
        traffic = summarize_traffic(rollout, rollouts.view(group)) if rollout else None
        if traffic is not None and traffic.is_unverified and traffic.errors:
            yield Finding(Kind.NOTICE, traffic.describe(), group.service)


async def build_status(view: FleetView, problems: Sequence[Finding]) -> FleetStatus:
    """Return the status. `problems` has the findings of the hosts' checks."""
    host, census = view.host, view.host.census
    declaration = view.declaration
    hosts = view.settled_hosts if declaration.services else []
    findings = [*drift.list_group_findings(view), *electors.list_differences(view)]
    findings += [
        Finding(Kind.NOTICE, f"its keys may differ; apply with --rotate {name}", f"secret {name}")
        for name in list_diverged_secrets(host, declaration)
    ]
    depot, data = await depot_checks.examine_depot(view), list_data_statuses(view)
    evidence = Evidence(
        declaration=declaration,
        hosts=view.settled_hosts,
        census=census,
        symptoms=[symptom for symptom in list_symptoms(host) if symptom.level is Level.FAILED],
        group_findings=[*findings, *depot.findings],
        check_findings=problems,
        missing_leaders=list_missing_leaders(view),
        data=data,
        is_depot_lost=depot.is_lost,
    )
    findings += depot_checks.list_depot_drift(depot, declaration)
    findings += summarize_problems(problems)
    findings += [Finding(Kind.NOTICE, item.problem, item.service) for item in data if item.problem]
    groups = [
        build_group_status(name, declaration, hosts, census, findings)
        for name in sorted(declaration.services)
    ]
    others = census.groups.keys() - {row.group for row in groups}
    if declaration.protection.private_network:
        others.discard(NETWORK_GROUP)  # The setup of the hosts loads the tunnel.
    return FleetStatus(
        groups=groups,
        undeclared=sorted(group for group in others if census.serving_members(group)),
        history=view.list_history(),
        drift=describe_other_drift(declaration, hosts, findings),
        data=data,
        problems=diagnose(evidence),
    )


def list_missing_leaders(view: FleetView) -> list[MissingLeader]:
    leases, missing = view.host.leases, []
    for service in view.declaration.services.values():
        spec = service.parse()
        group, needs_leader = spec.service_group, spec.topology is Topology.LEADER
        if not (needs_leader and spec.should_run and view.has_hosts(str(group))):
            continue
        electorate = leases.electorate(group)
        lost = leases.missing_electors(electorate) if electorate is not None else []
        if lost or leases.leader(group) is None:
            missing.append(
                MissingLeader(
                    group=str(group),
                    reason=leases.explain_no_leader(group),
                    lost_electors=tuple(member.hex() for member in lost),
                )
            )
    return missing


async def wait_for_secret(
    host: Host, location: str, request: AwaitFleet, say: ProgressCallback
) -> None:
    """Wait until the readers of the secret at GROUP/KEY have its new value."""
    group, _, key = location.partition("/")
    view = read_view(host)
    secret = planning.inspect_group(view, ServiceGroup.parse(group)).secrets.get(key)
    readers = set(secret.readers if secret else ())
    observe = partial(observe_secret, host, location, request.secret_stamps[location], readers)
    # A client fails until its server has the value too.
    await wait_for_change(host, observe, request.wait_s, say, recovery_s=inf)


@handler()
async def await_fleet(host: Host, request: AwaitFleet, say: ProgressCallback) -> None:
    if locations := request.secret_stamps:
        await wait_for_all(wait_for_secret(host, location, request, say) for location in locations)
    else:
        await wait_for_revision(host, request, say)
