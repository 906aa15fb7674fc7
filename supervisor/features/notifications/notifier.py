"""Send notifications about events in the ring (`sup run --notify`).

An `Event` is one notification. It has one of two sources:

- Two snapshots of the ring differ, for example because a rollout has finished (see events.py).
- A failure is observed as a symptom and tracked over time as an incident. Related incidents form an
  alert, which produces events when it begins, repeats or is resolved (see alerts.py).

All hosts detect the same events, but only one sends them. To agree on that host, each publishes a
`SenderReport` with its status and the events that it has sent (see event_sender.py).
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Final
from urllib.parse import urlsplit

from msgspec.structs import replace

from steadlib.cli.duration import format_duration
from steadlib.errors import InputError, SteadError, with_next
from steadlib.http.loopback import is_loopback
from steadlib.limits import NOTIFY_KEPT_S, NOTIFY_POLL_S
from steadlib.recovery import Recovery, classify_error
from steadlib.wire import decode_map
from supervisor.base import clock
from supervisor.base.part import HostPart
from supervisor.base.text import coerce_timestamp
from supervisor.cluster.rollout.core.document import Mode
from supervisor.cluster.rollout.observed import ObservedRollouts
from supervisor.features.gateway.server import CERTIFICATE
from supervisor.features.notifications.core import incident_rules
from supervisor.features.notifications.core.alerts import Alert, update_alerts
from supervisor.features.notifications.core.event_sender import (
    SenderReport,
    SenderStatus,
    assign_events,
    collect_sender_reports,
    fact_name,
)
from supervisor.features.notifications.core.events import (
    Event,
    RingState,
    RolloutSnapshot,
    adapt_advice,
    add_page_link,
    detect_events,
)
from supervisor.features.notifications.core.incident_rules import IncidentRules
from supervisor.features.notifications.core.projects import add_owner_details, add_project_details
from supervisor.features.notifications.targets import Send
from supervisor.features.projects.core.verdict import link_causes
from supervisor.features.projects.project_checks import load_projects
from supervisor.features.projects.project_views import view_projects
from supervisor.fleet.core.owner_lookup import choose_adviser, find_document
from supervisor.gossip.messages import MemberHealth, MemberId
from supervisor.health.symptoms.core.incidents import Incident, update_incidents
from supervisor.health.symptoms.ring_symptoms import collect_all_symptoms, get_rollout_statuses
from supervisor.health.symptoms.symptom_reviewer import review_symptoms
from supervisor.model.groups.fact_view import read_host_fact
from supervisor.model.settings import format_listen_address
from supervisor.model.spec.spec import ServiceGroup
from supervisor.model.symptom import IncidentKind
from supervisor.ring.remote_commands import operators
from supervisor.service.error_isolation import LoopErrorBoundary

if TYPE_CHECKING:
    from supervisor.service.host_interfaces import HostPort

NOTIFY_RETRY_S: Final = 30.0  # The retry interval after a failed delivery.
SYNC_TIMEOUT_S: Final = 60.0  # The maximum wait for the ring's state before the first check.
WILDCARD_ADDRESSES = ("0.0.0.0", "::")  # noqa: S104  compared only


def is_silenced(event: Event, rules: IncidentRules) -> bool:
    return rules.find_silence(event.kind, event.detail.get("group", ""), "", event.at) is not None


def redact_webhook_url(destination: str) -> str:
    """Reduce a webhook URL to its host name, because the rest of it is a credential."""
    return (
        str(urlsplit(destination).hostname)
        if destination.startswith(("http:", "https:"))
        else destination
    )


class Notifier(HostPart):
    """The component that monitors the ring for one notification destination.

    It delivers events only when this host is responsible for sending them.
    """

    name = "notifications"

    def __init__(
        self,
        host: HostPort,
        observed: ObservedRollouts,
        target: str,
        send: Send,
        *,
        is_new: bool = False,
        parts: Iterable[HostPart] = (),
    ) -> None:
        """Set up the notifier. If `is_new` is true, ongoing incidents are announced too.

        Some of the host's other `parts` review the symptoms.
        """
        self._is_new, self._parts = is_new, parts
        self._host = host
        self._rollouts = observed
        self._destination = target
        self._send_to_destination = send
        # These three hold the results of the previous check, and are None before the first one.
        self._last_state: RingState | None = None
        self._incidents: Mapping[str, Incident] | None = None
        self._alerts: Mapping[str, Alert] | None = None
        self._pending_events: Sequence[Event] = ()
        self._own_report: SenderReport | None = None  # None until monitoring has started.
        self._retry_at = 0.0
        self._last_error: SteadError | None = None
        self._error_boundary = LoopErrorBoundary(host, "notification delivery")

    def facts(self) -> dict[str, bytes]:
        """Return the records that this host publishes, by name."""
        if self._own_report is None:
            return {}
        return {fact_name(self._destination): self._own_report.encode_fact()}

    async def run(self) -> None:
        """Check for new events periodically until cancelled."""
        await self._host.sync.wait_for_initial_sync(SYNC_TIMEOUT_S)
        while True:
            with self._error_boundary.guard("notifications"):
                await self.check()
            await asyncio.sleep(NOTIFY_POLL_S)

    async def check(self) -> None:
        """Detect new events, and send those for which this host is responsible."""
        now = clock.wall()
        rules = incident_rules.read_incident_rules(
            self._host.records.get(incident_rules.RECORD_KEY)
        )
        previous_state, self._last_state = self._last_state, self._snapshot_ring(now)
        alert_events = await self._update_alerts(self._last_state, rules, now)
        if previous_state is None or self._own_report is None:
            self._start_monitoring(now)  # The first check only sets the baseline.
            return
        state_events = (
            event
            for event in detect_events(previous_state, self._last_state, now)
            if not is_silenced(event, rules)
        )
        link_base_url = rules.pages
        new_events = [
            add_page_link(event, link_base_url or self._get_gateway_url())
            for event in (*state_events, *alert_events)
        ]
        if any("group" in event.detail for event in new_events):
            new_events = await self._add_project_details(new_events)
            new_events = list(map(self._add_owner_details, new_events))
        new_events = [
            adapt_advice(event, choose_adviser(self._host.records, event.detail.get("group", "")))
            for event in new_events
        ]
        await self._dispatch([*self._pending_events, *new_events], self._own_report, now)

    async def _add_project_details(self, events: Sequence[Event]) -> list[Event]:
        projects = await load_projects(self._host)
        records = {service: record for service, record, _ in projects}
        return [add_project_details(event, records, self._list_releases(event)) for event in events]

    def _add_owner_details(self, event: Event) -> Event:
        service = event.detail.get("group", "").partition(".")[0]
        document = find_document(self._host.records, service)
        return add_owner_details(event, document, self._list_releases(event))

    def _list_releases(self, event: Event) -> set[str]:
        members = self._host.census.members(event.detail.get("group", ""))
        hostname = event.detail.get("host")
        return {str(peer.pkg) for peer in members if hostname in (None, peer.sys.hostname)}

    async def _update_alerts(
        self, state: RingState, rules: IncidentRules, now: float
    ) -> list[Event]:
        """Update the incidents and alerts from the current symptoms, and return the due events."""
        rollout_statuses = {group: rollout.status for group, rollout in state.rollouts.items()}
        symptoms, unrecovered_keys = collect_all_symptoms(
            self._host, self._rollouts, rollout_statuses
        )
        symptoms = review_symptoms(self._parts, symptoms)
        if symptoms:
            symptoms = link_causes(symptoms, (await view_projects(self._host)).values())
        self._incidents = update_incidents(self._incidents, symptoms, unrecovered_keys, now)
        self._alerts, events = update_alerts(self._alerts, self._incidents, rules, now)
        return [self._add_host_outcome(event) for event in events]

    def _add_host_outcome(self, event: Event) -> Event:
        """Say whether the lost hosts of a resolved alert have returned or were removed."""
        if event.detail.get("event") != IncidentKind.HOST_LOST:
            return event
        labels = set(event.detail.get("hosts", event.detail.get("host", "")).split(", "))
        returned = labels & {
            f"{member.announcement.name} ({member.id.hex()[:8]})"
            for member in self._host.ring.members
            if member.health <= MemberHealth.SUSPECT
        }
        if returned and returned != labels:
            return event
        outcome = "reachable again" if returned else "no longer in use"
        return replace(event, detail={**event.detail, "outcome": outcome})

    def _start_monitoring(self, now: float) -> None:
        """Publish this host's first report, which makes it a candidate for sending."""
        self._own_report = SenderReport(monitoring_since=now)
        if self._is_new:
            self._alerts = {}  # Treat ongoing incidents as not yet announced.
        self._host.sync.publish()

    async def _dispatch(self, pending: Sequence[Event], report: SenderReport, now: float) -> None:
        """Send this host's events, and keep the others until their sender has sent them."""
        own_id = bytes.fromhex(self._host.sys.member_id)
        lost_reports = self._collect_reports(reachable=False).values()
        reachable_reports = self._collect_reports(reachable=True) | {own_id: report}
        assignment = assign_events(pending, own_id, reachable_reports, now, lost_reports)
        self._pending_events = [*assignment.keep, *assignment.send]
        if assignment.drop:
            self._warn(
                f"{', '.join(map(str, assignment.drop))}: dropped because delivery did not "
                f"succeed within {format_duration(NOTIFY_KEPT_S)}"
            )
        if assignment.send and clock.now() >= self._retry_at:
            await self._send(report, assignment.send)

    async def _send(self, report: SenderReport, events: Sequence[Event]) -> None:
        """Send events, and publish which ones were accepted and whether this host can send."""
        accepted, error = await self._send_to_destination(events)
        self._pending_events = [event for event in self._pending_events if event not in accepted]
        status = SenderStatus.READY
        if error is not None:
            # The receiver responded with a status `code` that asks for a retry soon. It is
            # overloaded, so it would reject other hosts too.
            is_overloaded = "code" in error.data and classify_error(error) is Recovery.TRANSIENT
            status = SenderStatus.DELAYED if is_overloaded else SenderStatus.UNABLE
            self._retry_at = clock.now() + NOTIFY_RETRY_S
        previous_error, self._last_error = self._last_error, error
        if error is not None and previous_error is None:
            self._warn(
                f"cannot send notifications; retrying every {format_duration(NOTIFY_RETRY_S)} for "
                f"up to {format_duration(NOTIFY_KEPT_S)}, unless another host sends them"
            )
        self._own_report = SenderReport(
            monitoring_since=report.monitoring_since,
            status=status,
            sent=report.with_sent(accepted).sent,
        )
        self._host.sync.publish()

    def _warn(self, message: str) -> None:
        cause = f": {with_next(self._last_error)}" if self._last_error is not None else ""
        self._host.journal.write(
            "supervisor",
            f"notifications to {redact_webhook_url(self._destination)}",
            f"{message}{cause}",
            level="warning",
        )

    def _collect_reports(self, *, reachable: bool) -> dict[MemberId, SenderReport]:
        return collect_sender_reports(
            self._host.records,
            self._host.ring.members,
            fact_name(self._destination),
            reachable=reachable,
        )

    def _snapshot_ring(self, now: float) -> RingState:
        groups = self._host.group_configs
        rollouts = {}
        for name, status in get_rollout_statuses(self._rollouts).items():
            if (rollout := self._rollouts.get_rollout(ServiceGroup.parse(name))) is not None:
                is_rollback = rollout.mode is Mode.UNDO
                rollouts[name] = RolloutSnapshot(
                    rollout_id=rollout.id,
                    status=status.state,
                    reason=status.reason,
                    target=str(rollout.target),
                    started_by=rollout.author,
                    is_rollback=is_rollback,
                )
        documents = (
            (name, groups.current(ServiceGroup.parse(name))) for name in groups.list_group_names()
        )
        config_rollbacks = {
            name: (document.version, document.reason)
            for name, document in documents
            if document is not None and document.reverted_version
        }
        expiry_times, titles = self._collect_expiry_times()
        return RingState(
            at=now,
            expiry_times=expiry_times,
            titles=titles,
            rollouts=rollouts,
            config_rollbacks=config_rollbacks,
        )

    def _get_gateway_url(self) -> str:
        """Return the base URL of this host's HTTP gateway, or "" if other machines have none."""
        sys = self._host.sys
        address = sys.ip if sys.http_gateway_ip in WILDCARD_ADDRESSES else sys.http_gateway_ip
        if not sys.http_gateway_port or is_loopback(address):
            return ""
        scheme = "https" if self._host.settings.http.key else "http"
        return f"{scheme}://{format_listen_address((address, sys.http_gateway_port))}"

    def _collect_expiry_times(self) -> tuple[dict[str, float], dict[str, str]]:
        """Return the expiry times and the titles of gateway certificates and operator tokens."""
        expiry_times: dict[str, float] = {}
        titles: dict[str, str] = {}
        records = self._host.records
        for member in self._host.ring.members:
            record = read_host_fact(records, member.id, CERTIFICATE)
            if (
                record is not None
                and record.body is not None
                and member.health is not MemberHealth.DEPARTED
            ):
                with suppress(InputError):
                    expires_at = decode_map(record.body, subject=CERTIFICATE).get("until")
                    # Hosts compare hashes of the subjects, so that only one of them notifies.
                    subject = f"The certificate of the gateway on {member.announcement.name}"
                    expiry_times[subject] = coerce_timestamp(expires_at)
                    titles[subject] = f"The gateway certificate on {member.announcement.name}"
        record = records.get(operators.DOCUMENT)
        with suppress(InputError):
            tokens = operators.decode_tokens(record.body if record is not None else None)
            for public_id, token in tokens.items():
                if token.parent_id:  # The token was derived from another one.
                    continue
                subject = f"Token {public_id} of operator {token.name}"
                expiry_times[subject] = float(token.expires_at)
                titles[subject] = f"Token {public_id} of operator {token.name}"
        return expiry_times, titles
