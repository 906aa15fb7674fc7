"""The `stead lease` commands, which show and control a group's leader election.

A lease is the time-limited right to lead a service group. It is granted by a majority of the
group's electorate, the hosts that vote.
"""

from __future__ import annotations

import sys

import click

from steadlib.cli import declare, questions
from steadlib.cli.console import say, show_fields, show_json, show_rows, warn
from steadlib.cli.options import json_option, root_option
from steadlib.cli.sections import seconds_option
from steadlib.errors import ConflictError, UsageError
from steadlib.messages import to_plain
from supervisor.client.sending import send
from supervisor.model.messages.lease import (
    Election,
    GetElection,
    ListElections,
    PinLeader,
    PromoteLeader,
    RecoverElection,
    SetElectorate,
    StepDown,
)

ELECTOR_COLUMNS = ("host", "heard", "voted_for", "promised", "suits", "electorate")
GROUP_COLUMNS = ("group", "leader", "token", "because")
wait_option = seconds_option(
    "--wait",
    "wait_s",
    "Wait up to SECONDS for the new leader [default: 60, or 24 with 8-second leases].",
)


@declare.command(
    "lease status",
    "Show the leader of a group, and the hosts that elect it",
    scope="ring",
    synonyms="list ls show info leader get",
)
@click.argument("group", required=False)
@root_option
@json_option
def status(group: str | None, root: str | None, as_json: bool) -> None:
    """Show a group's leader, its fencing token and the hosts that elect it.

    The output also shows which electors are missing for a quorum. Without GROUP, show one line for
    each group that elects a leader.
    """
    if group is None:
        show_rows(
            send(root, ListElections()).groups,
            GROUP_COLUMNS,
            as_json=as_json,
            empty_message=(
                "no group uses leader election; next: stead lease electorate GROUP HOST HOST HOST"
            ),
        )
    else:
        show_election(send(root, GetElection(group=group)), as_json=as_json)


def show_election(election: Election, *, as_json: bool) -> None:
    if as_json:
        show_json(election)
        return
    fields = {
        key: value
        for key, value in to_plain(election).items()
        if key != "electors" and value not in (None, "", [])
    }
    show_fields(fields, as_json=False)
    if election.electors:
        show_rows(election.electors, ELECTOR_COLUMNS, as_json=False, empty_message="")


@declare.command(
    "lease electorate",
    "Set the hosts that elect a group's leader",
    scope="ring",
    affects_others=True,
    synonyms="electors voters members",
)
@click.argument("group")
@click.argument("hosts", nargs=-1, required=True)
@root_option
@json_option
def electorate(group: str, hosts: tuple[str, ...], root: str | None, as_json: bool) -> None:
    """Set the three or five hosts that elect the leader of GROUP.

    Once the electorate is set, you can add or remove only one host at a time.

    Example:  stead lease electorate db.default h1 h2 h3
    """
    show_election(send(root, SetElectorate(group=group, hosts=list(hosts))), as_json=as_json)


@declare.command(
    "lease recover",
    "Elect a leader although most electors are lost",
    scope="ring",
    affects_others=True,
    synonyms="force quorum majority",
)
@click.argument("group")
@root_option
@click.option("--yes", "-y", is_flag=True, help="Confirm that the unreachable electors are lost.")
@wait_option
@json_option
def recover(group: str, root: str | None, yes: bool, wait_s: float | None, as_json: bool) -> None:
    """Let GROUP's remaining members continue without its unreachable electors.

    Make sure first that those hosts are off. If they are only cut off, they keep their own leader.
    No data is deleted, but writes that no remaining member has are missing afterwards.
    """
    reply = send(root, RecoverElection(group=group))
    if reply.electors:
        question = "continue without them?"
        if lost := ", ".join(reply.lost):
            question = "are these hosts off?"
            say(f"lost electors: {lost}")
            say(f"new electors: {', '.join(reply.electors)}")
            warn(f"if {lost} are only cut off, {reply.election.group} gets two leaders")
        for line in reply.known_loss:
            say(line)
        warn("writes that neither a remaining member nor an archived log has will be missing")
        if not yes and not (sys.stdin.isatty() and questions.confirm(question)):
            advice = "make sure that any lost host is off, and run the command again with --yes"
            raise ConflictError("the recovery", "was not confirmed", next=advice)
        reply = send(root, RecoverElection(group=group, lost=reply.lost, wait_s=wait_s))
    else:
        say(f"{reply.election.group} has a leader that serves, so there is nothing to recover")
    show_election(reply.election, as_json=as_json)


@declare.command(
    "lease step-down",
    "Make the leader give up its lease",
    scope="ring",
    affects_others=True,
    synonyms="stepdown resign abdicate",
)
@click.argument("group")
@root_option
@wait_option
@json_option
def step_down(group: str, root: str | None, wait_s: float | None, as_json: bool) -> None:
    """Make the leader give up its lease, so that another member is elected."""
    show_election(send(root, StepDown(group=group, wait_s=wait_s)), as_json=as_json)


@declare.command(
    "lease promote",
    "Make a given host the leader",
    scope="ring",
    affects_others=True,
    synonyms="elect transfer",
)
@click.argument("group")
@click.argument("host")
@root_option
@wait_option
@json_option
def promote(group: str, host: str, root: str | None, wait_s: float | None, as_json: bool) -> None:
    """Make HOST the leader of GROUP.

    The current leader gives up its lease, and HOST becomes the first candidate in the election.
    """
    show_election(send(root, PromoteLeader(group=group, host=host, wait_s=wait_s)), as_json=as_json)


@declare.command(
    "lease pin",
    "Allow only a given host to lead",
    scope="ring",
    affects_others=True,
    synonyms="unpin lock",
)
@click.argument("group")
@click.argument("host", required=False)
@root_option
@click.option(
    "--none",
    "remove",
    is_flag=True,
    help="Remove the pin, so that any member can become the leader.",
)
@wait_option
@json_option
def pin(
    group: str,
    host: str | None,
    root: str | None,
    remove: bool,
    wait_s: float | None,
    as_json: bool,
) -> None:
    """Allow only HOST to be the leader, even while it is unreachable.

    Use --none to remove the pin.
    """
    if remove == (host is not None):
        raise UsageError("lease pin", "needs a HOST or --none")
    show_election(send(root, PinLeader(group=group, host=host, wait_s=wait_s)), as_json=as_json)
