"""Read the secrets of this host's services on demand and refresh them periodically.

Values are kept only in memory. A single read serves all keys of a secret and all services that use
it. If a read fails, the secret keeps its last value and the error is logged once. A secret that is
no longer used is dropped after one refresh interval, and only its text is kept, to redact the logs.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Iterable, Iterator
from dataclasses import dataclass, field
from random import Random
from typing import Final, Protocol

from hart.config.secret_reference import RING, SecretReference, SecretValue
from steadlib.errors import DeniedError, NotFoundError, SteadError
from supervisor.base import clock
from supervisor.base.condition import IDLE_POLL_S, ChangeCondition, wait_for_event
from supervisor.base.part import HostPart
from supervisor.model.secrets.source_rules import extract_value, next_read_s
from supervisor.model.template_rendering.secret_values import SecretValues, list_quoted_forms

# Secrets stored in the ring are read within this time of a change in its documents.
RING_REFRESH_S: Final = 1.0
# Gossip may deliver a configuration before its secret, or before this host becomes a reader. Such a
# secret therefore makes a configuration fail only after this time.
RING_ARRIVAL_S: Final = 10.0
# The limit on concurrent reads, so that a host with many services does not exhaust the account's
# API rate limit.
MAX_CONCURRENT_READS: Final = 8
# The number of texts of former secrets that can still be redacted from the logs.
MAX_FORMER_TEXTS: Final = 2000
SecretLocation = tuple[str, str]  # A (source, name) pair.


class Source(Protocol):
    async def read(self, source: str, name: str) -> str: ...


@dataclass(slots=True)
class CachedSecret:
    """The cached state of one secret.

    `text` is None until the first successful read. `previous_text` is the previous value, which may
    still appear in a service's output. `last_error` is the error from the last read, if it failed.
    `is_in_transit` is true while gossip may still deliver a missing secret.
    """

    references: set[SecretReference] = field(default_factory=set)
    text: str | None = field(default=None, repr=False)
    previous_text: str | None = field(default=None, repr=False)
    last_error: str = ""
    failures: int = 0
    stamp: float = 0.0  # See `SecretValues.stamps`.
    is_in_transit: bool = False
    requested_at: float = field(default_factory=clock.now)
    # The time of the next read, or 0 if a command or a starting service is waiting for it.
    next_read_at: float = 0.0
    lock: asyncio.Lock = field(default_factory=asyncio.Lock)


class Secrets(HostPart):
    """The cache of the secrets that this host's services use.

    `values` holds the current values for rendering, and `texts_to_redact` holds the strings to
    redact. When a secret's value or error changes, `changed` is called with the name of each
    service that uses it.
    """

    name = "secrets"

    def __init__(
        self,
        sources: Source,
        *,
        period_s: float,
        rng: Random,
        log: Callable[[str, str], None],
        changed: Callable[[str], None],
        read_stamp: Callable[[str], float] = lambda _: 0.0,
        ring_changed: ChangeCondition | None = None,
    ) -> None:
        self._ring_changed = ring_changed or ChangeCondition()
        self._sources = sources
        self._period_s = period_s
        self._rng = rng
        self._log = log
        self._on_change = changed
        self._read_stamp = read_stamp
        # Keyed by service name.
        self._references_by_service: dict[str, frozenset[SecretReference]] = {}
        self._cache: dict[SecretLocation, CachedSecret] = {}
        # The secrets that have changed since the last call to `_announce`.
        self._unannounced: set[SecretReference] = set()
        self._wake = asyncio.Event()
        self._read_slots = asyncio.Semaphore(MAX_CONCURRENT_READS)
        # The credentials that the supervisor has given to each service, which are only redacted.
        self._credentials_by_service: dict[str, Collection[str]] = {}
        self.values = SecretValues()
        self.texts_to_redact: frozenset[str] = frozenset()
        # When each former text has left `texts_to_redact`, as a Unix time, oldest first.
        self.former_texts: dict[str, float] = {}
        self.forgotten_until = 0.0  # Earlier output may contain a text that is in neither.

    def set_references(self, service: str, references: Collection[SecretReference]) -> None:
        """Set the secrets that a service uses. Pass none when it is unloaded."""
        before = self._references_by_service.pop(service, frozenset())
        if references:
            self._references_by_service[service] = frozenset(references)
        if before != frozenset(references):
            self._expire_ring_secrets()

    def set_credentials(self, service: str, credentials: Collection[str]) -> None:
        """Set the credentials of a service's role, so that they are redacted like secrets."""
        before = self._credentials_by_service.pop(service, ())
        if credentials:
            self._credentials_by_service[service] = credentials
        if before != credentials:
            self._rebuild_values()

    async def read(self, references: Iterable[SecretReference]) -> None:
        """Read those of the secrets that have no value yet or whose last read failed."""
        locations = [
            candidate
            for candidate in self._track_references(references)
            if self._cache[candidate].text is None or self._cache[candidate].failures
        ]
        for location in locations:
            self._cache[location].next_read_at = 0.0
        async with asyncio.TaskGroup() as tasks:
            for location in locations:
                tasks.create_task(self._refresh(location))
        self._announce()

    async def reread(self, reference: SecretReference) -> None:
        """Read a secret that has just been changed, if a service uses it."""
        cached_secret = self._cache.get((reference.source, reference.name))
        if cached_secret is not None:
            cached_secret.next_read_at = 0.0
            await self._refresh((reference.source, reference.name))
            self._announce()

    async def run(self) -> None:
        """Refresh each secret when it is due, until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._follow_ring(), name="ring secrets")
            while True:
                self._wake.clear()
                now = clock.now()
                self._refresh_or_drop_due_secrets(tasks, now)
                next_read_at = min(
                    (
                        cached_secret.next_read_at
                        for cached_secret in self._cache.values()
                        if cached_secret.next_read_at > now
                    ),
                    default=now + self._period_s,
                )
                await wait_for_event(self._wake, max(0.0, next_read_at - now))

    async def _follow_ring(self) -> None:
        while True:
            self._expire_ring_secrets()
            await self._ring_changed.wait()

    def _expire_ring_secrets(self) -> None:
        """Have the secrets that are stored in the ring read again soon, or dropped if unused."""
        due_at = (clock.now() // RING_REFRESH_S + 1) * RING_REFRESH_S
        for (source, _), cached_secret in self._cache.items():
            if source == RING:
                cached_secret.next_read_at = min(cached_secret.next_read_at, due_at)
        self._wake.set()

    def _refresh_or_drop_due_secrets(self, tasks: asyncio.TaskGroup, now: float) -> None:
        """Start a refresh of each due secret that is in use, and drop the unused ones."""
        in_use = self._track_references(
            {reference for used in self._references_by_service.values() for reference in used}
        )
        size_before = len(self._cache)
        for location, cached_secret in list(self._cache.items()):
            if cached_secret.next_read_at > now or cached_secret.lock.locked():
                continue
            if location in in_use:
                source, _ = location
                tasks.create_task(self._refresh(location), name=f"secret of {source}")
            elif cached_secret.next_read_at:  # At 0, a caller is still waiting for the secret.
                del self._cache[location]
        if self._unannounced or len(self._cache) < size_before:
            self._announce()

    def list_ring_secrets(self) -> frozenset[tuple[str, str]]:
        """Return the (group, key) pairs of the ring-stored secrets that are in use."""
        names = (
            reference.name.partition("/")
            for used in self._references_by_service.values()
            for reference in used
            if reference.source == RING
        )
        return frozenset((group, name) for group, _, name in names)

    def _track_references(self, references: Iterable[SecretReference]) -> set[SecretLocation]:
        """Create any missing cache entries for the references, and return their locations."""
        unique = set(references)
        for reference in unique:
            location = (reference.source, reference.name)
            self._cache.setdefault(location, CachedSecret()).references.add(reference)
        return {(reference.source, reference.name) for reference in unique}

    async def _refresh(self, location: SecretLocation) -> None:
        cached_secret = self._cache[location]
        async with cached_secret.lock:
            if cached_secret.next_read_at > clock.now():
                return  # Another task has already refreshed the secret.
            before = cached_secret.text, cached_secret.last_error
            was_in_transit = cached_secret.is_in_transit
            try:
                async with self._read_slots:
                    text = await self._sources.read(*location)
            except (SteadError, OSError) as error:
                # An unresponsive network file system raises OSError.
                cached_secret.failures += 1
                cached_secret.last_error = describe_read_error(
                    error, f"secret {':'.join(location)}"
                )
                cached_secret.is_in_transit = (
                    location[0] == RING
                    and isinstance(error, NotFoundError | DeniedError)
                    and clock.now() < cached_secret.requested_at + RING_ARRIVAL_S
                )
            else:
                cached_secret.failures = 0
                cached_secret.is_in_transit = False
                cached_secret.last_error = ""
                if text != cached_secret.text:
                    cached_secret.previous_text = cached_secret.text
                    cached_secret.text = text
            source, name = location
            if source == RING and (stamp := self._read_stamp(name)) != cached_secret.stamp:
                cached_secret.stamp = stamp
                self._unannounced |= cached_secret.references
            cached_secret.next_read_at = self._next_due(location, cached_secret.failures)
        self._log_changes(":".join(location), before, cached_secret)
        after = cached_secret.text, cached_secret.last_error
        if before != after or was_in_transit != cached_secret.is_in_transit:
            self._unannounced |= cached_secret.references
        self._wake.set()  # This secret may now be the next one due.

    def _next_due(self, location: SecretLocation, failures: int) -> float:
        """Return the time of the next read.

        Readable secrets stored in the ring are aligned so that they share one wakeup.
        """
        now = clock.now()
        source, _ = location
        is_local = source == RING
        if is_local and not failures:
            return (now // IDLE_POLL_S + 1) * IDLE_POLL_S
        return now + next_read_s(
            RING_REFRESH_S if is_local else self._period_s, failures, self._rng.random()
        )

    def _announce(self) -> None:
        """Publish the values and notify each affected service once.

        Both steps take time proportional to the total number of secrets, so they do not run after
        every read.
        """
        changed, self._unannounced = self._unannounced, set()
        self._rebuild_values()
        for service in [
            name
            for name, used in self._references_by_service.items()
            if not used.isdisjoint(changed)
        ]:
            self._on_change(service)

    def _log_changes(
        self, name: str, before: tuple[str | None, str], cached_secret: CachedSecret
    ) -> None:
        text, previous_error = before
        if cached_secret.last_error and cached_secret.last_error != previous_error:
            if cached_secret.text is not None:
                consequence = "using the last known value"
            else:
                consequence = "services are waiting for the secret"
            self._log(name, f"{cached_secret.last_error}; {consequence}")
        elif previous_error and not cached_secret.last_error:
            self._log(name, "is readable again")
        if text is not None and cached_secret.text != text:
            self._log(name, "has changed")

    def _rebuild_values(self) -> None:
        values: dict[SecretReference, SecretValue] = {}
        errors: dict[SecretReference, str] = {}
        previous_values: list[SecretValue] = []
        for reference, cached_secret in self._iter_references():
            try:
                if cached_secret.text is not None:
                    values[reference] = extract_value(cached_secret.text, reference)
                elif cached_secret.last_error:
                    errors[reference] = cached_secret.last_error
            except NotFoundError as error:
                errors[reference] = error.cause
            try:
                if cached_secret.previous_text is not None:
                    previous_values.append(extract_value(cached_secret.previous_text, reference))
            except NotFoundError:
                continue
        in_transit = frozenset(
            reference
            for reference, cached_secret in self._iter_references()
            if cached_secret.is_in_transit
        )
        entries = dict(self._iter_references())
        stamps = {reference: entry.stamp for reference, entry in entries.items() if entry.stamp}
        unreadable = frozenset(reference for reference, entry in entries.items() if entry.failures)
        self.values = SecretValues(values, errors, in_transit, stamps, unreadable)
        credentials = [text for texts in self._credentials_by_service.values() for text in texts]
        self._set_texts_to_redact(
            frozenset(list_quoted_forms([*values.values(), *previous_values, *credentials]))
        )

    def _set_texts_to_redact(self, texts: frozenset[str]) -> None:
        for text in sorted(self.texts_to_redact - texts):
            self.former_texts.pop(text, None)
            self.former_texts[text] = clock.wall()
        while len(self.former_texts) > MAX_FORMER_TEXTS:
            self.forgotten_until = self.former_texts.pop(next(iter(self.former_texts)))
        self.texts_to_redact = texts

    def _iter_references(self) -> Iterator[tuple[SecretReference, CachedSecret]]:
        return (
            (reference, cached_secret)
            for cached_secret in self._cache.values()
            for reference in cached_secret.references
        )


def describe_read_error(error: SteadError | OSError, subject: str) -> str:
    """Describe why `subject` could not be read, without repeating its name."""
    if isinstance(error, OSError):
        return error.strerror or type(error).__name__
    description = error.cause if error.thing == subject else str(error)
    return f"{description} ({error.next})" if error.next else description
