"""The history of the releases and configurations that a group has run.

A rollout is described by a document, and every write of that document gets the next *revision*
number, so one rollout spans a range of revisions. A group's configurations are numbered separately,
by *version*.

The history is retained for longer than the rollout and configuration documents themselves. It is
stored in the ring under `ring/history/<service.group>` in this format:

    {lines, packed: zlib of {noted, begins, newest, rollouts, configs, sightings}}

- `noted` is the time when the history was first stored, `begins` is the earliest time that it
  retains, and `newest` is the latest configuration version.
- Rollouts and configurations are copied from their documents along with their timestamps. This
  lets a reader add entries that have not been stored yet. Copying is idempotent.
- `lines` contains each distinct configuration line once and is not compressed. A user with the
  `operate` role can add a value and read the record's size, so compression would leak a password
  one character at a time.
- A sighting records a release that was not deployed by a rollout. This applies to a group's first
  release and to groups that do not use the rolling strategy.
- The state during a rollout is unknown. The state between two rollouts is known only if no revision
  is missing between them.
- A configuration takes effect either through a rollout or immediately, and the higher version wins
  (see groups/config.py). If the last rollout deployed version 4 and version 5 was then applied
  immediately, the group runs version 5.
"""

from __future__ import annotations

import dataclasses
import hashlib
import math
import zlib
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from enum import Enum
from itertools import accumulate, pairwise
from typing import Any, Final

from msgspec import Struct
from msgspec.structs import replace

from hart.ident import Ident
from steadlib.errors import FormatError, InputError
from steadlib.limits import (
    CLOCK_SKEW_S,
    HISTORY_RETENTION_S,
    RING_CONFIG_KEPT,
    RING_CONFIG_MAX,
    WIRE_MAX,
)
from steadlib.wire import decode_map, encode
from supervisor.base.text import coerce_timestamp
from supervisor.cluster.rollout.core.document import Rollout
from supervisor.cluster.rollout.core.target import RolloutTarget
from supervisor.gossip.messages import MemberHealth, Record
from supervisor.gossip.record_types import classify_key
from supervisor.model.groups.census import GroupMember
from supervisor.model.groups.config import NO_REVISION, ConfigDocument, hash_text
from supervisor.model.spec.spec import ServiceGroup

# The maximum number of rollouts, and of configurations, per group. Every change sends the whole
# history to every host.
HISTORY_ENTRIES: Final = 100
# The number of releases per service that stay installed for restores. They use disk space on each
# of the service's hosts.
HISTORY_RELEASES: Final = 10
# The time allowed after a rollout for the reports of all members to arrive.
HISTORY_SETTLE_S: Final = 10.0
CONFIG_TEXTS_MAX: Final = WIRE_MAX // 8  # The total length of a history's configuration texts.
KEY_PREFIX: Final = "ring/history/"
Period = tuple[float, float]  # The start and end as Unix timestamps.


class PastRollout(Struct, frozen=True):
    """A rollout in a group's history.

    `first_revision` and `last_revision` are its revision range. `ended_at` is 0 if it is still open
    or was superseded. `desired` is the group's state after the rollout.
    """

    id: str
    first_revision: int
    last_revision: int
    started_at: float
    ended_at: float
    desired: RolloutTarget


class PastConfig(Struct, frozen=True):
    """A configuration version in a group's history. `text` is None if it is unreadable."""

    version: int
    at: float
    text: str | None
    uses_rollout: bool  # Whether the version takes effect through a rollout instead of immediately.
    reverted_version: int  # The failed version that this one rolls back, or NO_REVISION.


class Sighting(Struct, frozen=True):
    """An observation that all members ran `release` from the time `at`.

    `release` is None if the members ran different releases.
    """

    at: float
    release: Ident | None


class UnknownReason(Enum):
    """The reason why a group's state at a given time is unknown."""

    NOT_SEEN = "not seen"  # The history is complete but starts later.
    NOT_KEPT = "not kept"  # The entries for that time were dropped or are missing.
    CHANGING = "changing"  # A rollout was in progress, or a configuration was about to roll back.
    MIXED = "mixed"  # The members ran different releases.


