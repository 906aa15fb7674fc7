"""Tests for the operator role that each command requires when it is run remotely."""

from __future__ import annotations

import pytest

from steadlib.errors import DeniedError
from supervisor.api.commands.handlers import HANDLERS
from supervisor.api.commands.table import list_required_roles
from supervisor.base.control.messages import OperatorRole
from supervisor.ring.remote_commands import permissions
from supervisor.ring.remote_commands.operators import OperatorToken
from tests.support.errors import raises_error


def make_token(role: OperatorRole) -> OperatorToken:
    return OperatorToken(name="ann", role=role, digest=bytes(32), expires_at=1)


def test_commands_that_expose_host_secrets_are_local_only() -> None:
    """These commands handle keys or data that was encrypted for this host."""
    local_only = HANDLERS.keys() - list_required_roles().keys()
    assert local_only == {
        "remote",
        "backup",
        "restore",
        *(f"data {verb}" for verb in ("inspect", "extract", "repository", "export")),
        *(f"data {verb}" for verb in ("adopt", "project location", "recovery", "settings")),
        "data copy space",
        "project recorded location",
        "group documents",
        "group versions",
        "ring snapshot save",
        "ring snapshot restore",
        "config secret store",
        "fleet depot token",
        "fleet secret copy",
        "ring lock pin",
        *(f"ring key {verb}" for verb in ("list", "add", "use", "remove")),
    }


@pytest.mark.parametrize(
    ("request_", "required_role"),
    [
        ({"command": "status"}, OperatorRole.VIEW),
        ({"command": "restart", "name": "web"}, OperatorRole.OPERATE),
        ({"command": "load", "ident": "core/redis"}, OperatorRole.ADMINISTER),
        ({"command": "config show", "reveal": False}, OperatorRole.VIEW),
        ({"command": "config show", "reveal": True}, OperatorRole.ADMINISTER),
        ({"command": "verify checks"}, OperatorRole.VIEW),
        ({"command": "verify checks", "texts": ["[[command]]"]}, OperatorRole.ADMINISTER),
        ({"command": "fleet secret compare"}, OperatorRole.ADMINISTER),  # Confirms a guess.
        ({"command": "present"}, OperatorRole.ADMINISTER),  # Returns the secrets of all groups.
        ({"command": "run once", "ident": "backup"}, OperatorRole.OPERATE),  # Runs a loaded job.
        # installs and loads a package
        ({"command": "run once", "ident": "core/backup"}, OperatorRole.ADMINISTER),
    ],
)
def test_command_requires_its_role_or_a_higher_one(
    request_: dict[str, object], required_role: OperatorRole
) -> None:
    for role in OperatorRole:
        if role.includes(required_role):
            assert (
                permissions.require_role(make_token(role), request_, list_required_roles())
                is required_role
            )
        else:
            with pytest.raises(
                DeniedError,
                match=(
                    f"ann has the role {role}, but {request_['command']} requires the role "
                    f"{required_role}"
                ),
            ):
                permissions.require_role(make_token(role), request_, list_required_roles())


@pytest.mark.parametrize("command", ["ring key use", "remote", "", "unknown", None])
def test_local_only_and_unknown_commands_are_refused_for_administrators(
    command: str | None,
) -> None:
    with raises_error("unknown_command"):
        permissions.require_role(
            make_token(OperatorRole.ADMINISTER), {"command": command}, list_required_roles()
        )
