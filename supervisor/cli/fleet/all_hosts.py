"""Run a command on every host of the ring, for `stead --on all COMMAND`.

A read-only command runs on many hosts in parallel, and the responses are printed as they arrive.
Any other command runs on one host at a time, so that the hosts do not all stop at once. The host
that relays the commands to the others goes last, except that a service's leader restarts last.

A failure on one host does not prevent the command from running on the rest, except for
`svc restart`. The overall exit code is the highest of the individual exit codes.

With `--json`, the output is a single list that contains each host's result or error. Otherwise,
`svc status` merges the services of all hosts into one table.
"""

from __future__ import annotations

import json
import sys
from collections import Counter
from collections.abc import Callable, Collection, Iterator, Sequence
from functools import partial
from typing import Final

from msgspec import Struct, structs

from steadlib.cli.console import get_output_width, say, show_error, show_json, show_lines, warn
from steadlib.cli.invocation import Client
from steadlib.errors import (
    EXIT_DIFFERS,
    ConflictError,
    ErrorCode,
    NotFoundError,
    SteadError,
    UnavailableError,
    UsageError,
)
from steadlib.messages import from_plain, to_plain
from supervisor.base.control.messages import Request
from supervisor.cli.fleet.parallel import CommandResult, capture_stdout, run_in_threads
from supervisor.cli.rings.ring import complete_member_list
from supervisor.cli.services.svc_status import FailedName, show_status
from supervisor.cli.status_format import TableRow, describe_problems
from supervisor.client.clients import TokenClient
from supervisor.model.messages.lease import ListElections
from supervisor.model.messages.ring import GetRingStatus, ListMembers, MemberRow

# Runs a command on one member and returns the exit code. The list holds the member ID followed by
# the command's arguments.
RunOnMember = Callable[[list[str]], int]
# Commands whose input file or output is specific to a single host.
SINGLE_HOST_COMMANDS: Final = frozenset({"apply", "export"})
# Fast, read-only commands.
QUICK_COMMANDS: Final = (
    "sup status",
    "svc status",
    "why",
    "metrics",
    "ring status",
    "ring members",
    "ring records",
)
READ_ONLY_COMMANDS: Final = (*QUICK_COMMANDS, "doctor")
# The timeout for QUICK_COMMANDS commands without --wait. It is needed because a hung supervisor
# still accepts connections.
QUICK_TIMEOUT_S: Final = 7.0
# A restart continues after a host on which the service is not loaded or is stopped.
HARMLESS_RESTART_CODES: Final = (0, NotFoundError.exit_code, ConflictError.exit_code)
# Pairs of a member and a function that prints its response and returns the exit code.
MemberCommands = Iterator[tuple[MemberRow, Callable[[], int]]]


def run_on_all(
    args: list[str], run: RunOnMember, command_names: Collection[str], client: Client | None = None
) -> int:
    """Run a command on all hosts and return the highest exit code.

    `run` is called with a member ID followed by the command's arguments. `command_names` lists the
    commands that apply to a single host. `client` is that of a fleet, if one is selected.
    """
    command_line = " ".join(args)
    if not matches_command(args, command_names):
        advice = f"run stead {command_line[:60]}, which applies to the whole ring"
        if args[:2] == ["sup", "uninstall"]:  # That would uninstall Stead on this machine.
            advice = "to remove a fleet from its hosts: stead down --purge"
        raise UsageError(f"--on all {command_line[:60]}", "is not a per-host command", next=advice)
    if args[0] in SINGLE_HOST_COMMANDS:
        raise UsageError(
            f"--on all {command_line[:60]}",
            "reads or writes a file for a single host",
            next=f"run stead --on HOST {command_line[:60]} for each host, or use a fleet file: "
            "stead export --fleet > fleet.toml; stead apply fleet.toml",
        )
    if "-h" in args or "--help" in args:
        return run(["", *args])  # Showing the help needs no member ID.
    as_json = "--json" in args
    client = client or TokenClient(find_root_option(args), host="")
    ring_members = list_members(client)
    has_format = any(arg.startswith("--format") for arg in args)
    if args[:2] == ["svc", "status"] and not as_json and not has_format:
        return show_combined_status(ring_members, args, run)
    if matches_command(args, READ_ONLY_COMMANDS):
        commands = run_in_parallel(ring_members, args, run)
    elif matches_command(args, ["svc restart"]):
        leaders = find_leaders(client, args)  # A leader that goes last hands over only once.
        in_order = sorted(ring_members, key=lambda member: member.member in leaders)
        commands = restart_in_turns(in_order, args, run)
    else:
        commands = run_sequentially(ring_members, args, run)
    results: dict[str, dict[str, object]] = {}
    exit_code = 0
    for member, command in commands:
        results[member.member], code = collect_result(member, command, as_json=as_json)
        exit_code = max(exit_code, code)
    if as_json:
        show_json(
            [
                {"host": member.name, "member": member.member, **results[member.member]}
                for member in ring_members
            ]
        )
    return exit_code


