"""DESCRIBE ME."""

from __future__ import annotations

from supervisor.gossip.messages import Record, RecordVersion


def record(key: str, body: bytes) -> Record:
    return Record(key=key, version=RecordVersion(3, 0), author=b"", signature=b"", body=body)
