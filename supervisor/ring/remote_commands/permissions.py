"""Determine the operator role that a remote request requires.

Each request type declares its role in supervisor/model/messages/. A higher role is required if the
request reveals secrets, runs commands or loads a package. A command that declares no role cannot be
run remotely.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from steadlib.errors import DeniedError, ErrorCode, UsageError
from supervisor.base.control.messages import OperatorRole
from supervisor.ring.remote_commands.operators import OperatorToken

Roles = Mapping[str, OperatorRole]  # The required role for each command that can be run remotely.
# The request fields that need the highest role. `reveal` shows secrets, and `texts` contains
# operator-supplied check files, which can run commands.
_PRIVILEGED_FIELDS: Final = ("reveal", "texts")


def get_required_role(request: Mapping[str, object], roles: Roles) -> OperatorRole:
    """Return the required role. Raise UsageError if the command cannot be run remotely."""
    command = str(request.get("command"))
    role = roles.get(command)
    if role is None:
        raise UsageError(
            f"{command[:40]}",
            "cannot be run remotely",
            next=f"run stead {command[:40]} on the host itself",
            error_code=ErrorCode.UNKNOWN_COMMAND,
        )
    # A name without a slash refers to a job that is already loaded.
    loads_package = command == "run once" and "/" in str(request.get("ident"))
    if loads_package or any(request.get(field) for field in _PRIVILEGED_FIELDS):
        return OperatorRole.ADMINISTER
    return role


def is_read_only(request: Mapping[str, object], roles: Roles) -> bool:
    """Return whether the request is read-only and therefore safe to repeat."""
    command = str(request.get("command"))
    if command == "present":  # `GetHostState` needs a higher role, but only reads state.
        return True
    return roles.get(command) is OperatorRole.VIEW and not request.get("texts")


def require_role(
    operator: OperatorToken, request: Mapping[str, object], roles: Roles
) -> OperatorRole:
    """Return the required role, or raise DeniedError if the operator's role is lower."""
    needed = get_required_role(request, roles)
    if not operator.role.includes(needed):
        raise DeniedError(
            f"operator {operator.name}",
            f"has the role {operator.role}, but {request['command']} requires the role {needed}",
            next=f"create a token on a ring member: stead sup token create --role {needed}",
            status=403,
        )
    return needed
