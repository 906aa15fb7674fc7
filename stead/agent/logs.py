"""The agent operation that reads logs. It survives a restart of the supervisor."""

import time

from stead.agent.channel import Channel
from stead.hosts.operations import ReadLogs
from stead.hosts.protocol import CHUNK_SIZE
from supervisor.cli.services.logs import build_query, require_logs
from supervisor.service.logs.line import format_as_json, format_as_text
from supervisor.service.logs.query import LogReader
from supervisor.service.logs.reader import FOLLOW_POLL_S


def read_logs(request: ReadLogs, channel: Channel) -> None:
    query = build_query(
        lines=request.lines,
        follow=request.follow,
        process=request.process,
        failed=request.failed,
        since=request.since,
    )
    logs = require_logs(None, request.service, query)
    for block in LogReader(logs, query, whole_lines=request.json).blocks():
        if request.json:
            text = "".join(f"{format_as_json(line, request.service)}\n" for line in block.lines)
            data = text.encode(errors="backslashreplace")
        else:
            data = b"".join(
                format_as_text(line, with_stream=query.labels(line.stream))
                if block.has_whole_lines
                else line.raw
                for line in block.lines
            )
        for start in range(0, len(data), CHUNK_SIZE):
            channel.write(data[start : start + CHUNK_SIZE])
        if not block.lines:
            time.sleep(FOLLOW_POLL_S)


OPERATIONS = (read_logs,)
