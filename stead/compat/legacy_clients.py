"""Agent operations kept for compatibility with clients that run older versions of Stead."""

import json
from typing import Final

from stead.hosts.agent.channel import Channel
from stead.hosts.agent.commands import PYTHON_MODULE_COMMAND, run_streaming
from stead.hosts.backups.newest_backup import choose_backup
from stead.hosts.operations import RunCommand
from stead.project.agent.backup_and_restore import sources
from stead.project.agent.probes import RESPONSE_TIMEOUT_S, probe_site
from stead.project.agent_protocol.operations import (
    FetchSnapshot,
    FindBackup,
    ProbeDomain,
    ProbeSite,
    ReadSource,
)
from stead.project.agent_protocol.replies import ChosenBackup
from steadlib.compat import legacy_text
from steadlib.errors import EXIT_DIFFERS, ConflictError, SteadError
from steadlib.local_socket import decode_error
from supervisor.base import clock
from supervisor.model.backups.backup_state import is_in_future

JSON_ERROR_PREFIX: Final = '{"error":'


def run_command(request: RunCommand, channel: Channel) -> None:
    """Run a `stead` command, sending its stdout as data and its stderr as progress."""

    def say(line: str) -> None:
        if not line.startswith(JSON_ERROR_PREFIX):
            channel.say(line)

    arguments, stdin_data = request.words, request.given
    code, lines = run_streaming(
        channel,
        [*PYTHON_MODULE_COMMAND, "stead", *arguments],
        say=say,
        sink=channel.write,
        given=stdin_data,
        cwd=request.cwd,
        env=request.env,
    )
    if code not in (0, EXIT_DIFFERS):  # A comparison that finds differences has not failed.
        raise read_error(lines, " ".join(["stead", *arguments[:2]]), code)


def read_error(lines: list[str], command: str, code: int) -> SteadError:
    """Reconstruct a failed command's exception from the last lines of its stderr."""
    if lines and lines[-1].startswith(JSON_ERROR_PREFIX):
        fields = json.loads(lines[-1])
        error = decode_error(fields["error"], fields)
        # The exception class is specific to a component, so use the base class for its exit code.
        if error.exit_code != fields["exit_code"]:
            error = find_error_class(fields["exit_code"])(error.thing, error.cause, next=error.next)
        error.data = fields.get("data", {})
        return error
    cause, next_step = legacy_text.split_printed_error(lines)
    return find_error_class(code)(command, cause or f"exit code {code}", next=next_step)


def find_error_class(exit_code: int) -> type[SteadError]:
    return next(
        (
            error_class
            for error_class in SteadError.__subclasses__()
            if error_class.exit_code == exit_code
        ),
        SteadError,
    )


def fetch_snapshot(_: FetchSnapshot) -> None:
    """Reject the first step of a restore from a client that predates the cutover protocol."""
    raise ConflictError(
        "Stead on this host",
        "is newer than this client and uses a different restore protocol",
        next="upgrade Stead on this machine",
    )


def probe_domain(request: ProbeDomain) -> str:
    """Return the status code of a home page or an error message."""
    response = probe_site(ProbeSite(request.domain, request.secure, RESPONSE_TIMEOUT_S))
    return response.error or str(response.status)


def find_backup(request: FindBackup) -> ChosenBackup:
    """Return the requested backup (the newest by default) and the key that decrypts it."""
    contents = sources.list_contents(
        ReadSource(request.service, request.service, request.place, request.keys)
    )
    key, snapshots = contents.key, contents.snapshots
    chosen = choose_backup(request.service, snapshots, request.snapshot, request.lineage)
    future_ids = [
        candidate.id for candidate in snapshots if is_in_future(candidate.at, clock.wall())
    ]
    return ChosenBackup(
        id=chosen.id,
        at=chosen.at,
        is_complete=chosen.is_complete,
        key=key,
        future=future_ids,
        host=chosen.host,
        newest_generation=max(snapshot.generation for snapshot in snapshots),
    )


OPERATIONS = (run_command, fetch_snapshot, probe_domain, find_backup)
