"""What hosts may write without an operator: *progress* that continues an approved version.

A version of a document makes *claims*, such as `release:acme/web/1.2.0/20260101000000`. Progress is
valid if the intent allows all of its claims. A document without a rule has no progress.

An operator's write begins a new range of revisions, and progress must stay within its intent's
range. Progress on an old intent can therefore never replace a newer one.
"""

from __future__ import annotations

import math
import re
from collections.abc import Callable, Sequence
from contextlib import suppress
from enum import Enum, auto
from hashlib import blake2b
from typing import Final

from msgspec import Struct

from steadlib.errors import InputError
from steadlib.wire import encode
from supervisor.gossip.concurrency.lineage import Fields, decode_fields
from supervisor.gossip.messages import Record
from supervisor.model.groups.packed_rollout import PACKED, unpack
from supervisor.ring.lock.core.proofs import Intent, Proof, parse_canonical

RANGE_SIZE: Final = 1_000_000
FALLBACKS_MAX: Final = 3  # The number of earlier versions to which a host may roll back.
CONFIG_KEYS: Final = r"group/[^/]+/config"
NEVER_ALLOWED: Final = "never"
RELEASE: Final = "release:"
ANY_RELEASE: Final = "release:*"
ANY_CONFIG: Final = "config:*"


class Writer(Enum):
    """The kind of host that may write progress."""

    GROUP_MEMBER = auto()  # It has a permit for the document's group.
    READER = auto()  # It has the secret's data key.
    ANY_MEMBER = auto()


class ProgressRule(Struct, frozen=True):
    """The progress of one type of document.

    If `is_rollback` is true, the only progress is one step back, and revisions have no gaps.
    `initial` holds the allowed claims if hosts may create the document themselves.
    """

    keys: str
    writer: Writer
    list_claims: Callable[[Fields | None], Sequence[str]] = lambda _: ()
    is_rollback: bool = False
    is_unlimited: bool = False  # Whether progress may leave its range.
    initial: tuple[str, ...] | None = None


def _claim(kind: str, *values: object) -> str:
    return f"{kind}:{blake2b(encode(values), digest_size=16).hexdigest()}"


def claim_key(public_key: bytes) -> str:
    """Return the claim that entitles the holder of a key."""
    return f"key:{public_key.hex()}"


def claim_authority(directory: object, email: object, trust_anchor: object) -> str:
    """Return the claim of the document that names a certificate authority."""
    return _claim("authority", directory, email, trust_anchor)


def _list_authority_claims(fields: Fields | None) -> list[str]:
    if fields is None:
        return [NEVER_ALLOWED]
    return [claim_authority(*map(fields.get, ("directory", "email", "trust_anchor")))]


def _list_config_claims(fields: Fields | None) -> list[str]:
    if fields is None:
        return [_claim("text", ""), NEVER_ALLOWED]
    # A rollout undoes a rolled version by selecting another one, and writes no configuration.
    return [_claim("text", fields.get("text")), *([NEVER_ALLOWED] if "rolled" in fields else [])]


def _list_file_claims(fields: Fields | None) -> list[str]:
    return [_claim("data", None if fields is None else [fields.get("data")])]


def _list_rollout_claims(fields: Fields | None) -> list[str]:
    if fields is not None and PACKED in fields:
        fields = unpack(fields[PACKED], "rollout")
    match fields:
        case {"target": [target, target_config], "base": [base, base_config]}:
            releases = [f"{RELEASE}{release}" for release in (target, base) if release is not None]
            return [*releases, f"config:{target_config}", f"config:{base_config}"]
        case _:
            return [NEVER_ALLOWED]


def _list_secret_claims(fields: Fields | None) -> list[str]:
    match fields:
        case {"box": bytes(box), "verifier": bytes(verifier)}:
            return [_claim("box", box), claim_key(verifier)]
        case _:
            return [NEVER_ALLOWED]


def _list_join_claims(fields: Fields | None) -> list[str]:
    """Claim everything except the uses of tokens and identity documents."""
    match fields:
        case {"seed": seed, "tokens": dict(tokens)} if all(
            isinstance(token, dict) for token in tokens.values()
        ):
            rows = [
                encode([token_id, *map(token.get, ("until", "uses", "note", "epoch"))])
                for token_id, token in tokens.items()
                if token.get("document") is not True
            ]
            return [_claim("tokens", seed, sorted(rows))]
        case _:
            return [NEVER_ALLOWED]


