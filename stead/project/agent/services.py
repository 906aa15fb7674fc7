"""Agent operations that read logs and run jobs. Both survive a restart of the supervisor."""

import secrets
import time

from stead.agent.channel import Channel
from stead.hosts.operations import ReadLogs, RunJob
from stead.hosts.protocol import CHUNK_SIZE
from steadlib.errors import ConflictError, ServiceError
from supervisor.cli.services.job import send_with_retries
from supervisor.cli.services.logs import build_query, require_logs
from supervisor.client.local_supervisor import send
from supervisor.model.lifecycle.job_runs import UNFINISHED
from supervisor.model.messages.service import RunOnce
from supervisor.model.messages.service_status import GetStatus
from supervisor.service.logs.line import format_as_json, format_as_text
from supervisor.service.logs.query import LogReader
from supervisor.service.logs.reader import FOLLOW_POLL_S

IDLE_ATTEMPTS_MAX = 3  # A job stays busy for a moment after its run has ended.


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


def run_job(request: RunJob) -> None:
    """Run a loaded job once, after any run in progress, and raise ServiceError if it fails."""
    run = RunOnce(ident=request.name, id=secrets.token_hex(8), args=request.args)
    idle_attempts = 0
    while True:  # The job's own timeout limits the wait.
        try:
            result = send_with_retries(None, run)
            break
        except ConflictError:
            runs = send(GetStatus(name=request.name))[0].runs or ()
            if not any(other.outcome in UNFINISHED for other in runs):
                idle_attempts += 1
            if idle_attempts == IDLE_ATTEMPTS_MAX:
                raise
            time.sleep(1)
    if result.exit_code != 0:
        raise ServiceError(request.name, f"{result.outcome}: {result.because}")


OPERATIONS = (read_logs, run_job)