def matches_command(args: list[str], command_names: Collection[str]) -> bool:
    """Return whether the arguments start with one of the given commands, such as "svc status"."""
    word_lists = (name.split() for name in command_names)
    return any(args[: len(words)] == words for words in word_lists)


def run_on_member(member: MemberRow, args: list[str], run: RunOnMember) -> int:
    check_reachable(member)
    return run([member.member, *args])


def run_sequentially(
    ring_members: list[MemberRow], args: list[str], run: RunOnMember
) -> MemberCommands:
    return ((member, partial(run_on_member, member, args, run)) for member in ring_members)


def restart_in_turns(
    ring_members: list[MemberRow], args: list[str], run: RunOnMember
) -> MemberCommands:
    """Restart services on one host at a time, and skip all hosts after the first failure."""
    failed_host = ""

    def restart(member: MemberRow) -> int:
        nonlocal failed_host
        if failed_host:
            raise SteadError(
                f"host {member.name}",
                f"was skipped, because the restart did not succeed on {failed_host}",
                next=f"stead --on {failed_host} svc status",
            )
        code = SteadError.exit_code
        try:
            code = run([member.member, *args[:2], "--in-turn", *args[2:]])
        except SteadError as error:
            code = error.exit_code
            raise
        finally:
            if code not in HARMLESS_RESTART_CODES:
                failed_host = member.name
        return code

    return ((member, partial(restart, member)) for member in ring_members)


def run_in_parallel(
    ring_members: list[MemberRow], args: list[str], run: RunOnMember
) -> MemberCommands:
    """Run the command on all members in parallel, yielding results as they arrive."""
    has_wait = any(arg.startswith("--wait") for arg in args)
    is_quick = matches_command(args, QUICK_COMMANDS) and not has_wait
    timeout_s = QUICK_TIMEOUT_S if is_quick else None
    commands = [partial(run_on_member, member, args, run) for member in ring_members]
    for index, result in run_in_threads(commands, timeout_s):
        yield ring_members[index], partial(replay, ring_members[index], result)


def replay(member: MemberRow, result: CommandResult) -> int:
    """Print a command's captured output, then return its exit code or raise its error."""
    result.show()
    if result.error is not None:
        raise result.error
    if result.exit_code is None:
        advice = f"run stead --on {member.name} sup status, which has a longer timeout"
        raise UnavailableError(
            f"host {member.name}", f"did not respond within {QUICK_TIMEOUT_S:g} s", next=advice
        )
    return result.exit_code


def show_combined_status(ring_members: list[MemberRow], args: list[str], run: RunOnMember) -> int:
    name_counts = Counter(peer.name for peer in ring_members)
    # If hosts share a name, the start of the member ID distinguishes them.
    labels: dict[str, str] = {}
    for ring_member in ring_members:
        if name_counts[ring_member.name] == 1:
            labels[ring_member.member] = ring_member.name
        else:
            labels[ring_member.member] = f"{ring_member.name} ({ring_member.member[:8]})"
    responses = [
        collect_response(labels[member.member], command, member.name)
        for member, command in run_in_parallel(ring_members, [*args, "--json"], run)
    ]
    return show_responses(
        sorted(responses, key=lambda response: response.host), check="--check" in args
    )


def find_root_option(args: list[str]) -> str | None:
    """Return the value of `--root` from a command line that has not been parsed yet."""
    for arg, next_arg in zip(args, [*args[1:], None], strict=True):
        if arg == "--root":
            return next_arg
        if arg.startswith("--root="):
            return arg.removeprefix("--root=")
    return None


def query[Reply](client: Client, request: Request[Reply]) -> Reply:
    return request.read_reply(client.call(to_plain(request), say, lambda _part: None))


def find_leaders(client: Client, args: list[str]) -> set[str]:
    """Return the member IDs of the leaders of the services that a command line names."""
    try:
        elections = query(client, ListElections()).groups
    except SteadError:
        return set()  # Any order is safe.
    names = {part for arg in args[2:] for part in arg.split("/")}  # An argument may be an ident.
    return {
        election.leader_id
        for election in elections
        if election.leader_id and names & {election.group, election.group.partition(".")[0]}
    }