RULES: Final = (  # The first matching rule applies.
    ProgressRule(CONFIG_KEYS, Writer.GROUP_MEMBER, _list_config_claims, is_rollback=True),
    ProgressRule(r"group/[^/]+/file/.+", Writer.GROUP_MEMBER, _list_file_claims, is_rollback=True),
    ProgressRule(
        r"group/[^/]+/change",
        Writer.GROUP_MEMBER,
        _list_rollout_claims,
        initial=(ANY_RELEASE, ANY_CONFIG),
    ),
    ProgressRule(
        r"group/[^/]+/(electorate|certificate/.+|secret/certificate(\..+|-account))",
        Writer.GROUP_MEMBER,
        initial=(),
    ),
    ProgressRule(r"group/[^/]+/certificates", Writer.GROUP_MEMBER, _list_authority_claims),
    ProgressRule(r"ring/job/.+", Writer.GROUP_MEMBER, is_unlimited=True, initial=()),
    ProgressRule(r"group/[^/]+/secret/.+", Writer.READER, _list_secret_claims),
    ProgressRule(r"ring/join", Writer.ANY_MEMBER, _list_join_claims),
)


def find_rule(key: str) -> ProgressRule | None:
    return next((rule for rule in RULES if re.fullmatch(rule.keys, key)), None)


def list_claims(record: Record) -> Sequence[str]:
    rule = find_rule(record.key)
    if rule is None:
        return ()
    fields = decode_fields(record.body)
    if fields is not None or record.body is None:
        with suppress(InputError):
            return rule.list_claims(fields)
    return [NEVER_ALLOWED]


def list_releases(record: Record) -> list[str]:
    claims = list_claims(record)
    return [claim.removeprefix(RELEASE) for claim in claims if claim.startswith(RELEASE)]


def get_next_range(revision: int) -> int:
    """Return the first revision of the next range."""
    return (revision // RANGE_SIZE + 1) * RANGE_SIZE


def get_initial_intent(key: str) -> Intent | None:
    """Return the intent of a document that no operator has written, if hosts may create it."""
    rule = find_rule(key)
    return None if rule is None or rule.initial is None else Intent(key, 0, rule.initial)


def continues(record: Record, intent: Intent) -> bool:
    """Return whether a record's revision and content are progress on an intent."""
    rule = find_rule(record.key)
    if rule is None or intent.key != record.key:
        return False
    end = intent.revision + 2 if rule.is_rollback else get_next_range(intent.revision)
    return intent.revision < record.version.major < (
        math.inf if rule.is_unlimited else end
    ) and all(
        claim in intent.allowed or f"{claim.partition(':')[0]}:*" in intent.allowed
        for claim in list_claims(record)
    )


def list_outranked(versions: Sequence[Record]) -> list[Record]:
    """Return the rollbacks that share their revision with an operator's write or a better rollback.

    `versions` holds the versions of one document, highest first. Without this rule, a member could
    displace the next configuration and the whole history with variants of one rollback.
    """
    if not re.fullmatch(CONFIG_KEYS, versions[0].key):
        return []
    rollbacks = [record for record in versions if _is_progress(record)]
    taken = {record.version for record in versions if record not in rollbacks}
    outranked = []
    for record in rollbacks:
        if record.version in taken:
            outranked.append(record)
        taken.add(record.version)
    return outranked


def _is_progress(record: Record) -> bool:
    proof = parse_canonical(record.proof, Proof)
    approval = proof.approval if proof is not None else None
    return approval is not None and approval.intent.revision != record.version.major


def derive_intent(record: Record, *, follows_channel: bool = False) -> Intent:
    """Return the intent that a version expresses by itself. It allows no rollback."""
    rule = find_rule(record.key)
    claims = list_claims(record)
    if rule is None or rule.is_rollback or NEVER_ALLOWED in claims:
        return Intent(record.key, record.version.major)
    allowed = list(claims)
    if "config:None" in claims:  # Each member keeps its configuration, whichever that is.
        allowed.append(ANY_CONFIG)
    if follows_channel and record.key.endswith("/change"):
        allowed.append(ANY_RELEASE)
    releases = tuple(dict.fromkeys(list_releases(record)))
    return Intent(record.key, record.version.major, tuple(dict.fromkeys(allowed)), releases)


def list_fallbacks(
    record: Record, previous: Record | None, previous_intent: Intent | None
) -> tuple[str, ...]:
    """Return the claims of the versions to which a configuration or file may be rolled back."""
    if record.body is None or NEVER_ALLOWED in list_claims(record):
        return ()
    content_claim, *_ = list_claims(previous or record._replace(body=None))
    earlier = previous_intent.allowed if previous_intent is not None else ()
    claims = dict.fromkeys([content_claim, *earlier])
    return tuple(claim for claim in claims if claim != NEVER_ALLOWED)[:FALLBACKS_MAX]


def list_secret_fallback(record: Record, previous_intent: Intent | None) -> tuple[str, ...]:
    """Return the claims of a secret's fallback, provided that an operator has approved it."""
    claims = _list_secret_claims((decode_fields(record.body) or {}).get("fallback"))
    approved = set(previous_intent.allowed if previous_intent else ()) - {NEVER_ALLOWED}
    return tuple(claims) if approved.issuperset(claims) else ()
