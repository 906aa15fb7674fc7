"""The `stead svc status` command.

Scripts poll this command, so this module keeps its imports to a minimum.
"""

from __future__ import annotations

import sys
import time
from collections.abc import Sequence

import click
from msgspec import Struct

from steadlib.cli import declare
from steadlib.cli.console import (
    colorize,
    get_output_width,
    say,
    show_error,
    show_fields,
    show_json,
    show_lines,
    show_rows,
    warn,
)
from steadlib.cli.options import json_option, root_option
from steadlib.cli.sections import seconds_option
from steadlib.errors import EXIT_DIFFERS, NotFoundError, ServiceError, SteadError
from supervisor.cli.status_format import (
    PIPED_COLUMNS,
    add_process_rows,
    describe_problems,
    format_habitat_table,
    format_piped_fields,
    format_service_detail,
    format_status_table,
)
from supervisor.client.sending import send, send_when_started
from supervisor.model.messages.service_status import INVALID_SPEC, GetStatus, ServiceRow


class FailedName(Struct, kw_only=True):
    """The entry that `--json` prints for one of several services if its request has failed."""

    service: str
    error: str
    cause: str
    next: str
    exit_code: int

    @classmethod
    def from_error(cls, name: str, error: SteadError) -> FailedName:
        return cls(
            service=name,
            error=type(error).__name__,
            cause=error.cause,
            next=error.next,
            exit_code=error.exit_code,
        )


@declare.command(
    "svc status",
    "Show the status of services",
    scope="host",
    synonyms="list ls ps show info describe get state health check",
    top_level_synonyms="ps ls list services health state top",
)
@click.argument("name", nargs=-1, metavar="[NAME]...")
@root_option
@click.option(
    "--format",
    "layout",
    type=click.Choice(["habitat"]),
    envvar="STEAD_FORMAT",
    help=(
        "Print Habitat's columns, for scripts that parse them. "
        "You can also set STEAD_FORMAT=habitat."
    ),
)
@click.option(
    "--check",
    is_flag=True,
    help="Exit with 12 unless all services that should be running are ready and healthy.",
)
@seconds_option(
    "--wait", "wait_s", "Wait up to SECONDS for the services to become ready [default: 0]."
)
@json_option
def status(
    name: tuple[str, ...],
    root: str | None,
    wait_s: float | None,
    layout: str | None,
    check: bool,
    as_json: bool,
) -> int:
    """Show the state of this host's services and the reason for each state.

    Failing services are listed first. With a single NAME, the command also shows the service's
    settings and the supervisor's recent decisions about it.

    \b
    Exit codes:
      0   success
      11  with --wait: a service did not become ready in time, or cannot become ready
      12  with --check: a service is starting, failing or unhealthy, or has a quarantined release
          or an unreadable spec. A stopped service does not count as a failure.
    """
    rows: list[ServiceRow] = []
    errors: dict[str, SteadError] = {}
    for service in dict.fromkeys(name) or [None]:  # None selects all services.
        try:
            rows += fetch_status_rows(root, service, wait_s or 0, check=check)
        except NotFoundError as error:
            # An unknown name must not prevent the other services from being shown.
            if service is None or len(name) == 1:
                raise
            errors[service] = error
    if errors and as_json:
        failures = [
            FailedName.from_error(failed_name, error) for failed_name, error in errors.items()
        ]
        show_json([*rows, *failures])
    elif rows or not errors:
        show_status(
            rows, detailed=len(name) == 1 and len(rows) == 1, as_json=as_json, layout=layout
        )
    for lookup_error in errors.values():
        show_error(lookup_error)
    if errors:
        return NotFoundError.exit_code
    if check:
        problems = describe_problems(rows)
        # The terminal table and the JSON output already include the reasons.
        if not as_json and (layout is not None or get_output_width(include_pipes=True) is None):
            for problem in problems:
                warn(problem)
        return EXIT_DIFFERS if problems else 0
    if name and any(row.state == INVALID_SPEC for row in rows):
        return NotFoundError.exit_code
    return 0


def fetch_status_rows(
    root: str | None, name: str | None, wait_s: float, *, check: bool
) -> list[ServiceRow]:
    """Fetch the status of one service or all services, waiting up to `wait_s` for readiness.

    With `check`, a service that does not become ready in time is reported in its row instead of
    raising an error.
    """
    try:
        if wait_s:
            began = time.monotonic()
            send_when_started(root, GetStatus(), wait_s)
            wait_s = max(0.0, wait_s - (time.monotonic() - began))
        return send(root, GetStatus(name=name, wait_s=wait_s))
    except ServiceError as error:
        if not check:
            raise
        say(str(error))
        return send(root, GetStatus(name=name))


def show_status(
    rows: Sequence[ServiceRow], *, detailed: bool, as_json: bool, layout: str | None
) -> None:
    """Print the status rows in the format that suits the output.

    A terminal gets a table with problems first. Piped output keeps the columns of earlier releases.
    If `detailed` is true, the details of a single service are printed instead of a table.
    """
    now = time.time()  # noqa: TID251  A command uses the real clock.
    if not detailed and not as_json:
        for row in rows:
            for warning in row.less:
                warn(f"{row.service}: {warning}")
    notices = [notice for row in rows for notice in (*(row.conflicts or ()), *(row.lock or ()))]
    notices += [f"{row.service}: {notice}" for row in rows for notice in row.isolation or ()]
    for notice in dict.fromkeys(notices):
        if not as_json:
            warn(notice)
    if layout is not None and not as_json:
        show_lines(format_habitat_table(rows, now))
        return
    if rows and not as_json and (width := get_output_width(include_pipes=True)) is not None:

        def paint_stdout(word: str, colour: str) -> str:
            return colorize(word, colour, sys.stdout)

        show_lines(
            format_service_detail(rows[0], width, now, paint_stdout)
            if detailed
            else format_status_table(rows, width, now, paint_stdout)
        )
        return
    if as_json:
        show_json(rows)
    elif detailed:
        show_fields(format_piped_fields(rows[0], now), as_json=False)
    else:
        table = add_process_rows(rows, "{service}.{process}")
        columns = ("host", *PIPED_COLUMNS) if table and table[0].host else PIPED_COLUMNS
        show_rows(
            table,
            columns,
            as_json=False,
            empty_message="no services are loaded; load one: stead svc load ORIGIN/NAME",
        )
