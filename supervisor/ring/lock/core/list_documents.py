"""The documents in which operator lists travel through the ring.

    ring/lock/list-<id>   a signed list
    ring/lock/page-<id>   the digests of records and intents that a list *carries*

What a list carries stays valid although no current operator has approved it. That is the ring's
state from before it was locked, and the work of operators who have been removed. A document's key
is derived from its content, and every host creates the same record for it.

Older versions stored permits only as digests, which look like all other digests. Every successor of
such a list therefore *inherits* all of its digests, in the pages after a separator.
"""

from __future__ import annotations

from collections.abc import Iterable
from collections.abc import Set as AbstractSet
from functools import lru_cache
from typing import Final

from steadlib.messages import to_plain
from steadlib.wire import encode
from supervisor.gossip.concurrency.reconciler import DERIVED_AUTHOR
from supervisor.gossip.keys.identity import sign_record
from supervisor.gossip.messages import Record, RecordVersion
from supervisor.gossip.records.digest import hash16
from supervisor.gossip.records.records import Records
from supervisor.model.lock.operator_list import ANCESTORS_MAX, OperatorList
from supervisor.ring.lock.core.proofs import DIGEST_SIZE, parse_canonical

PREFIX: Final = "ring/lock/"
LIST_PREFIX: Final = f"{PREFIX}list-"
PAGE_PREFIX: Final = f"{PREFIX}page-"
DIGESTS_PER_PAGE: Final = 4000
SEPARATOR_PAGE: Final = bytes(DIGEST_SIZE)


def build_list_record(operators: OperatorList) -> Record:
    body = encode(to_plain(operators))
    return _build_record(operators.ring, f"{LIST_PREFIX}{operators.id.hex()}", body)


def build_page_record(ring: bytes, page: bytes) -> Record:
    return _build_record(ring, f"{PAGE_PREFIX}{hash16(page).hex()}", page)


def _build_record(ring: bytes, key: str, body: bytes) -> Record:
    version = RecordVersion(1, 0)
    return sign_record(DERIVED_AUTHOR, ring=ring, record_key=key, version=version, body=body)


@lru_cache(maxsize=2 * ANCESTORS_MAX)
def parse_list(record: Record, ring: bytes) -> OperatorList | None:
    """Return the list in a record if one of the list's own administrators has signed it."""
    operators = parse_canonical(record.body or b"", OperatorList)
    if operators is None or operators.ring != ring or record != build_list_record(operators):
        return None
    return operators if operators.is_administrator(operators.signer) else None


def read_lists(records: Iterable[Record], ring: bytes) -> list[OperatorList]:
    lists = (parse_list(record, ring) for record in records if record.key.startswith(LIST_PREFIX))
    return [operators for operators in lists if operators is not None]


def read_stored_lists(records: Records) -> list[OperatorList]:
    return read_lists(filter(None, map(records.get, records.keys(LIST_PREFIX))), records.ring)


def is_wanted(record: Record, ring: bytes, current: OperatorList, latest: OperatorList) -> bool:
    """Return whether a locked host stores a list or page.

    `latest` differs from the `current` list while its pages have not arrived.
    """
    if record.key.startswith(PAGE_PREFIX):
        page = record.body or b""
        is_named = hash16(page) in (*current.pages, *latest.pages)
        return is_named and record == build_page_record(ring, page)
    operators = parse_list(record, ring)
    if operators is None:
        return False
    # Hosts with an older list, such as new hosts, need the earlier lists to reach the latest one.
    return operators.replaces(latest) or operators.id in (latest.id, *latest.ancestors)


def build_pages(digests: AbstractSet[bytes], inherited: AbstractSet[bytes]) -> list[bytes]:
    return [*_paginate(digests - inherited), SEPARATOR_PAGE, *_paginate(inherited)]


def select_inherited(pages: list[bytes]) -> frozenset[bytes]:
    """Return the digests that the next list inherits from a list with these pages."""
    start = pages.index(SEPARATOR_PAGE) + 1 if SEPARATOR_PAGE in pages else 0
    return split_pages(pages[start:])


def _paginate(digests: AbstractSet[bytes]) -> list[bytes]:
    ordered = sorted(digests)
    starts = range(0, len(ordered), DIGESTS_PER_PAGE)
    return [b"".join(ordered[start : start + DIGESTS_PER_PAGE]) for start in starts]


def split_pages(pages: Iterable[bytes]) -> frozenset[bytes]:
    return frozenset(
        page[start : start + DIGEST_SIZE]
        for page in pages
        for start in range(0, len(page), DIGEST_SIZE)
    )


def read_pages(records: Records, operators: OperatorList) -> list[bytes]:
    stored = (records.get(f"{PAGE_PREFIX}{page_id.hex()}") for page_id in operators.pages)
    return [record.body or b"" for record in stored if record is not None]


def read_carried(records: Records, operators: OperatorList) -> frozenset[bytes] | None:
    """Return the digests that a list carries, or None if one of its pages is missing."""
    pages = read_pages(records, operators)
    return split_pages(pages) if tuple(map(hash16, pages)) == operators.pages else None
