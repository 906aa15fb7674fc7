"""Commands for managing depot accounts and signing in.

`stead depot account` and `stead depot password` run on the depot's host.
"""

from __future__ import annotations

import asyncio
import sys

import click
from msgspec.structs import asdict

from depot.address import get_plaintext_token_warning
from depot.cli.local_depot import (
    data_option,
    require_depot,
    resolve_data_directory,
    run_admin_request,
)
from depot.client import team
from depot.client.api import Depot
from depot.client.command_options import option_or_env, run_with_depot
from depot.routes import DEFAULT_URL
from depot.server import access
from depot.server.admin_messages import (
    ConnectAccount,
    DisableAccount,
    EnableAccount,
    ListAccounts,
    SetPassword,
)
from steadlib.cli import declare, questions
from steadlib.cli.console import (
    say,
    show_json,
    show_lines,
    show_outcome,
    show_rows,
    standard_input,
    warn,
)
from steadlib.cli.options import json_option, root_option
from steadlib.cli.text_layout import format_cell
from steadlib.text import decode_secret_line

_account_argument = click.argument("account", metavar="NAME")


@declare.command(
    "depot account list",
    "List the accounts of a depot",
    needs_linux=True,
    synonyms="ls show status",
)
@root_option
@data_option
@json_option
def list_(root: str | None, data: str | None, *, as_json: bool) -> None:
    """List a depot's accounts with their sign-in methods, valid tokens, sessions and roles."""
    accounts = run_admin_request(
        require_depot(resolve_data_directory(root, data)), ListAccounts()
    ).accounts
    table = [
        asdict(row) | {"origins": [f"{origin} ({role})" for origin, role in row.origins.items()]}
        for row in accounts
    ]
    columns = ["account", "state", "sign_in", "tokens", "last_used_at", "origins"]
    show_rows(
        accounts if as_json else table,
        columns,
        as_json=as_json,
        empty_message="there are no accounts",
    )


@declare.command("depot account connect", "Link an OpenID user to an account", needs_linux=True)
@root_option
@data_option
@_account_argument
@click.option(
    "--openid",
    "person",
    required=True,
    metavar="PERSON",
    help="The user's verified email address or subject ID at the OpenID provider.",
)
@json_option
def connect(
    root: str | None, data: str | None, account: str, person: str, *, as_json: bool
) -> None:
    """Allow a user of the OpenID provider to sign in to the account NAME.

    The account is created if it does not exist. An existing account keeps its roles and tokens. You
    can invite the account to origins before the user first signs in.
    """
    result = run_admin_request(
        require_depot(resolve_data_directory(root, data)), ConnectAccount(account, person)
    )
    show_outcome(result, f"{person} can now sign in as {account}", as_json=as_json)


@declare.command(
    "depot account disable",
    "Disable an account",
    needs_linux=True,
    affects_others=True,
    synonyms="delete remove rm del block lock revoke",
)
@root_option
@data_option
@_account_argument
@click.option(
    "--heir", "new_owner", metavar="ACCOUNT", help="Transfer the account's origins to ACCOUNT."
)
@json_option
def disable(
    root: str | None, data: str | None, account: str, new_owner: str | None, *, as_json: bool
) -> None:
    """Disable the account NAME, for example when its owner leaves the team.

    The account's tokens, sessions and password are revoked immediately. It can no longer sign in,
    and its approvals and invitations no longer count. `stead depot account enable` restores its
    roles.
    """
    result = run_admin_request(
        require_depot(resolve_data_directory(root, data)), DisableAccount(account, new_owner)
    )
    for origin in result.owns:  # The origins that the disabled account still owns.
        advice = f"stead depot account disable {account} --heir ACCOUNT"
        warn(
            f"origin {origin} has no other owner, so no account can remove its members, transfer "
            f"it or delete it; to transfer it: {advice}"
        )
    if as_json:
        show_json(result)
    else:
        # `given` lists the transferred origins, and `tokens` is the number of revoked tokens.
        transfer_note = f"; {new_owner} now owns {', '.join(result.given)}" if result.given else ""
        say(
            f"disabled {account}: revoked {result.tokens} tokens and sessions, its password and "
            f"all sign-in methods{transfer_note}"
        )


@declare.command(
    "depot account enable",
    "Re-enable a disabled account",
    needs_linux=True,
    affects_others=True,
    synonyms="unblock unlock restore",
)
@root_option
@data_option
@_account_argument
@json_option
def enable(root: str | None, data: str | None, account: str, *, as_json: bool) -> None:
    """Re-enable the account NAME with its previous roles.

    The account needs a new password and new tokens.
    """
    result = run_admin_request(
        require_depot(resolve_data_directory(root, data)), EnableAccount(account)
    )
    show_outcome(
        result,
        f"enabled {account}; to set a new password: stead depot password {account}",
        as_json=as_json,
    )


@declare.command(
    "depot password", "Set an account's password (run on the depot's host)", needs_linux=True
)
@root_option
@data_option
@click.argument("account", metavar="ACCOUNT")
@json_option
def password(root: str | None, data: str | None, account: str, *, as_json: bool) -> None:
    """Set the password of ACCOUNT, creating the account if it does not exist.

    Run this command on the depot's host. It prompts for the password or reads it from standard
    input.
    """
    access.check_account(account)
    result = run_admin_request(
        resolve_data_directory(root, data),
        SetPassword(account, read_password("New password", twice=True)),
    )
    show_outcome(
        result, f"{account} can sign in: stead depot login --account {account}", as_json=as_json
    )


# `stead depot login` writes the token only to standard output and all messages to standard error,
# so that `export STEAD_TOKEN=$(stead depot login)` works.


@declare.command("depot login", "Sign in to a depot and print an access token")
@click.option(
    "-u",
    "--url",
    metavar="URL",
    help=f"Depot URL [default: STEAD_DEPOT_URL, HAB_BLDR_URL or {DEFAULT_URL}].",
)
@click.option(
    "--account", metavar="NAME", help="Sign in with this account's password instead of a browser."
)
@json_option
def login(url: str | None, account: str | None, *, as_json: bool) -> None:
    """Sign in to a depot and print an access token.

    \b
        export STEAD_TOKEN=$(stead depot login)

    Confirm the shown code in a browser. The token expires after 30 days.
    """
    depot = Depot(
        option_or_env(url, "STEAD_DEPOT_URL", "HAB_BLDR_URL") or DEFAULT_URL,
        proxy=option_or_env(None, "STEAD_PROXY"),
    )
    if warning := get_plaintext_token_warning(depot.url):
        warn(warning)
    if account is not None:
        password = read_password(f"Password for {account}")
        session = run_with_depot(depot, lambda depot: team.sign_in(depot, account, password))
    else:
        session = run_with_depot(depot, _sign_in_with_browser)
    if as_json:
        show_json(session)
    else:
        say(f"signed in as {session.account} until {format_cell('expires_at', session.expires_at)}")
        show_lines([session.token])


async def _sign_in_with_browser(depot: Depot) -> team.SessionToken:
    pending_login = await team.start_login(depot)
    say(f"open {pending_login.confirmation_url} and confirm the code {pending_login.code}")
    while True:
        await asyncio.sleep(pending_login.poll_interval_s)
        if (session := await team.poll_login(depot, pending_login)) is not None:
            return session


def read_password(prompt: str, *, twice: bool = False) -> str:
    """Prompt for a password without echo, or read the first line of redirected input."""
    if sys.stdin.isatty():
        return questions.ask_secret(prompt, twice=twice)
    return decode_secret_line(standard_input().readline(4096), "the password on standard input")
