"""Decide what tokens and signatures allow in a locked ring.

Any host that receives a token could use it, so a token only allows viewing, pausing and rolling
back. Everything else needs a signature that names the host.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Final

from supervisor.base.control.messages import OperatorRole
from supervisor.model.lock.operator_list import WHOLE_RING
from supervisor.model.lock.scopes import get_request_group

TOKEN_COMMANDS: Final = frozenset({"deploy pause", "deploy abort", "deploy rollback"})
# The commands that affect only one loaded service, with the field that names it.
SERVICE_FIELDS: Final = {
    **dict.fromkeys(("start", "stop", "restart", "unload", "status", "logs", "journal"), "name"),
    **dict.fromkeys(("verify", "verify checks", "stop job"), "name"),
    "run once": "ident",
}


def is_for_tokens(command: str, required_role: OperatorRole) -> bool:
    return required_role is OperatorRole.VIEW or (
        command in TOKEN_COMMANDS and required_role is OperatorRole.OPERATE
    )


def find_affected_group(request: Mapping[str, object], find_group: Callable[[str], str]) -> str:
    """Return a request's group, or WHOLE_RING. `find_group` looks up a loaded service's group."""
    command = str(request.get("command"))
    if command in SERVICE_FIELDS:
        group = find_group(str(request.get(SERVICE_FIELDS[command])))
    elif command == "config secret recipients":  # It prepares `config apply --secret`.
        group = get_request_group({**request, "command": "config secret apply"})
    else:
        group = get_request_group(request)
    return group or WHOLE_RING
