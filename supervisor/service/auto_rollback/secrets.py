"""Roll back a secret in the ring if a service fails with its new value.

A value is on trial until the service has served with it for the trial period and has finished its
turn. If the service fails before that, its host publishes the secret's fallback (see
model/secrets/sealed.py). The member keeps its turn meanwhile, so the value does not spread.

Undoing a rotation needs evidence, so the value stays in these cases:

- The service was failing with the previous value too.
- The release or the configuration has changed as well. That change is rolled back first.
- The value works on another member, and this one holds no turn.
- The host receives the value long after it was stored, unless it is the first to try it in a turn.

groups/secret_reports.py defines stamps and locations.
"""

from __future__ import annotations

from collections.abc import Mapping
from functools import partial
from hashlib import blake2b
from heapq import nlargest
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from steadlib.errors import ConflictError, InputError, SteadError
from steadlib.limits import FACT_REASON_MAX
from supervisor.base import clock
from supervisor.base.text import shorten_line
from supervisor.model.groups import secret_reports
from supervisor.model.groups.census import SecretReport, UpdateOutcome
from supervisor.model.groups.turns import HELD_STEPS
from supervisor.model.lifecycle.events import ServiceState
from supervisor.model.secrets import sealed
from supervisor.ring.admission.secret_permits import keeps_readers_in_rollback
from supervisor.ring.write_retry import retry_on_stale_write

if TYPE_CHECKING:
    from supervisor.service.instance import Service

NO_GOOD_VALUE: Final = -1.0  # The good stamp of a service that has failed with its good value.
# How long after a value was stored any member can reject it. This allows for clock skew.
RECENT_S: Final = 600.0


