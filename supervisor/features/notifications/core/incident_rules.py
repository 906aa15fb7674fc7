"""Define how incidents are grouped, repeated and silenced.

The rules apply to all hosts and destinations. They are stored in the replicated record
`ring/incident-rules`:

    {"group_by", "group_wait_s", "group_interval_s", "repeat_interval_s", "inhibit", "pages",
     "silences": [...]}

The settings have the same names and meanings as in Alertmanager. If the document is invalid, the
defaults apply and nothing is silenced.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass
from enum import StrEnum
from fnmatch import fnmatchcase
from typing import Any, Final

from steadlib.errors import InputError, NotFoundError, UsageError
from steadlib.fields import Fields, shallow_dict
from steadlib.limits import RING_CONFIG_MAX
from steadlib.spelling import did_you_mean
from steadlib.wire import decode_map, encode
from supervisor.base.text import coerce_timestamp
from supervisor.features.notifications.core.events import EventKind
from supervisor.gossip.messages import Record

RECORD_KEY: Final = "ring/incident-rules"
# Captures the label, the operator and the glob pattern of a matcher such as `host!=web-*`.
MATCHER_PATTERN: Final = re.compile(r"(event|group|host)(!?=)([^~].{0,255})")
MAX_DURATION_S: Final = 366 * 86_400.0


class GroupBy(StrEnum):
    """The label by which incidents of the same kind are combined into one notification."""

    EVENT = "event"
    GROUP = "group"
    HOST = "host"  # By both host and service group.


@dataclass(frozen=True, slots=True, kw_only=True)
class Silence:
    """A rule that suppresses matching notifications until the Unix time `until`.

    `by` is the user who created the silence, and `why` is their comment.
    """

    id: str
    matchers: Sequence[str]
    until: float
    by: str = ""
    why: str = ""

    def matches(self, labels: Mapping[str, str]) -> bool:
        """Return whether all matchers match. A group also matches by its service name alone."""
        for match in map(MATCHER_PATTERN.fullmatch, self.matchers):
            if match is None:
                return False
            label, operator, pattern = match.groups()
            value = labels.get(label, "")
            names = (value, value.partition(".")[0]) if label == "group" else (value,)
            has_match = any(name and fnmatchcase(name, pattern) for name in names)
            must_match = operator == "="
            if has_match != must_match:
                return False
        return bool(self.matchers)


@dataclass(frozen=True, slots=True, kw_only=True)
class IncidentRules:
    """The ring's settings for incident notifications.

    A `repeat_interval_s` of 0 disables repetition. `pages` is the gateway URL to use in links. If
    it is empty, the sending host's gateway is used.
    """

    group_by: GroupBy = GroupBy.GROUP
    group_wait_s: float = 10.0
    group_interval_s: float = 300.0
    repeat_interval_s: float = 4 * 3600.0
    inhibit: bool = True
    pages: str = ""
    silences: tuple[Silence, ...] = ()

    def find_silence(self, event: str, group: str, host: str, now: float) -> Silence | None:
        labels = {"event": event, "group": group, "host": host}
        for silence in self.silences:
            if now < silence.until and silence.matches(labels):
                return silence
        return None

    def body(self) -> bytes:
        silences = [
            {**shallow_dict(silence), "matchers": [*silence.matchers]} for silence in self.silences
        ]
        return encode({**shallow_dict(self), "group_by": str(self.group_by), "silences": silences})


DEFAULT_RULES: Final = IncidentRules()


def read_incident_rules(record: Record | None) -> IncidentRules:
    if record is None or record.body is None:
        return DEFAULT_RULES
    try:
        table = decode_map(record.body, subject=RECORD_KEY, limit=RING_CONFIG_MAX)
        fields = Fields(table, RECORD_KEY)
        rows = table.get("silences")
        return IncidentRules(
            group_by=GroupBy(fields.text("group_by")),
            group_wait_s=fields.seconds(
                "group_wait_s", DEFAULT_RULES.group_wait_s, maximum=MAX_DURATION_S
            ),
            group_interval_s=fields.seconds(
                "group_interval_s", DEFAULT_RULES.group_interval_s, maximum=MAX_DURATION_S
            ),
            repeat_interval_s=fields.seconds(
                "repeat_interval_s", DEFAULT_RULES.repeat_interval_s, maximum=MAX_DURATION_S
            ),
            inhibit=fields.flag("inhibit", True),
            pages=fields.text("pages", ""),
            silences=tuple(map(read_silence, rows if isinstance(rows, list) else ())),
        )
    except InputError, ValueError:
        return DEFAULT_RULES


def read_silence(row: Any) -> Silence:
    fields = Fields(row, RECORD_KEY)
    until = coerce_timestamp(fields.table.get("until"))
    return Silence(
        id=fields.text("id"),
        matchers=fields.texts("matchers", []),
        until=until,
        by=fields.text("by", ""),
        why=fields.text("why", ""),
    )


def normalize_matcher(text: str) -> str:
    """Normalize a matcher, or raise UsageError if it is invalid.

    A bare name is treated as `group=NAME`.
    """
    matcher = text if "=" in text else f"group={text}"
    # Remove quotation marks around the pattern, as in `host="web-*"`.
    matcher = re.sub(r"""(?<==)(["'])(.*)\1$""", r"\2", matcher)
    match = MATCHER_PATTERN.fullmatch(matcher)
    if match is None or not matcher.isprintable():
        hint = (
            "use a matcher such as group=web.default, 'host=web-*' or 'event!=host lost'; "
            "* and ? are wildcards"
        )
        raise UsageError(
            f"matcher {text[:60]!r}",
            "must be FIELD=PATTERN or FIELD!=PATTERN, where FIELD is group, host or event",
            next=hint,
        )
    label, _, pattern = match.groups()
    if label == "event" and not any(fnmatchcase(kind, pattern) for kind in EventKind):
        raise UsageError(
            f"matcher {text[:60]!r}",
            "does not match any event type",
            next=f"use one of: {', '.join(EventKind)}",
        )
    return matcher


def validate_silence(
    matchers: Sequence[str], names_by_label: Mapping[str, Collection[str]]
) -> None:
    """Reject a silence that names an unknown group or host, or that can never match.

    `names_by_label` maps each label to the names that exist in the ring. Raise NotFoundError for
    an unknown name and UsageError for contradictory matchers.
    """
    parsed_matchers = [
        match.groups() for match in map(MATCHER_PATTERN.fullmatch, matchers) if match
    ]
    exact_matchers = [
        (label, operator, pattern)
        for label, operator, pattern in parsed_matchers
        if not any(wildcard in pattern for wildcard in "*?[")
    ]
    for label, operator, name in exact_matchers:
        if label in names_by_label and name not in names_by_label[label]:
            wildcard_hint = (
                f"to match a name that does not exist yet, use '{label}{operator}{name}*'; "
                "to set a duration, use --for"
            )
            hint = f"'host{operator}{name}'" if name in names_by_label["host"] else wildcard_hint
            raise NotFoundError(
                f"{label} {name}",
                f"is not in this ring{did_you_mean(name, names_by_label[label])}",
                next=hint,
            )
    required = {(label, name) for label, operator, name in exact_matchers if operator == "="}
    for label, count in Counter(label for label, _ in required).items():
        if count > 1:
            raise UsageError(
                "this silence",
                f"can never match: all matchers must apply, but more than one {label} is specified",
                next="create a separate silence for each",
            )


def warn_about_unused_exclusions(
    matchers: Sequence[str], names_by_label: Mapping[str, Collection[str]]
) -> Iterator[str]:
    """Yield a warning for each `!=` pattern that matches no name in the ring."""
    for matcher in matchers:
        label, operator, pattern = matcher.partition("!=")
        if (
            operator
            and label in names_by_label
            and not any(fnmatchcase(name, pattern) for name in names_by_label[label])
        ):
            yield (
                f"{matcher} does not exclude any {label} in this "
                f"ring{did_you_mean(pattern.strip('*'), names_by_label[label])}"
            )