class UnknownState(Struct, frozen=True):
    """A period during which a group's state is unknown.

    `starts_at` and `ends_at` are Unix timestamps, or 0 if that side is unbounded.
    """

    reason: UnknownReason
    starts_at: float = 0.0
    ends_at: float = 0.0


@dataclass(frozen=True, slots=True, kw_only=True)
class GroupHistory:
    """The history of one group, with the oldest entries first.

    `first_stored_at` is the time when the history was first stored. `starts_at` is the earliest
    time that it retains, or 0 if it was never trimmed.
    """

    first_stored_at: float = 0.0
    starts_at: float = 0.0
    newest_config_version: int = NO_REVISION
    rollouts: tuple[PastRollout, ...] = ()
    configs: tuple[PastConfig, ...] = ()
    sightings: tuple[Sighting, ...] = ()
    # The periods around entries with wrong timestamps (see wrong_clock.py). They are not stored.
    gaps: tuple[Period, ...] = ()

    # Queries

    def state_at(self, at: float) -> RolloutTarget | UnknownState:
        """Return the release and configuration version that were in effect at a given time."""
        uncovered_period = self._find_uncovered_period(at)
        if uncovered_period is not None:
            return uncovered_period
        started_count = max(
            (index + 1 for index, entry in enumerate(self.rollouts) if entry.started_at <= at),
            default=0,
        )
        last_rollout = self.rollouts[started_count - 1] if started_count else None
        if (
            last_rollout is not None and not 0 < last_rollout.ended_at <= at
        ):  # It had not ended yet.
            return self._get_rollout_period(started_count - 1)
        if started_count < len(self.rollouts):
            next_rollout = self.rollouts[started_count]
            previous_revision = last_rollout.last_revision if last_rollout is not None else 0
            if (
                next_rollout.first_revision > previous_revision + 1
            ):  # Revisions are missing between the two.
                gap_start = last_rollout.ended_at if last_rollout is not None else 0.0
                return UnknownState(UnknownReason.NOT_KEPT, gap_start, next_rollout.started_at)
        release = self._find_release(at, last_rollout)
        if release is None:
            return UnknownState(UnknownReason.MIXED)
        version = self.version_at(
            at, last_rollout.desired.config if last_rollout is not None else None
        )
        desired = [last_rollout.desired] if last_rollout is not None else []
        return self._check_config(RolloutTarget(release, version).with_hash_from(desired))

    def _find_uncovered_period(self, at: float) -> UnknownState | None:
        """Return the period around `at` if that time is before the history or in a gap."""
        earliest = min(
            [entry.started_at for entry in self.rollouts[:1]]
            + [entry.at for entry in self.sightings[:1]],
            default=0.0,
        )
        if at < self.starts_at or not earliest or at < earliest:
            has_first_rollout = not self.rollouts or self.rollouts[0].first_revision == 1
            is_complete = not self.starts_at and has_first_rollout
            return UnknownState(
                UnknownReason.NOT_SEEN if is_complete else UnknownReason.NOT_KEPT,
                ends_at=max(earliest, self.starts_at),
            )
        for start, end in self.gaps:
            if start < at < end:
                return UnknownState(UnknownReason.NOT_KEPT, start, end)
        return None

    def _find_release(self, at: float, last_rollout: PastRollout | None) -> Ident | None:
        """Return the release at a time: that of `last_rollout`, unless a sighting followed it."""
        sightings = [
            entry
            for entry in self.sightings
            if entry.at <= at and (last_rollout is None or entry.at > last_rollout.ended_at)
        ]
        if sightings:
            return sightings[-1].release
        return last_rollout.desired.release if last_rollout is not None else None

    def _check_config(self, state: RolloutTarget) -> RolloutTarget | UnknownState:
        """Return the state with this configuration, unless it was rolled back or is not kept."""
        version = state.config_id.version
        for entry in self.configs:
            if version != NO_REVISION and entry.reverted_version == version:
                failed = self.get_config(version)
                applied_at = failed.at if failed is not None else 0.0
                return UnknownState(UnknownReason.CHANGING, applied_at, entry.at)
        if (text := self.get_config_text(version, state.config_hash)) is None:
            return UnknownState(UnknownReason.NOT_KEPT)
        return dataclasses.replace(state, config_hash=hash_text(text)) if version else state

    def _get_rollout_period(self, index: int) -> UnknownState:
        """Return the period of a rollout, including those it superseded or was superseded by."""
        first = index
        while first and not self.rollouts[first - 1].ended_at:
            first -= 1
        return UnknownState(
            UnknownReason.CHANGING,
            self.rollouts[first].started_at,
            next((rollout.ended_at for rollout in self.rollouts[index:] if rollout.ended_at), 0.0),
        )

    def version_at(self, at: float, rolled_out_version: int | None) -> int:
        """Return the configuration version at a time, given the last one rolled out by then."""
        immediate_versions = [
            config.version for config in self.configs if not config.uses_rollout and config.at <= at
        ]
        return max([rolled_out_version or NO_REVISION, *immediate_versions])

    def get_config(self, version: int) -> PastConfig | None:
        return next((entry for entry in self.configs if entry.version == version), None)

    def get_config_text(self, version: int | None, text_hash: str = "") -> str | None:
        """Return the TOML text of a version, or None if it is not retained."""
        if not version:
            return ""
        entry = self.get_config(version)
        text = entry.text if entry is not None else None
        return text if text is not None and text_hash in ("", hash_text(text)) else None

    def covers_revision(self, revision: int) -> bool:
        """Return whether a rollout revision would add nothing to the history.

        This is false for the newest revision, because it may still be replaced.
        """
        if not self.rollouts or revision >= self.rollouts[-1].last_revision:
            return False
        if any(
            rollout.first_revision <= revision <= rollout.last_revision for rollout in self.rollouts
        ):
            return True
        # Revisions before the start of a trimmed history were dropped deliberately.
        return bool(self.starts_at) and revision < self.rollouts[0].first_revision

    def list_retained_releases(self, now_s: float) -> list[Ident]:
        """Return the releases that members should keep installed, newest first.

        These are the most recent releases within the restorable period.
        """
        recent = self.trim_before(now_s - HISTORY_RETENTION_S)
        timeline = [(entry.at, entry.release) for entry in recent.sightings] + [
            (entry.ended_at, entry.desired.release) for entry in recent.rollouts
        ]
        # Sort newest first, and omit the rollouts that have no end time.
        timeline = [(at, release) for at, release in reversed(timeline) if at]
        timeline.sort(key=lambda entry: -entry[0])
        # Include the release that was running when the period began.
        count = sum(at > now_s - HISTORY_RETENTION_S for at, _ in timeline) + 1
        distinct = dict.fromkeys(release for _, release in timeline[:count] if release is not None)
        return list(distinct)[:HISTORY_RELEASES]

    # Updates

    def with_corrected_start(self, now_s: float) -> GroupHistory:
        """Correct a start time that a fast clock set in the future, using the oldest entries."""
        if self.starts_at <= now_s + CLOCK_SKEW_S:
            return self
        immediate_configs = [config for config in self.configs if not config.uses_rollout]
        oldest = [
            *(rollout.started_at for rollout in self.rollouts[:1]),
            *(config.at for config in immediate_configs[:1]),
            *(sighting.at for sighting in self.sightings[:1]),
        ]
        return dataclasses.replace(
            self, starts_at=max((at for at in oldest if at <= now_s), default=now_s)
        )

    def with_entries(
        self, revisions: Iterable[Rollout], documents: Sequence[ConfigDocument]
    ) -> GroupHistory:
        """Return a history that includes the given rollout revisions and configurations.

        `documents` must be ordered newest first.
        """
        rollouts = self._merge_rollouts(revisions)
        configs = {entry.version: entry for entry in self.configs}
        in_order = sorted(rollouts.values(), key=lambda entry: entry.last_revision)
        hashes = dict(entry.desired.config_id for entry in in_order if entry.desired.config_hash)
        for document in documents:
            if hashes.get(document.version) not in (None, document.id.hash):
                continue  # The group ran a concurrent change with the same number.
            text = None if document.read_error else document.text
            configs[document.version] = PastConfig(
                document.version,
                document.applied_at,
                text,
                document.uses_rollout,
                document.reverted_version,
            )
        # If the ring has discarded versions that were never copied, the history can only start at
        # the oldest remaining document.
        has_missed_versions = (
            len(documents) >= RING_CONFIG_KEPT
            and documents[-1].version > self.newest_config_version + 1
        )
        return dataclasses.replace(
            self,
            newest_config_version=max([self.newest_config_version, *configs]),
            rollouts=tuple(in_order),
            configs=tuple(configs[version] for version in sorted(configs)),
        ).trim_before(documents[-1].applied_at if has_missed_versions else 0.0)

    def _merge_rollouts(self, revisions: Iterable[Rollout]) -> dict[str, PastRollout]:
        """Return the history's rollouts by ID, extended with the given revisions."""
        rollouts = {entry.id: entry for entry in self.rollouts}
        for rollout in sorted(revisions, key=lambda revision: revision.revision_id):
            revision_number = first_revision = rollout.revision_id.revision
            if rollout.previous_revision is not None:
                first_revision = min(rollout.previous_revision + 1, revision_number)
            existing = rollouts.pop(rollout.id, None)
            end_time = 0.0 if rollout.open else (rollout.ended_at or rollout.proposed_at)
            past_rollout = PastRollout(
                id=rollout.id,
                first_revision=first_revision,
                last_revision=revision_number,
                started_at=rollout.proposed_at,
                ended_at=end_time,
                desired=rollout.desired,
            )
            if existing is not None:
                newer = past_rollout if revision_number >= existing.last_revision else existing
                past_rollout = replace(
                    newer, first_revision=min(first_revision, existing.first_revision)
                )
            rollouts[rollout.id] = past_rollout
        return rollouts

    def with_sighting(
        self, members: Sequence[GroupMember], now_s: float, *, uses_rollouts: bool
    ) -> GroupHistory:
        """Add a sighting if the reachable members run a release other than the recorded one."""
        last_rollout = self.rollouts[-1] if self.rollouts else None
        has_dead_member = any(member.host_health is MemberHealth.DEAD for member in members)
        members = [member for member in members if member.is_reachable]
        if not members:
            return self
        if last_rollout is not None:
            has_settled = 0 < last_rollout.ended_at <= now_s - HISTORY_SETTLE_S
            if not has_settled or (uses_rollouts and has_dead_member):
                return self
        releases = {member.pkg for member in members}
        release = releases.pop() if len(releases) == 1 else None
        observations = list(self.sightings[-1:])
        if last_rollout is not None:
            observations.append(Sighting(last_rollout.ended_at, last_rollout.desired.release))
        previous = max(observations, key=lambda event: event.at, default=None)
        if previous is not None and previous.release == release:
            return self
        if release is None and uses_rollouts and last_rollout is not None:
            # Individual members that deviate from the last rollout are brought back in line with
            # it.
            return self
        # Members report a rounded start time, so add half a second.
        start_times = [
            member.state_changed_at + 0.5 if member.state_changed_at else now_s
            for member in members
        ]
        running_since = min(now_s, max(start_times))
        if previous is not None and running_since <= previous.at:
            running_since = now_s
        return dataclasses.replace(
            self, sightings=(*self.sightings, Sighting(running_since, release))
        )

    def is_settled(self, members: Sequence[GroupMember], now_s: float) -> bool:
        """Return whether the group needs no further sighting until a member or a rollout changes.

        `with_sighting` records nothing until HISTORY_SETTLE_S after a rollout has ended, so the
        caller must check again later. A group that has had a rollout is settled once that time has
        passed and all its members are reachable and run the same release.
        """
        if not self.rollouts:
            return True
        is_uniform = len({member.pkg for member in members}) == 1 and all(
            member.is_reachable for member in members
        )
        return is_uniform and 0 < self.rollouts[-1].ended_at <= now_s - HISTORY_SETTLE_S

    def trim_before(self, cutoff: float, now_s: float = math.inf) -> GroupHistory:
        """Return the history without the entries that are needed only before `cutoff`.

        Configurations that never took effect are also removed. An entry dated after `now_s` comes
        from a fast clock, so its own time is ignored. It is dropped when an entry that follows it
        in the list is older than `cutoff`.
        """
        cutoff = max(cutoff, self.starts_at)
        rollout_ends = [past.ended_at or None for past in self.rollouts]
        rollouts = self.rollouts[_find_first_needed(rollout_ends, cutoff, now_s) :]
        sighting_times = [sighting.at for sighting in self.sightings]
        sightings = self.sightings[_find_first_needed(sighting_times, cutoff, now_s) :]
        immediate_configs = [entry for entry in self.configs if not entry.uses_rollout]
        first_config = _find_first_needed(
            [config.at for config in immediate_configs], cutoff, now_s
        )
        needed = {entry.version for entry in immediate_configs[first_config:]}
        needed |= {entry.desired.config or NO_REVISION for entry in rollouts}
        configs = tuple(entry for entry in self.configs if entry.version in needed)
        return dataclasses.replace(
            self, starts_at=cutoff, rollouts=rollouts, configs=configs, sightings=sightings
        )

    def trim_to_limits(self, now_s: float) -> GroupHistory:
        """Trim the history to its age, count and size limits, dropping the oldest entries first."""
        times = sorted(
            [entry.started_at for entry in self.rollouts]
            + [entry.at for entry in self.sightings]
            + [entry.at for entry in self.configs]
        )
        trimmed = (
            self.trim_before(now_s - HISTORY_RETENTION_S, now_s)
            if times and times[0] < now_s - HISTORY_RETENTION_S
            else self
        )
        # Trimming to the end of the last rollout also drops the configuration that preceded it.
        for cutoff in [*times, *(entry.ended_at for entry in self.rollouts[-1:])]:
            text_size = sum(len(entry.text or "") for entry in trimmed.configs)
            count = max(len(trimmed.rollouts), len(trimmed.configs), len(trimmed.sightings))
            if (
                count <= HISTORY_ENTRIES
                and text_size <= CONFIG_TEXTS_MAX
                and len(trimmed.body()) <= RING_CONFIG_MAX
            ):
                break
            trimmed = trimmed.trim_before(cutoff, max(cutoff, now_s))
        return trimmed

    def body(self) -> bytes:
        lines: dict[str, int] = {}
        value = {
            "noted": self.first_stored_at,
            "begins": self.starts_at,
            "newest": self.newest_config_version,
            "rollouts": [
                [
                    entry.id,
                    entry.first_revision,
                    entry.last_revision,
                    entry.started_at,
                    entry.ended_at,
                    entry.desired.to_wire(),
                    entry.desired.config_hash,
                ]
                for entry in self.rollouts
            ],
            "configs": [
                [
                    entry.version,
                    entry.at,
                    _encode_lines(entry.text, lines),
                    entry.uses_rollout,
                    entry.reverted_version,
                ]
                for entry in self.configs
            ],
            "sightings": [
                [entry.at, str(entry.release) if entry.release is not None else None]
                for entry in self.sightings
            ],
        }
        return encode({"lines": "\n".join(lines), "packed": zlib.compress(encode(value))})


