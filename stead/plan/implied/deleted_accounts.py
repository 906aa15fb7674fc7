"""Refuse to delete a database account from a server on which it would keep its login.

An older release of a shipped SQL server lacks `disables_accounts`: it ignores that an account has
left its configuration. An account is *stored* in the ring now, and stays if the file *states* or
*implies* it, or if the user has set its password by hand.
"""

from __future__ import annotations

from collections.abc import Iterator

from hart.runtime.local_files import SQL_SERVERS
from hart.runtime.server_login import name_interim_login
from stead.files.completed_fleet import CompletedFleet
from stead.plan.implied.inputs import Inputs
from steadlib.errors import ConflictError
from steadlib.listing import summarize_names


def refuse_lasting_logins(inputs: Inputs, completed: CompletedFleet) -> None:
    """Raise ConflictError unless the release that runs now would disable each deleted account.

    A newer release in the same change does not help, because it has never seen the account.
    """
    for name, needs in inputs.state.fleet.declaration.needs.items():
        plan = inputs.fleet.plans.get(name)
        is_own_server = plan and plan.is_shipped and plan.text.partition("@")[0] in SQL_SERVERS
        if not is_own_server or needs.disables_accounts:
            continue
        if accounts := list(_iter_deleted_accounts(inputs, completed, name)):
            raise ConflictError(
                inputs.locate(name),
                f"runs a release on which {summarize_names(accounts)} would keep its login",
                next=f"keep the account, run stead apply --rebuild {name}, and then delete it",
            )


def _iter_deleted_accounts(inputs: Inputs, completed: CompletedFleet, name: str) -> Iterator[str]:
    group = inputs.get_group(name)
    paths = [*completed.implied_values.get(group, ())]
    paths += [tuple(item.key.split(".")) for item in completed.secret_keys if item.group == group]
    for account, table in (inputs.read_stored(name, ("accounts",)) or {}).items():
        path = ("accounts", account)
        is_in_file = inputs.read_stated(name, path) or any(other[:2] == path for other in paths)
        is_kept = is_in_file or inputs.is_chosen(name, (*path, "password"))
        # An interim login has the account's new password, so it gives nobody else access.
        is_interim = account == name_interim_login(table.get("role", ""))
        if not is_kept and not is_interim and not table.get("disabled"):
            yield account
