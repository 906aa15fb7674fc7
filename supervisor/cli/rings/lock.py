"""The `stead ring lock`, `unlock`, `operators` and `permit` commands."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial

import click

from steadlib.cli import declare
from steadlib.cli.console import say, show_json, show_outcome, show_rows, warn
from steadlib.cli.file_arguments import read_argument_text
from steadlib.cli.options import json_option, root_option
from steadlib.errors import ErrorCode, UnavailableError
from steadlib.listing import summarize_names
from steadlib.messages import to_plain
from supervisor.client.sending import send
from supervisor.model.lock.operator_list import NEVER_LOCKED, OperatorList
from supervisor.model.lock.operators_file import CLOSED_GROUPS_KEYWORD, FILE_MAX, parse_operators
from supervisor.model.messages.lock import GetLock, LockStatus, PermitGroup, PinOperators
from supervisor.ring.lock.replacement import replace_operators

NAMES_SHOWN = 20


def read_operators_file(path: str) -> OperatorList:
    return parse_operators(read_argument_text(path, limit=FILE_MAX), path)


@declare.command("ring lock", "Accept only changes that operators have signed", scope="ring")
@click.argument("file", type=click.Path(exists=True, dir_okay=False, allow_dash=True))
@click.option(
    "--pin",
    is_flag=True,
    help="Trust the operators on this host only, without a signature, for example after lost keys.",
)
@root_option
@json_option
def lock(file: str, root: str | None, *, pin: bool, as_json: bool) -> None:
    """Lock the ring for the operators in FILE, or replace the operators of a locked ring.

    FILE has one SSH public key per line. `role=operate` or `groups=web.*` before a key limits that
    operator. You need the private key of an administrator in FILE. The tokens of a removed
    operator are revoked. Permits and open groups stay as they are.

    Example:  stead ring lock ~/.ssh/id_ed25519.pub
    """
    wanted = read_operators_file(file)
    if pin:
        status = send(root, PinOperators(wanted))
        show_status(status, as_json=as_json)
        say("next: pin the file on the other hosts, then run stead ring lock FILE on one of them")
    else:
        status = replace_operators(partial(send, root), wanted, show_removals)
        finish_change(status, as_json=as_json)


def show_removals(removals: Sequence[str]) -> None:
    if removals:
        say("the new list will:")
    for line in removals:
        say(f"  {line}")


@declare.command("ring unlock", "Accept changes from every host again", scope="ring")
@root_option
@json_option
def unlock(root: str | None, *, as_json: bool) -> None:
    """Unlock the ring. Root on any member is then an administrator of the whole ring again."""
    status = send(root, GetLock())
    if status.locked:
        status = replace_operators(partial(send, root), NEVER_LOCKED, show_removals)
    finish_change(status, as_json=as_json)


def finish_change(status: LockStatus, *, as_json: bool) -> None:
    show_status(status, as_json=as_json)
    if status.unconfirmed:
        raise UnavailableError(
            summarize_names(status.unconfirmed, limit=NAMES_SHOWN),
            "did not confirm the change, which is published and in effect on the other hosts",
            next=get_advice(status),
            error_code=ErrorCode.CHANGE_UNCONFIRMED,
            hosts=status.unconfirmed,
        )


@declare.command("ring operators", "Show who can change a locked ring", scope="ring")
@root_option
@json_option
def operators(root: str | None, *, as_json: bool) -> None:
    """List the operators of a locked ring, and the hosts on which the lock differs."""
    status = send(root, GetLock())
    show_status(status, as_json=as_json)
    if status.unconfirmed and not as_json:
        names = summarize_names(status.unconfirmed, limit=NAMES_SHOWN)
        warn(f"the lock differs or is unknown on {names}; next: {get_advice(status)}")


def get_advice(status: LockStatus) -> str:
    """Return the next step for hosts on which the lock differs."""
    remedy = (
        "run stead ring lock FILE again, or stead ring lock --pin FILE on that host; if the ring "
        "has been unlocked, restart this supervisor without --operators"
        if status.locked
        else "restart its supervisor without --operators"
    )
    return f"an unreachable host follows when it returns; for any other, {remedy}"


def show_status(status: LockStatus, *, as_json: bool) -> None:
    if as_json:
        show_json(status)
        return
    rows = [{**to_plain(row), "groups": ",".join(row.groups)} for row in status.operators]
    columns = ("name", "role", "groups", "fingerprint")
    show_rows(rows, columns, as_json=False, empty_message="the ring is not locked")
    if status.open_groups:
        groups = ", ".join(status.open_groups)
        say(f'any host may run {groups}; the line "{CLOSED_GROUPS_KEYWORD} GROUP" closes a group')
    if status.unpermitted:
        names = summarize_names(status.unpermitted, limit=NAMES_SHOWN)
        warn(f"ignored without a permit: {names}; next: stead --on HOST ring permit GROUP")


@declare.command("ring permit", "Allow a host of a locked ring to run a group", scope="host")
@click.argument("group", metavar="SERVICE.GROUP")
@root_option
@json_option
def permit(group: str, root: str | None, *, as_json: bool) -> None:
    """Permit this host to run a service group. `stead svc load` does that if you have a key.

    Example:  stead --on web3 ring permit web.default
    """
    send(root, PermitGroup(group=group))
    show_outcome({"group": group}, f"the host may run {group}", as_json=as_json)