class SecretTrial:
    """The trials of one service's secrets."""

    def __init__(self, service: Service) -> None:
        self._service = service
        self._failures: dict[str, tuple[float, str]] = {}  # A stamp and a reason, by location.
        # The latest stamps when something other than their values last blocked a start.
        self._deferred_stamps: Mapping[str, float] = {}

    def record_progress(self) -> None:
        """Record the values that have passed their trial."""
        service = self._service
        stamps = service.secrets.stamps
        if not stamps or not self._is_working:
            return
        good = service.records.current.good_secrets
        # A secret that the service uses for the first time is on trial with its configuration.
        is_on_trial = any(good.get(location, stamp) != stamp for location, stamp in stamps.items())
        is_recorded = good == stamps and self._has_same_basis
        if not is_recorded and (not is_on_trial or self._has_passed_trial):
            service.records.save(good_secrets=stamps, good_secrets_basis=self._basis)

    def on_failure(self, reason: str) -> None:
        """Handle a failure of the service with the values that it uses."""
        self._record_failure(self._service.secrets.stamps, reason)

    def on_blocked_start(self, error: Exception) -> None:
        """Handle a start that could not be prepared with the latest values."""
        if isinstance(error, InputError):
            self._deferred_stamps = {}
            self._record_failure(self._latest_stamps, str(error))
        else:
            self._deferred_stamps = self._latest_stamps

    def _record_failure(self, stamps: Mapping[str, float], reason: str) -> None:
        records = self._service.records
        if not stamps:
            return
        if stamps == records.current.good_secrets and self._has_same_basis:
            records.save_later(good_secrets=dict.fromkeys(stamps, NO_GOOD_VALUE))
        self._reject(stamps, reason)

    def on_rejection(self, reason: str) -> None:
        """Handle the latest values being invalid for the schema or the templates."""
        self._reject(self._latest_stamps, reason)

    @property
    def reports(self) -> dict[str, SecretReport]:
        latest = self._latest_stamps
        recent = nlargest(
            secret_reports.MAX_REPORTED_SECRETS, sorted(latest), key=latest.__getitem__
        )
        return {
            secret_reports.make_key(location): self._build_report(
                location, latest[location], is_newest=location == recent[0]
            )
            for location in recent
        }

    def _build_report(self, location: str, stamp: float, *, is_newest: bool) -> SecretReport:
        service = self._service
        good_stamp = max(0.0, service.records.current.good_secrets.get(location, 0.0))
        failed_stamp, reason = self._failures.get(location, (None, ""))
        if good_stamp == stamp:
            return SecretReport(stamp, UpdateOutcome.RENDERED, good_stamp)
        if failed_stamp == stamp:  # A fact has room for only one reason.
            return SecretReport(
                stamp,
                UpdateOutcome.FAILED,
                good_stamp,
                reason if is_newest else "the service failed",
            )
        state = service.machine.state
        is_blocked = state is ServiceState.WAITING and service.preparation.blocked_reason
        is_deferred = (
            service.job is not None
            or state is ServiceState.DOWN
            or (is_blocked and self._deferred_stamps.get(location) == stamp)
        )
        return SecretReport(
            stamp, UpdateOutcome.ACCEPTED if is_deferred else UpdateOutcome.PENDING, good_stamp
        )

    @property
    def _latest_stamps(self) -> dict[str, float]:
        """The stamps of the latest values of the secrets that the service uses."""
        in_use = self._service.secrets.stamps
        if not in_use:
            return {}
        stamps = self._service.host.secrets.values.stamps
        latest = {reference.name: stamp for reference, stamp in stamps.items()}
        return {location: latest.get(location, 0.0) for location in in_use}

    @property
    def _is_working(self) -> bool:
        service = self._service
        return (
            service.machine.serving
            and service.is_up_to_date
            and not service.reconfiguration.last_error
            and not service.starting_processes
        )

    @property
    def _has_passed_trial(self) -> bool:
        service = self._service
        return (
            service.machine.passed_trial and not self._holds_turn and not service.turn.wait_reason
        )

    @property
    def _holds_turn(self) -> bool:
        return self._service.turn.report.step in HELD_STEPS

    @property
    def _basis(self) -> str:
        """A digest of the release and the group's configuration, which holds no secret values."""
        document = self._service.configuration.state.document
        text = f"{self._service.release} {document.text if document else ''}"
        return blake2b(text.encode(), digest_size=8).hexdigest()

    @property
    def _has_same_basis(self) -> bool:
        return self._service.records.current.good_secrets_basis == self._basis

    def _reject(self, stamps: Mapping[str, float], reason: str) -> None:
        service = self._service
        reason = shorten_line(service.secrets.redact(reason), FACT_REASON_MAX)
        previous_failures, self._failures = self._failures, {}
        for location, stamp in stamps.items():
            good_stamp = service.records.current.good_secrets.get(location, NO_GOOD_VALUE)
            if good_stamp == stamp:
                continue
            # Keep the first reason, so that a crash loop does not keep changing the report.
            first = previous_failures.get(location)
            self._failures[location] = first if first and first[0] == stamp else (stamp, reason)
            if good_stamp != NO_GOOD_VALUE and self._is_to_blame(location, stamp):
                _ = service.error_boundary.spawn(
                    partial(self._roll_back, location, stamp, reason), "secret rollback"
                )

    def _is_to_blame(self, location: str, stamp: float) -> bool:
        if not self._has_same_basis:
            return False
        is_recent = clock.wall() - stamp <= RECENT_S
        if stamp in secret_reports.list_good_stamps(self._service.host.census, location):
            return is_recent and self._holds_turn
        return is_recent or self._holds_turn

    async def _roll_back(self, location: str, stamp: float, reason: str) -> None:
        host = self._service.host
        group, _, name = location.partition("/")
        failure = f"failed on {host.sys.hostname}: {reason}"
        try:
            if not await self._publish_fallback(group, name, stamp, failure):
                return
            result = "restored the previous value"
        except SteadError as error:
            result = f"cannot restore the previous value: {error}"
        host.journal.write("config", group, f"secret {name} {failure}; {result}", level="warning")

    @retry_on_stale_write
    async def _publish_fallback(self, group: str, name: str, stamp: float, failure: str) -> bool:
        """Restore the fallback. Return False if there is none, or the value has been replaced."""
        host = self._service.host
        key = sealed.record_key(group, name)
        record = host.records.get(key)
        if record is None or record.body is None:
            return False
        secret = sealed.parse(record.body)
        if secret.at != stamp or secret.fallback is None:
            return False
        is_reader = host.ring.identity.key.public_key in secret.fallback.readers
        if not is_reader or not keeps_readers_in_rollback(
            host.records, group, secret, has_role_keys=bool(host.settings.role_key)
        ):
            raise ConflictError(f"secret {name}", "has readers that were added later")
        restored = replace(secret.fallback, undoes=stamp, failure=failure)
        await host.ring.put(key, restored.encode_body(), expect=record.version.major)
        return True