def _encode_lines(text: str | None, lines: dict[str, int]) -> str | None:
    """Encode text as indexes into `lines`, adding any lines that are new.

    The indexes are delta-encoded so that they compress well.
    """
    if text is None:
        return None
    numbers = [lines.setdefault(line, len(lines)) for line in text.split("\n")]
    return " ".join(str(after - before) for before, after in pairwise([0, *numbers]))


def _decode_lines(encoded_indexes: str, lines: Sequence[str]) -> str:
    try:
        text_lines = [lines[number] for number in accumulate(map(int, encoded_indexes.split()))]
    except ValueError, IndexError:
        raise FormatError("history", "has an invalid line number") from None
    if sum(map(len, text_lines)) > RING_CONFIG_MAX:
        raise FormatError("history", "has a configuration that is too large")
    return "\n".join(text_lines)


def _find_first_needed(times: Sequence[float | None], cutoff: float, now_s: float) -> int:
    """Return the index of the entry that was in effect at `cutoff`, or 0 if there is none.

    Entries without a time, or dated after `now_s`, are skipped. The search stops at the first entry
    that is later than `cutoff`. An entry further down the list can only seem older if it comes from
    a slow clock, and choosing it would drop entries that are still needed.
    """
    first = 0
    for index, at in enumerate(times):
        if at is None or at > now_s + CLOCK_SKEW_S:
            continue
        if at > cutoff:
            break
        first = index
    return first


