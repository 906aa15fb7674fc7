"""Manage the certificates of the reverse proxies on this host.

This module writes certificates from the ring to disk, and orders new ones when it is this host's
turn. Nothing is ordered until an operator has chosen a certificate authority (CA). The live hosts
that can read the group's CA account take turns. A host neither installs nor orders a certificate
that is restricted to other hosts, but it still responds to its challenges.

See core/schedule.py for the turn order, core/documents.py for the ring records and attempt.py for a
single order.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Awaitable, Callable, Collection, Iterator, Mapping
from contextlib import contextmanager, suppress
from functools import partial
from typing import TYPE_CHECKING, Final

from hart.config.secret_reference import RING, SecretReference
from steadlib.errors import ConflictError, InputError, SteadError, with_next
from steadlib.wire import encode
from supervisor.base import clock
from supervisor.base.condition import IDLE_POLL_S, ChangeWatch
from supervisor.base.part import HostPart
from supervisor.certificates import account, restriction
from supervisor.certificates.attempt import Attempt, BeginOrder
from supervisor.certificates.core import documents, schedule
from supervisor.certificates.core.challenges import FACT
from supervisor.certificates.core.documents import (
    ACCOUNT_SECRET,
    BINDING_FIELD,
    StoredCertificate,
)
from supervisor.certificates.core.schedule import CertificateRequest, DomainState, Stage
from supervisor.certificates.order_process import begin_order
from supervisor.certificates.renewal_info import RenewalInfo
from supervisor.certificates.service_files import CERTIFICATES_DIR, ServiceFiles
from supervisor.model.groups.at_risk import hosts_at_risk
from supervisor.model.groups.web_routes import list_certifiable_domains
from supervisor.model.secrets import sealed
from supervisor.service.error_isolation import LoopErrorBoundary

if TYPE_CHECKING:
    from supervisor.gossip.messages import Record
    from supervisor.service.host_interfaces import HostPort
    from supervisor.service.instance import Service

POLL_S: Final = 2.0  # The interval between checks after a change, and while work remains.
# Used instead of a service name to subscribe to secrets.
SUBSCRIBER_NAME: Final = "certificates of {}"


class CertificateKeeper(HostPart):
    """The background task that installs and renews certificates.

    `begin` is the function that starts an order.
    """

    name = "certificates"

    def __init__(self, host: HostPort, begin: BeginOrder = begin_order) -> None:
        self._host = host
        self._begin_order = begin
        # Each request's record and the time at which this host first saw it.
        self._first_seen: dict[str, tuple[Record, float]] = {}
        self._files: dict[str, ServiceFiles] = {}  # Keyed by service name.
        self._attempts: dict[str, asyncio.Task[None]] = {}  # At most one running attempt per group.
        self._groups: set[str] = set()  # The groups that have certificates.
        self._last_errors: dict[str, str] = {}  # The last error logged for each group.
        # The challenge tokens that this host responds to.
        self._challenge_tokens: tuple[str, ...] = ()
        self._has_work = False  # Whether the last check must be repeated even without a change.
        self._renewal_info = RenewalInfo(host, begin)
        self._error_boundary = LoopErrorBoundary(host, "managing certificates")

    def facts(self) -> Mapping[str, bytes]:
        """Return the ring record that lists the challenge tokens that this host responds to."""
        if not self._challenge_tokens:
            return {}
        return {FACT: encode({"answers": list(self._challenge_tokens)})}

    async def run(self) -> None:
        """Keep the certificates of all local groups up to date until cancelled."""
        changes = ChangeWatch(self._host.sync.services_notified)
        groups: list[str] = []
        while True:
            served_tokens: list[str] = []
            self._has_work = False
            secrets = self._host.secrets.values
            if changes.consume_if_due():
                groups = self._list_certificate_groups()
                self._forget_groups(self._groups.difference(groups))
            for group in groups:
                with self._error_boundary.guard(group.partition(".")[0]):
                    served_tokens += await self._sync_group(group)
            tokens = tuple(sorted(served_tokens))
            if self._challenge_tokens != tokens:
                self._challenge_tokens = tokens
                self._host.sync.publish()
                self._host.changed.notify_all()
            await asyncio.sleep(POLL_S)  # The reader of secrets follows a change within this time.
            if not (self._has_work or self._last_errors) and secrets is self._host.secrets.values:
                await changes.wait_until_due()

    def _list_certificate_groups(self) -> list[str]:
        """Return the groups on this host that use certificates. Most groups do not."""
        records = self._host.records
        groups: set[str] = set()
        certificate_groups = self._groups | documents.find_groups(records.keys("group/"))
        for service in self._host.services.values():
            group = str(service.spec.service_group)
            if (
                group in certificate_groups
                or records.get(sealed.record_key(group, ACCOUNT_SECRET)) is not None
                or self._has_directory(service.name)
            ):
                groups.add(group)
        return sorted(groups)

    def _forget_groups(self, groups: Collection[str]) -> None:
        """Stop tracking groups whose last service on this host was unloaded."""
        for group in groups:
            self._host.secrets.set_references(SUBSCRIBER_NAME.format(group), ())
            self._groups.discard(group)

    async def _sync_group(self, group: str) -> list[str]:
        """Write a group's changed files, and start an order if it is this host's turn.

        Return the challenge tokens that the group's services respond to.
        """
        records = documents.list_requests(self._host.records, group)
        is_trusted = self._trusts_account(group)
        self._request_service_domains(group)
        if not records and group not in self._groups and not self._has_files(group):
            return []
        self._groups.add(group)
        if (certificates_by_name := self._load_certificates(group, records)) is None:
            self._has_work = True
            return []
        requests = {
            name: documents.read_request(record) or CertificateRequest()
            for name, record in records.items()
        }
        challenge_responses = {
            token: text
            for request in requests.values()
            if request.stage is Stage.ASKING
            for token, text in (request.challenge_responses or {}).items()
        }
        written = False
        with self._log_errors(group):
            written = await self._write_files(group, certificates_by_name, challenge_responses)
        self._has_work |= not written
        # The other hosts are unknown until the initial sync completes.
        if is_trusted and self._host.sync.is_initial_sync_complete:
            self._take_turn(group, records, requests, certificates_by_name)
        return list(challenge_responses) if written else []

    def _request_service_domains(self, group: str) -> None:
        """Request certificates for all service domains if this group is their reverse proxy."""
        authority = documents.read_authority(self._host.records.get(documents.authority_key(group)))
        if authority is None or not self._host.sync.is_initial_sync_complete:
            return
        is_reverse_proxy = any(
            service.run.prepared is not None and service.run.prepared.receives_routes
            for service in self._list_services(group)
        )
        if not is_reverse_proxy:
            return
        supports_wildcards = documents.supports_wildcards(self._host.records, group)
        for name in list_certifiable_domains(self._host.census):
            # A removed certificate leaves a record behind, so it is not requested again.
            record = self._host.records.get(documents.request_key(group, name))
            can_order = documents.DOMAIN_PATTERN.fullmatch(name) and (
                supports_wildcards or not name.startswith("*.")
            )
            if record is not None or not can_order:
                continue
            ranked_hosts = schedule.rank_hosts(name, self._list_eligible_hosts(group))
            if ranked_hosts and ranked_hosts[0] == self._host.sys.member_id:
                self._create_request(group, name)

    def _list_services(self, group: str) -> list[Service]:
        return [
            service
            for service in self._host.services.values()
            if str(service.spec.service_group) == group
        ]

    def _create_request(self, group: str, name: str) -> None:
        request = CertificateRequest(changed_at=clock.wall(), is_for_service_domain=True)

        async def put() -> None:
            with suppress(ConflictError), self._log_errors(group):
                await self._host.ring.put(
                    documents.request_key(group, name), documents.encode_request(request), expect=0
                )

        self._host.tasks.create_task(put(), name=f"request for {name}")

    def _load_certificates(
        self, group: str, names: Collection[str]
    ) -> dict[str, StoredCertificate] | None:
        """Return the certificates that this host can read, or None while some are loading.

        The secret reader keeps them up to date, and requests access where a rule grants it to
        hosts.
        """
        references = {
            name: SecretReference(RING, f"{group}/{documents.secret_name(name)}") for name in names
        }
        stored_references = {
            name: secret_reference
            for name, secret_reference in references.items()
            if self._is_stored(group, name) and not restriction.is_excluded(self._host, group, name)
        }
        self._host.secrets.set_references(SUBSCRIBER_NAME.format(group), stored_references.values())
        loaded = self._host.secrets.values
        # A secret has finished loading once it has a value or an error.
        if set(stored_references.values()) - loaded.values.keys() - loaded.errors.keys():
            return None
        certificates = {}
        for name, reference in stored_references.items():
            if isinstance(text := loaded.values.get(reference), str):
                # An operator may have stored an unrelated secret under this key.
                with suppress(InputError):
                    certificates[name] = documents.parse_stored_certificate(text)
        return certificates

    def _is_stored(self, group: str, name: str) -> bool:
        record = self._host.records.get(sealed.record_key(group, documents.secret_name(name)))
        return record is not None and record.body is not None

    async def _write_files(
        self,
        group: str,
        certificates_by_name: Mapping[str, StoredCertificate],
        challenge_responses: Mapping[str, str],
    ) -> bool:
        """Write the files and return whether all of the group's services have them.

        Raise SteadError if a write fails.
        """
        all_written = True
        for service in self._list_services(group):
            files = self._files.get(service.name)
            if files is None or files.service is not service:
                files = self._files[service.name] = ServiceFiles(service)
            all_written &= await files.write(
                certificates_by_name,
                challenge_responses,
                is_removed=partial(self._is_removed, group),
            )
            self._has_work |= files.needs_hook
        return all_written

    def _has_files(self, group: str) -> bool:
        """Return whether any of the group's services has a certificate directory.

        The directory may hold certificates that were removed while this host was down.
        """
        return any(self._has_directory(service.name) for service in self._list_services(group))

    def _has_directory(self, service: str) -> bool:
        if self._host.data_guard.is_shared(service):  # Any access to a share may hang.
            return False
        # Path.is_dir() may raise.
        return os.path.isdir(f"{self._host.root.service(service)}/{CERTIFICATES_DIR}")  # noqa: PTH112

    def _is_removed(self, group: str, name: str) -> bool:
        """Return whether a certificate was removed from the ring or from this host."""
        record = self._host.records.get(documents.request_key(group, name))
        is_deleted = record is not None and record.body is None
        return is_deleted or restriction.is_excluded(self._host, group, name)

    @contextmanager
    def _log_errors(self, group: str) -> Iterator[None]:
        """Catch errors and write them to the journal, skipping consecutive duplicates."""
        try:
            yield
        except (SteadError, OSError) as error:
            if self._last_errors.get(group) != str(error):
                self._host.journal.write(
                    "certificate", group.partition(".")[0], with_next(error), level="warning"
                )
            self._last_errors[group] = str(error)
        else:
            self._last_errors.pop(group, None)

    # Ordering certificates

    def _take_turn(
        self,
        group: str,
        records: Mapping[str, Record],
        requests: Mapping[str, CertificateRequest],
        certificates_by_name: Mapping[str, StoredCertificate],
    ) -> None:
        """Start an order or a renewal check if it is this host's turn."""
        host = self._host
        this_member = host.sys.member_id
        authority = documents.read_authority(host.records.get(documents.authority_key(group)))
        if authority is None:
            return
        if group in self._attempts and not self._attempts[group].done():
            self._has_work = True
            return
        states = self._build_domain_states(group, records, requests, certificates_by_name)
        eligible = self._list_eligible_hosts(group)
        if this_member not in eligible:
            return
        self._has_work |= any(
            schedule.seconds_since_due(state, clock.wall()) > -IDLE_POLL_S
            for state in states.values()
        )
        first_missing = min(states.keys() - certificates_by_name.keys(), default=None)
        if first_missing and self._has_unused_binding(group):
            # An account binding may be single-use, so the other domains wait until the account is
            # registered.
            states = {first_missing: states[first_missing]}
        at_risk = {
            member_id.hex()
            for member_id in hosts_at_risk(host.records, map(bytes.fromhex, eligible))
        }
        chosen = schedule.choose_domain(states, this_member, eligible, clock.wall(), at_risk)
        if chosen is not None:
            attempt = Attempt(host, group, chosen, records[chosen], authority, self._begin_order)
            self._start_task(group, chosen, attempt.run)
            return
        # No order is due, so ask the CA whether it wants a certificate to be renewed early.
        for name, state in states.items():
            if not self._renewal_info.is_due(group, name, state, authority):
                continue
            if schedule.rank_hosts(name, state.select_hosts(eligible))[:1] == [this_member]:
                chain = certificates_by_name[name].chain
                poll = partial(
                    self._renewal_info.poll, group, name, records[name], chain, authority
                )
                self._start_task(group, name, poll)
                return

    def _build_domain_states(
        self,
        group: str,
        records: Mapping[str, Record],
        requests: Mapping[str, CertificateRequest],
        certificates_by_name: Mapping[str, StoredCertificate],
    ) -> dict[str, DomainState]:
        """Return the state of each domain whose certificate the hosts order themselves."""
        states: dict[str, DomainState] = {}
        service_domains = list_certifiable_domains(self._host.census)
        for name, request in requests.items():
            certificate = certificates_by_name.get(name)
            if (
                request.is_uploaded
                or (request.is_for_service_domain and name not in service_domains)
                or (certificate is None and self._is_stored(group, name))
            ):
                # An operator renews this certificate, no service needs it, or it is still loading.
                continue
            begins = certificate.valid_from if certificate is not None else 0.0
            ends = certificate.expires_at if certificate is not None else 0.0
            age_s = self._get_age_s(records[name], request)
            if request.stage is Stage.ASKING and request.member_id == self._host.sys.member_id:
                # A previous supervisor process on this host made the claim. Overstate its age, so
                # that it expires sooner than another host's claim would.
                age_s += schedule.CLAIM_S - schedule.compute_own_claim_s(request)
            states[name] = DomainState(
                request=request,
                age_s=age_s,
                begins=begins,
                ends=ends,
                allowed_hosts=restriction.get_allowed_hosts(self._host, group, name),
            )
        return states

    def _has_unused_binding(self, group: str) -> bool:
        """Return whether the account has an external account binding and is not registered yet."""
        trusted_account = account.load_trusted_account(self._host, group)
        if trusted_account is None:
            return False
        return BINDING_FIELD in trusted_account.fields and "uri" not in trusted_account.fields

    def _start_task(self, group: str, name: str, work: Callable[[], Awaitable[None]]) -> None:
        async def run() -> None:
            with (
                self._error_boundary.guard(group.partition(".")[0]),
                suppress(ConflictError),
                self._log_errors(group),
            ):
                await work()

        self._has_work = True
        self._attempts[group] = self._host.tasks.create_task(run(), name=f"certificate of {name}")

    def _trusts_account(self, group: str) -> bool:
        """Return whether this host trusts the group's account and can place orders.

        The first call also records the account as trusted.
        """
        trusted_account = None
        with self._log_errors(f"{group} account"):
            trusted_account = account.load_trusted_account(self._host, group)
        return trusted_account is not None

    def _get_age_s(self, record: Record, request: CertificateRequest) -> float:
        """Return the seconds since this host first saw this version of a request.

        This avoids relying on other hosts' clocks. Only if this supervisor process has seen no
        earlier version of the request is the age computed from the request's own timestamp.
        """
        if record.key in self._first_seen:
            seen_record, seen_at = self._first_seen[record.key]
            if seen_record == record:
                return clock.now() - seen_at
            seen_at = clock.now()
        else:
            seen_at = clock.now() - max(0.0, clock.wall() - request.changed_at)
        self._first_seen[record.key] = (record, seen_at)
        return clock.now() - seen_at

    def _list_eligible_hosts(self, group: str) -> frozenset[str]:
        """Return the group's live hosts that can read its CA account."""
        try:
            secret = sealed.get_stored_secret(self._host.records, group, ACCOUNT_SECRET)
        except InputError:
            return frozenset()
        readers: set[str] = set()
        if secret is not None:
            readers = {member_id.hex() for member_id in secret.get_reader_ids()}
        live_hosts = frozenset(
            member.sys.member_id for member in self._host.census.reachable_members(group)
        )
        return live_hosts & readers
