"""Stream logs and the journal to other hosts for `stead svc logs` and `stead why`.

When these commands run locally they read the files directly, so they work without a supervisor. The
general rules in table.py apply.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import AsyncGenerator, Callable, Iterable, Iterator
from functools import partial
from typing import Final

from hart.config.redacted import redact_url_passwords
from steadlib.background import run_in_thread
from steadlib.errors import DeniedError, NotFoundError
from steadlib.limits import KIB
from steadlib.messages import to_plain
from supervisor.api.commands.configuration.config_change import read_table_or_empty
from supervisor.api.commands.handlers import handler
from supervisor.api.host import Host
from supervisor.base import clock
from supervisor.base.control.client import ProgressCallback
from supervisor.base.control.names import parse_service_name
from supervisor.base.journal import history
from supervisor.holder.log_writer import format_timestamp
from supervisor.model.messages.logs import (
    GetFailedOutput,
    GetJournal,
    GetLogs,
    StreamedLine,
)
from supervisor.service.instance import Service
from supervisor.service.last_failure import read_quote
from supervisor.service.logs.line import LogLine
from supervisor.service.logs.query import (
    LogReader,
    build_missing_log_error,
    find_logs,
    select_named_process,
)
from supervisor.service.logs.reader import FOLLOW_POLL_S, strip_timestamp

JOURNAL_LINES: Final = 20_000  # The maximum number of journal lines sent to another host.
BATCH_BYTES: Final = 256 * KIB  # The approximate size of one batch of log or journal lines.
BATCH_LINES: Final = 1000  # The maximum number of lines in one batch.
WITHHELD_NOTICE: Final = "*** (administrators only: may contain an old secret)"
EXHAUSTED: Final = object()


async def iterate_in_thread[T](values: Iterator[T]) -> AsyncGenerator[T]:
    """Yield the values of an iterator that reads files, advancing it in a thread."""
    while True:
        value = await run_in_thread(partial(next, values, EXHAUSTED), name="reading", nice=0)
        if value is EXHAUSTED:
            return
        yield value


@handler()
async def stream_logs(host: Host, request: GetLogs, _: ProgressCallback) -> AsyncGenerator[object]:
    """Stream batches of log lines, each line with its time, stream and raw bytes."""
    name, suffix = parse_service_name(request.name)
    query = await run_in_thread(
        partial(select_named_process, host.root.service(name), suffix, request.query),
        name="finding logs",
        nice=0,
    )
    service = host.services.get(name)
    selected_logs, available_logs = await run_in_thread(
        partial(find_logs, host.root.service(name) / "logs", query), name="finding logs", nice=0
    )
    if not selected_logs:
        if not available_logs and service is None:
            raise NotFoundError(
                f"service {name}",
                "is not loaded on this host and has no logs",
                next="stead svc status",
            )
        raise build_missing_log_error(
            name,
            query.hook,
            available_logs,
            lambda: (
                f"the service is {service.machine.state}"
                if service is not None
                else "the service is not loaded"
            ),
        )
    if service is None and not request.is_privileged:
        cause = (
            "require the administer role: the service is not loaded, so its secrets cannot be "
            "redacted"
        )
        raise DeniedError(
            f"logs of service {name}",
            cause,
            next="on a host in the ring: stead sup token create --role administer",
            status=403,
        )
    return _stream_lines(
        LogReader(selected_logs, query), service if not request.is_privileged else None
    )


@handler()
async def get_failed_output(host: Host, request: GetFailedOutput, _: ProgressCallback) -> list[str]:
    if request.name not in host.services:
        return []
    return read_quote(host.root.service(request.name) / "logs", request.since)


async def _stream_lines(reader: LogReader, service: Service | None) -> AsyncGenerator[object]:
    """Yield batches of log lines, redacting the secrets of `service` if it is given."""
    async for block in iterate_in_thread(reader.blocks()):
        redact = make_line_redactor(service) if service is not None and block.lines else None
        for batch in split_into_batches(block.lines, lambda line: len(line.raw)):
            yield to_plain(
                [
                    StreamedLine(line.at, line.stream, line.raw if redact is None else redact(line))
                    for line in batch
                ]
            )
        if not block.lines:
            await asyncio.sleep(FOLLOW_POLL_S)


def make_line_redactor(service: Service) -> Callable[[LogLine], bytes]:
    """Return a function that redacts the service's secrets from a log line."""
    past_configs = [*list_stored_configs(service), *service.secrets.former_configs]
    redact = service.secrets.make_redactor(past_configs, service.host.secrets.former_texts)
    since = service.secrets.get_redactable_since(past_configs)
    # Earlier lines are withheld, because they may contain a secret that is no longer known.
    cutoff = format_timestamp(since).decode().rstrip() if since else ""

    def redact_or_withhold(line: LogLine) -> bytes:
        if line.at >= cutoff:
            return redact_line(line.raw, lambda text: redact_url_passwords(redact(text)))
        return redact_line(line.raw, lambda _: f"{WITHHELD_NOTICE}\n")

    return redact_or_withhold


def list_stored_configs(service: Service) -> list[dict[str, object]]:
    """Return the stored configurations that the service may have used while logging."""
    group = service.spec.service_group
    return [
        read_table_or_empty(document, group)
        for document in service.host.group_configs.documents(group)
    ]


def redact_line(raw: bytes, redact: Callable[[str], str]) -> bytes:
    """Redact the text of a log line, keeping its timestamp."""
    text = strip_timestamp(raw)
    timestamp = raw[: len(raw) - len(text)]
    redacted = redact(text.decode(errors="surrogateescape"))
    return timestamp + redacted.encode(errors="surrogateescape")


@handler()
async def stream_journal(
    host: Host, request: GetJournal, _: ProgressCallback
) -> AsyncGenerator[list[bytes]]:
    """Stream batches of the journal lines that concern a service."""

    def read() -> list[bytes]:
        entries, _ = history.parse(host.journal.lines(), restore=request.is_privileged)
        relevant = history.filter_entries(
            entries,
            request.name or None,
            since=request.since,
            horizon=clock.format_timestamp(clock.latest_plausible_time()),
        )
        return [
            json.dumps(history.entry_to_dict(entry)).encode() for entry in relevant[-JOURNAL_LINES:]
        ]

    lines = await run_in_thread(read, name="reading the journal", nice=0)
    return _iterate_async(split_into_batches(lines, len))


async def _iterate_async[T](values: Iterable[T]) -> AsyncGenerator[T]:
    for value in values:
        yield value


def split_into_batches[T](lines: Iterable[T], size: Callable[[T], int]) -> Iterator[list[T]]:
    """Split lines into batches of about BATCH_BYTES bytes so that each fits in a reply."""
    batch: list[T] = []
    batch_size = 0
    for line in lines:
        batch.append(line)
        batch_size += size(line)
        if batch_size >= BATCH_BYTES or len(batch) == BATCH_LINES:
            yield batch
            batch, batch_size = [], 0
    if batch:
        yield batch