def key_of(group: ServiceGroup) -> str:
    """Return the ring key of a group's history, hashing the name if it is too long."""
    key = f"{KEY_PREFIX}{group}"
    if classify_key(key) is not None:
        return key
    return KEY_PREFIX + hashlib.blake2b(str(group).encode(), digest_size=16).hexdigest()


def parse_history(record: Record | None) -> GroupHistory | None:
    """Parse a history record from any host, returning None if it is unreadable."""
    if record is None or record.body is None:
        return GroupHistory()
    try:
        outer = decode_map(record.body, subject=record.key)
        text = outer.get("lines")
        packed = outer.get("packed")
        if not isinstance(text, str) or not isinstance(packed, bytes):
            return None
        lines = text.split("\n")
        value = decode_map(zlib.decompressobj().decompress(packed, WIRE_MAX), subject=record.key)
        match value:
            case {
                "newest": int(newest),
                "rollouts": list(rollouts),
                "configs": list(configs),
                "sightings": list(sightings),
            } if len(configs) <= HISTORY_ENTRIES:
                return GroupHistory(
                    first_stored_at=coerce_timestamp(value.get("noted")),
                    starts_at=coerce_timestamp(value.get("begins")),
                    newest_config_version=newest,
                    rollouts=tuple(map(_parse_rollout, rollouts)),
                    configs=tuple(_parse_config(row, lines) for row in configs),
                    sightings=tuple(map(_parse_sighting, sightings)),
                )
            case _:
                return None
    except InputError, zlib.error:
        return None


def _parse_rollout(row: Any) -> PastRollout:
    match row:
        case [str(rollout_id), int(first), int(last), at, ended, desired, *rest]:
            return PastRollout(
                rollout_id,
                first,
                last,
                coerce_timestamp(at),
                coerce_timestamp(ended),
                RolloutTarget.from_wire(desired, "history", *rest[:1]),
            )
        case _:
            raise FormatError("history", "has an invalid rollout")


def _parse_config(row: Any, lines: Sequence[str]) -> PastConfig:
    match row:
        case [int(version), at, str() | None as text, bool(rolled), int(undoes), *_]:
            return PastConfig(
                version,
                coerce_timestamp(at),
                None if text is None else _decode_lines(text, lines),
                rolled,
                undoes,
            )
        case _:
            raise FormatError("history", "has an invalid configuration")


def _parse_sighting(row: Any) -> Sighting:
    match row:
        case [at, str() | None as release, *_]:
            return Sighting(
                coerce_timestamp(at), Ident.parse_full(release) if release is not None else None
            )
        case _:
            raise FormatError("history", "has an invalid release observation")
