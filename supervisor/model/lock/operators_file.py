"""Parse the file that lists a ring's operators.

For example:

    ssh-ed25519 AAAA… ann
    role=operate groups=web.*,api.default ssh-ed25519 AAAA… ci
    any-host web.default
    permitted-hosts db.default
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterable
from itertools import product
from typing import Final

from msgspec import UNSET

from steadlib.errors import ConflictError, FormatError, LimitError
from supervisor.base.control.messages import OperatorRole
from supervisor.model.lock.operator_list import ALL_GROUPS, Operator, OperatorList, matches_any
from supervisor.model.lock.ssh_keys import compute_fingerprint, parse_public_key

OPEN_GROUPS_KEYWORD: Final = "any-host"
CLOSED_GROUPS_KEYWORD: Final = "permitted-hosts"
FILE_MAX: Final = 48 * 1024  # With its ancestors and pages, the list must fit into one document.
OPERATORS_MAX: Final = 64
NAME_MAX: Final = 64
GROUP_PATTERN: Final = re.compile(r"\*|[A-Za-z0-9_*-]+\.[A-Za-z0-9_*-]+")
KEY_TYPE: Final = re.compile(r"(ssh|ecdsa|sk)-\S+")
KEY_DATA: Final = re.compile(r"AAAA[A-Za-z0-9+/]{20}")
LINE_FORMAT: Final = "[role=ROLE] [groups=GROUP,GROUP] KEY-TYPE KEY NAME"


def parse_operators(text: str, subject: str) -> OperatorList:
    """Return an unsigned list. Raise FormatError or LimitError if the text is invalid."""
    if "PRIVATE KEY" in text:
        raise FormatError(subject, "contains a private key", next="use the key's .pub file")
    operators: list[Operator] = []
    open_groups: list[str] = []
    closed_groups: list[str] = []
    for number, line in enumerate(text.splitlines(), 1):
        place = f"{subject}, line {number}"
        match line.partition("#")[0].split():
            case [keyword, *groups] if keyword == OPEN_GROUPS_KEYWORD:
                open_groups += _parse_groups(",".join(groups), place)
            case [keyword, *groups] if keyword == CLOSED_GROUPS_KEYWORD:
                closed_groups += _parse_groups(",".join(groups), place)
            case [_, *_] as words:
                operators.append(_parse_operator(words, place))
            case _:
                pass
    if len(operators) > OPERATORS_MAX or len(text) > FILE_MAX:
        raise LimitError(subject, f"has more than {OPERATORS_MAX} keys or {FILE_MAX} bytes")
    for key, count in Counter(operator.key for operator in operators).items():
        if count > 1:
            cause = f"lists the key {compute_fingerprint(key)} more than once"
            raise FormatError(subject, cause, next="keep one of the lines")
    if not any(operator.is_administrator for operator in operators):
        raise FormatError(
            subject,
            "has no administrator, so nobody could change the operators later",
            next="add an SSH public key without role= and groups=",
        )
    return OperatorList(
        operators=tuple(operators),
        open_groups=tuple(dict.fromkeys(open_groups)),
        closed_groups=tuple(closed_groups) or UNSET,
    )


def resolve_open_groups(current: Iterable[str], wanted: OperatorList) -> tuple[str, ...]:
    """Return the groups that are open once a file applies. One that it does not name stays open.

    Raise ConflictError if the file closes a group that would still match an open pattern.
    """
    closed = wanted.closed_groups or ()
    kept = [pattern for pattern in current if not matches_any(pattern, closed)]
    open_groups = tuple(dict.fromkeys([*kept, *wanted.open_groups]))
    for group, pattern in product(closed, open_groups):
        if matches_any(group, [pattern]):
            raise ConflictError(
                f"group {group}",
                f"cannot be closed while any host may run {pattern}",
                next=f'write "{CLOSED_GROUPS_KEYWORD} {pattern}", and keep {OPEN_GROUPS_KEYWORD} '
                "only for the groups that stay open",
            )
    return open_groups


def _parse_operator(words: list[str], place: str) -> Operator:
    start = next((index for index, word in enumerate(words) if KEY_TYPE.fullmatch(word)), None)
    if start is None:
        raise FormatError(place, "has no SSH public key", next=f"write {LINE_FORMAT}")
    role, groups = OperatorRole.ADMINISTER, [ALL_GROUPS]
    for word in words[:start]:
        match word.partition("="):
            case "role", "=", value if value in set(OperatorRole):
                role = OperatorRole(value)
            case "groups", "=", value:
                groups = _parse_groups(value, place)
            case _:
                advice = f"write {LINE_FORMAT}; the roles are {', '.join(OperatorRole)}"
                raise FormatError(place, f"has the unknown setting {word[:40]!r}", next=advice)
    key = parse_public_key(" ".join(words[start : start + 2]), place)
    comment = " ".join(words[start + 2 :])
    if KEY_DATA.search(comment):
        raise FormatError(place, "has more than one key", next="put each key on its own line")
    if "role=" in comment or "groups=" in comment:
        raise FormatError(place, "has a setting after its key", next=f"write {LINE_FORMAT}")
    name = re.sub(r"[^\w.@+-]+", "-", comment or compute_fingerprint(key)[:15])
    return Operator(name=name[:NAME_MAX], key=key, role=role, groups=tuple(groups))


def _parse_groups(text: str, place: str) -> list[str]:
    patterns = [pattern for pattern in text.split(",") if pattern] or [""]
    for pattern in patterns:
        if not GROUP_PATTERN.fullmatch(pattern):
            raise FormatError(
                place,
                f"has the invalid service group {pattern[:80]!r}",
                next="use a name such as web.default, or a pattern such as web.*",
            )
    return patterns
