"""Encode the symptoms that a host's periodic checks find, so that other hosts can read them.

A `Symptom` is a currently observed failure. A host publishes its symptoms to the ring in the record
`member/<id>/findings`, as `{"rows": [...]}` with one row for each symptom:

    kind      The kind of incident.
    group     The affected service group.
    topic     What distinguishes symptoms of one kind in a group, such as a certificate's domain.
    local     Whether only the publishing host is affected. Other symptoms carry no host name, so
              they become a single incident even if several hosts publish them.
    next      The command to suggest to the operator.
    waits_s   How long the symptom must last before it is reported.
    trouble   The failure: its reason (`because`) and the Unix time at which it began (`since`).
    peer      The affected host, if it is not the publishing one.

Symptoms that are not failures are listed under `notes` with their `level`, and raise no incident.
"""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress
from functools import lru_cache
from typing import Any, Final

from steadlib.errors import InputError
from steadlib.limits import FACT_REASON_MAX, RING_FACT_MAX
from steadlib.wire import decode_map, encode
from supervisor.base.text import coerce_timestamp, one_line, shorten_line
from supervisor.model.groups.facts import parse_failure
from supervisor.model.symptom import IncidentKind, Symptom
from supervisor.model.verdict import Level

FACT_NAME: Final = "findings"  # The name of the record that each host publishes.


def encode_symptoms(symptoms: Iterable[Symptom], host: str) -> bytes:
    """Encode the symptoms of `host`. Any that do not fit are omitted until others are resolved."""
    rows: list[dict[str, object]] = []
    notes: list[dict[str, object]] = []
    for symptom in symptoms:
        row: dict[str, object] = {
            "kind": str(symptom.kind),
            "group": symptom.group,
            "topic": symptom.topic,
            "local": symptom.host == host,
            "next": one_line(symptom.next_step, FACT_REASON_MAX),
            "waits_s": symptom.report_after_s,
            "trouble": {
                "because": shorten_line(symptom.failure.reason, FACT_REASON_MAX),
                "since": symptom.failure.since,
            },
        }
        if symptom.host not in ("", host):
            row["peer"] = symptom.host
        if symptom.level is Level.FAILED:
            rows.append(row)
        else:
            notes.append({**row, "level": str(symptom.level)})
    while len(body := encode({"rows": rows, "notes": notes})) > RING_FACT_MAX:
        (notes or rows).pop()
    return body


@lru_cache(maxsize=1024)
def decode_symptoms(body: bytes, host: str) -> tuple[Symptom, ...]:
    """Decode the symptoms that `host` published, skipping invalid rows and unknown kinds."""
    symptoms: list[Symptom] = []
    with suppress(InputError):
        table = decode_map(body, subject=FACT_NAME, limit=RING_FACT_MAX)
        for rows in (table.get("rows"), table.get("notes")):
            if isinstance(rows, list):
                symptoms += filter(None, (_decode_row(row, host) for row in rows))
    return tuple(symptoms)


def _decode_row(row: Any, host: str) -> Symptom | None:
    if not isinstance(row, dict) or row.get("kind") not in list(IncidentKind):
        return None
    failure, level = parse_failure(row, FACT_NAME), row.get("level", Level.FAILED)
    if failure is None or level not in list(Level):
        return None
    return Symptom(
        kind=IncidentKind(row["kind"]),
        level=Level(level),
        group=shorten_line(row.get("group"), FACT_REASON_MAX),
        host=host if row.get("local") else shorten_line(row.get("peer", ""), FACT_REASON_MAX),
        topic=shorten_line(row.get("topic"), FACT_REASON_MAX),
        failure=failure,
        next_step=shorten_line(row.get("next"), FACT_REASON_MAX),
        # A duration is validated in the same way as a timestamp.
        report_after_s=coerce_timestamp(row.get("waits_s")),
    )
