"""A factory for unsigned ring records, for passing arbitrary bodies to record parsers."""

from __future__ import annotations

from supervisor.gossip.messages import Record, RecordVersion


def make_unsigned_record(key: str, body: bytes) -> Record:
    return Record(key=key, version=RecordVersion(3, 0), author=b"", signature=b"", body=body)
