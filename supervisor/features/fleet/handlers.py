"""Publish a fleet's declaration, show its state, and wait for the hosts to converge."""

from __future__ import annotations

import ssl
from functools import partial
from math import ceil, inf
from typing import Final

from msgspec.structs import replace

from steadlib.errors import ConflictError, FormatError, InputError
from steadlib.limits import FACT_NAME_MAX
from supervisor.api.commands.configuration.config_secret import observe_secret
from supervisor.api.commands.configuration.config_wait import wait_for_stored_config
from supervisor.api.commands.handlers import handler
from supervisor.api.commands.services import admission
from supervisor.api.host import Host
from supervisor.api.waiter import QUIET_WAIT_S, wait_for_all, wait_for_change
from supervisor.base import clock
from supervisor.base.control.client import ProgressCallback, ignore
from supervisor.base.control.progress import WarningEvent, get_event, warning
from supervisor.base.text import one_line
from supervisor.features.fleet import electors, permits, planning
from supervisor.features.fleet.converger import Converger
from supervisor.features.fleet.core import outcome, reports
from supervisor.features.fleet.core.declaration import Declaration
from supervisor.features.fleet.core.document import Document, encode_document, read_document, revise
from supervisor.features.fleet.core.group_status import build_group_status
from supervisor.features.fleet.core.outcome import Finding, Kind
from supervisor.features.fleet.core.validation import SUBJECT, validate
from supervisor.features.fleet.messages import (
    AwaitFleet,
    FleetHost,
    FleetState,
    FleetStatus,
    GetFleet,
    GetFleetStatus,
    PublishFleet,
)
from supervisor.features.fleet.service_driver import CONVERGED
from supervisor.model.groups.change_outcome import ChangeOutcome, ChangeState
from supervisor.model.groups.config import ConfigId
from supervisor.model.lifecycle.events import TRIAL_S
from supervisor.model.lock.scopes import FLEET_KEY
from supervisor.model.spec.spec import ServiceGroup

SUMMARY_MAX: Final = 200
PAUSE_PER_HOST_S: Final = 0.002  # A waiting command reads the reports of a large ring less often.
APPLY_AGAIN: Final = "update your copy of the fleet file, and apply it again"


def read_replaceable(host: Host, say: ProgressCallback) -> Document:
    """Return the document. An unreadable one counts as empty, so that it can be replaced."""
    try:
        return read_document(host.records)
    except InputError as error:
        say(warning(f"this host ignores the stored declaration: {error}"))
        return Document(host.records.history(FLEET_KEY)[0].version.major)


def list_hosts(host: Host, document: Document) -> list[FleetHost]:
    hosts = reports.iter_hosts(host.records, host.ring.members, document.content)
    return sorted(hosts, key=lambda member: (member.name, member.member_id))


def build_state(host: Host, say: ProgressCallback = ignore) -> FleetState:
    document = read_replaceable(host, say)
    return FleetState(
        ring=host.ring.name,
        revision=document.revision,
        declaration=document.content.declaration,
        history=list(document.history),
        hosts=list_hosts(host, document),
    )


@handler()
async def get_fleet(host: Host, request: GetFleet, say: ProgressCallback) -> FleetState:
    await admission.await_ring(host, say)
    return build_state(host, say)


@handler()
async def get_status(host: Host, request: GetFleetStatus, say: ProgressCallback) -> FleetStatus:
    document, census = read_replaceable(host, say), host.census
    declaration = document.content.declaration
    hosts = list_hosts(host, document) if declaration.services else []
    changed_configs = {}
    for name, version in declaration.config_versions.items():
        group = ServiceGroup.parse(name)
        declared = host.group_configs.find(group, ConfigId(version, ""))
        current = host.proposer.latest_config(group)
        if (declared and declared.text) != (current and current.text):
            changed_configs[name] = f"the configuration differs from the file's version {version}"
    electorates = electors.list_differences(host, declaration, hosts)
    groups = [
        build_group_status(name, declaration, hosts, census, changed_configs, electorates)
        for name in sorted(declaration.services)
    ]
    others = census.groups.keys() - {row.group for row in groups}
    return FleetStatus(
        groups=groups,
        undeclared=sorted(group for group in others if census.serving_members(group)),
        history=list(document.history),
    )


def check_declaration(declaration: Declaration, say: ProgressCallback) -> None:
    validate(declaration)
    for service in declaration.services.values():
        admission.check_policy(service.parse(), say)
    if declaration.depot_authority:
        try:
            ssl.create_default_context(cadata=declaration.depot_authority)
        except (ssl.SSLError, TypeError):
            raise FormatError("the depot's CA certificate", "is not in PEM format") from None