def list_members(client: Client) -> list[MemberRow]:
    """Return the members that have not departed, ordered by name.

    The member that the CLI is connected to comes last, because it relays the command to the others.
    This matters for commands such as `sup term`.
    """
    rows, omitted = complete_member_list(
        query(client, ListMembers()), lambda: query(client, GetRingStatus())
    )
    if omitted:
        say(
            f"warning: skipping {omitted} members because only {len(rows)} can be listed; next: "
            "stead ring status"
        )
    return sorted(
        (member for member in rows if member.health != "departed"), key=lambda member: member.me
    )


def check_reachable(member: MemberRow) -> None:
    if member.health == "dead":
        raise UnavailableError(
            f"host {member.name}",
            f"has been unreachable since {member.since}",
            next="stead ring members",
        )


def collect_result(
    member: MemberRow, command: Callable[[], int], *, as_json: bool
) -> tuple[dict[str, object], int]:
    """Run the command for one member, and return its JSON entry and exit code.

    Without `as_json`, the command prints its output directly.
    """
    try:
        check_reachable(member)
        if as_json:
            with capture_stdout() as printed:
                code = command()
            text = printed.buffer.getvalue()
            return {"result": json.loads(text) if text else None}, code
        show_lines([f"== {member.name}"])
        sys.stdout.flush()
        return {}, command()
    except SteadError as error:
        if not as_json:
            show_error(error)
        entry: dict[str, object] = {
            "error": type(error).__name__,
            "cause": error.describe(),
            "next": error.next,
        }
        return entry, error.exit_code


# The rest of this module builds the combined table for `stead --on all svc status`. Errors from
# individual hosts are printed below the table. A service requested by name only has to be loaded on
# one host.


class HostResponse(Struct, frozen=True):
    """One host's response, with its services and the requested names it lacks, or an error."""

    host: str
    rows: Sequence[TableRow] = ()
    missing_services: Sequence[str] = ()
    error: SteadError | None = None
    exit_code: int = 0


def collect_response(host: str, command: Callable[[], int], host_name: str = "") -> HostResponse:
    """Call `command` and parse its output into a HostResponse labelled `host`.

    `command` must print status rows as JSON and return an exit code.
    """
    try:
        with capture_stdout() as printed:
            code = command()
    except SteadError as error:
        name = find_missing_service(error)
        return (
            HostResponse(host, missing_services=[name]) if name else HostResponse(host, error=error)
        )
    rows, missing = [], []
    for entry in json.loads(printed.buffer.getvalue() or b"[]"):
        if "error" in entry:
            missing.append(from_plain(entry, FailedName, thing=f"status of {host}").service)
        else:
            row = from_plain(entry, TableRow, thing=f"status of {host}")
            rows.append(structs.replace(row, host=host, host_name=host_name or host))
    return HostResponse(host, rows=rows, missing_services=missing, exit_code=0 if missing else code)


def find_missing_service(error: SteadError) -> str:
    """Return the service that an error reports as not loaded, or an empty string."""
    if error.error_code == ErrorCode.SERVICE_NOT_LOADED:
        return str(error.data["service"])
    return ""


def collect_errors(responses: Sequence[HostResponse]) -> list[SteadError]:
    """Return the hosts' errors, plus an error for each service that no host has loaded."""
    failed = [response.error for response in responses if response.error is not None]
    successful = [response for response in responses if response.error is None]
    missing_counts = Counter(name for response in successful for name in response.missing_services)
    not_loaded = [
        f"service {name}"
        for name, host_count in missing_counts.items()
        if host_count == len(successful)
    ]
    return [
        *failed,
        *(
            NotFoundError(subject, "is not loaded on any host", next="stead --on all svc status")
            for subject in not_loaded
        ),
    ]


def show_responses(responses: Sequence[HostResponse], *, check: bool) -> int:
    """Print the table followed by the errors, and return the highest exit code."""
    rows = [row for response in responses for row in response.rows]
    errors = collect_errors(responses)
    if rows or not errors:
        show_status(rows, detailed=False, as_json=False, layout=None)
    for error in errors:
        show_error(error)
    if check and get_output_width(include_pipes=True) is None:
        for fault in describe_problems(rows):
            warn(fault)
    codes = [response.exit_code for response in responses] + [error.exit_code for error in errors]
    # A real error takes precedence over EXIT_DIFFERS, which only reports the result of --check.
    highest_error_code = max((code for code in codes if code != EXIT_DIFFERS), default=0)
    return highest_error_code or max(codes, default=0)