@handler()
async def publish_fleet(host: Host, request: PublishFleet, say: ProgressCallback) -> int:
    declaration = request.declaration
    check_declaration(declaration, say)
    await admission.await_ring(host, say)
    parent = read_replaceable(host, ignore)
    before, memory = parent.content, host.parts[Converger].memory.current
    is_unchanged = bool(before.id) and declaration == before.declaration
    if request.expected_revision != parent.revision and not is_unchanged:
        cause = f"is at revision {parent.revision}, not {request.expected_revision}"
        raise ConflictError(SUBJECT, cause, next=APPLY_AGAIN, current=parent.revision)
    hosts = list_hosts(host, parent)
    proven = {
        name for member in hosts for name, status in member.services.items() if status == CONVERGED
    }
    revision = max(parent.revision, memory.revision) + 1
    rejections = reports.read_rejections(host.records, before)
    content = revise(parent, declaration, revision, rejections, proven)
    is_signed = host.records.is_locked and not request.dry_run
    if is_signed:
        content = replace(content, permits=permits.sign(host, declaration, before))
        is_unchanged &= (content.permits, content.changes) == (before.permits, before.changes)
    if any(member.is_reachable and member.revision > parent.revision for member in hosts):
        is_unchanged = False  # The ring has lost a revision, and hosts ignore its ancestors.
    by, summary = one_line(request.by, FACT_NAME_MAX), one_line(request.summary, SUMMARY_MAX)
    body = encode_document(
        content, by=by, at=clock.wall(), summary=summary, checkout=request.checkout
    )
    if not is_unchanged and not request.dry_run:
        await host.ring.put(
            FLEET_KEY, body, expect=parent.revision, revision=revision, requested=True
        )
        host.journal.write("ring", "fleet", f"published revision {revision} of the declaration")
        host.sync.notify_services_soon()
    if is_signed:
        await permits.record(host, declaration, before.declaration)
    return parent.revision if is_unchanged else revision


class FleetWatch:
    """The observer of one revision."""

    def __init__(self, host: Host, revision: int, say: ProgressCallback) -> None:
        self._host, self._revision, self._say = host, revision, say
        self._progress, self._quiet_until = "", clock.now() + QUIET_WAIT_S
        self._revision_id = b""
        self._kind_since: dict[Kind, float] = {}
        self.findings: list[Finding] = []
        self._outcome, self._due_at = ChangeOutcome(ChangeState.PENDING), -inf

    def observe(self) -> ChangeOutcome:
        if clock.now() >= self._due_at:
            self._outcome = self._judge()
            self._due_at = clock.now() + PAUSE_PER_HOST_S * len(self._host.ring.members)
        progress = (
            outcome.summarize_progress(self.findings) if clock.now() >= self._quiet_until else ""
        )
        if progress and progress != self._progress:
            self._progress, self._quiet_until = progress, clock.now() + QUIET_WAIT_S
            self._say(progress)
        return self._outcome

    def _judge(self) -> ChangeOutcome:
        subject = f"revision {self._revision} of the fleet"
        document = read_document(self._host.records)
        if document.revision < self._revision:
            return ChangeOutcome(ChangeState.PENDING, subject, "has not reached this host")
        self._revision_id = self._revision_id or document.content.id
        if (document.revision, document.content.id) != (self._revision, self._revision_id):
            reason = "was replaced by another change"
            return ChangeOutcome(ChangeState.SUPERSEDED, subject, reason, APPLY_AGAIN)
        declaration, hosts = document.content.declaration, list_hosts(self._host, document)
        outcome.require_serving(declaration, hosts, partial(planning.list_settled, self._host))
        outcome.explain_failures(declaration, hosts, self._host.census)
        electorates = electors.list_differences(self._host, declaration, hosts)
        self.findings = sorted([*outcome.list_findings(declaration, hosts), *electorates])
        kind, now = self.findings[0].kind if self.findings else Kind.NOTICE, clock.now()
        self._kind_since = {kind: self._kind_since.get(kind, now)}
        return outcome.judge(subject, self.findings, now - self._kind_since[kind])


def find_unproven_config(host: Host, document: Document, group: str) -> int | None:
    """Return the version that a revision has set, unless it has outlasted a trial period."""
    if group not in document.content.changed_configs:
        return None
    version = document.content.declaration.config_versions[group]
    latest = host.proposer.latest_config(ServiceGroup.parse(group))
    is_recent = clock.wall() - document.history[-1].at < TRIAL_S
    return version if is_recent or latest is None or latest.version != version else None


async def wait_for_secret(
    host: Host, location: str, request: AwaitFleet, say: ProgressCallback
) -> None:
    group, _, key = location.partition("/")
    secret = planning.inspect_group(host, ServiceGroup.parse(group)).secrets.get(key)
    readers = set(secret.readers if secret else ())
    observe = partial(observe_secret, host, location, request.secret_stamps[location], readers)
    # A client fails until its server has the value too.
    await wait_for_change(host, observe, request.wait_s, say, recovery_s=inf)


@handler()
async def await_fleet(host: Host, request: AwaitFleet, say: ProgressCallback) -> None:
    if locations := request.secret_stamps:
        await wait_for_all(wait_for_secret(host, location, request, say) for location in locations)
        return
    deadline = clock.now() + request.wait_s
    watch = FleetWatch(host, request.revision, say)
    document = read_document(host.records)
    content = document.content

    async def wait_for_config(group: str) -> None:
        version = find_unproven_config(host, document, group)
        remaining_s = max(1, ceil(deadline - clock.now()))

        def report(message: str) -> None:
            """Leave unchanged groups and unreachable hosts to the fleet's own findings."""
            if version and get_event(message) != WarningEvent():
                say(message)

        await wait_for_stored_config(host, ServiceGroup.parse(group), version, remaining_s, report)

    # A group that has yet to start cannot acknowledge its configuration.
    groups = content.declaration.config_versions
    running = [group for group in groups if host.census.serving_members(group)]
    convergence = wait_for_change(
        host, watch.observe, request.wait_s, say, reports_progress=False, recovery_s=inf
    )
    try:
        await wait_for_all([*map(wait_for_config, running), convergence])
    finally:
        for line in outcome.describe([item for item in watch.findings if item.kind is Kind.NOTICE]):
            if line not in request.known_drift:
                say(warning(line))
    await wait_for_all(wait_for_config(group) for group in groups if group not in running)
