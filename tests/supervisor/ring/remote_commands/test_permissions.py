"""Which role each command needs from elsewhere."""

from __future__ import annotations

import pytest

from steadlib.errors import DeniedError, UsageError
from supervisor.api.commands.handlers import HANDLERS
from supervisor.api.commands.table import REQUIRED_ROLES
from supervisor.base.control.messages import OperatorRole
from supervisor.ring.remote_commands import permissions
from supervisor.ring.remote_commands.operators import OperatorToken


def operator(role: OperatorRole) -> OperatorToken:
    return OperatorToken(name="ann", role=role, digest=bytes(32), expires_at=1)


def test_secrets_of_one_host_do_not_leave_it() -> None:
    """Keys, and what was encrypted for this host."""
    local = HANDLERS.keys() - REQUIRED_ROLES.keys()
    assert local == {
        "remote",
        "backup",
        "restore",
        "group documents",
        "group versions",
        "ring snapshot save",
        "ring snapshot restore",
        "config secret store",
        "ring lock pin",
        *(f"ring key {verb}" for verb in ("list", "add", "use", "remove")),
    }


@pytest.mark.parametrize(
    ("request_", "needed"),
    [
        ({"command": "status"}, OperatorRole.VIEW),
        ({"command": "restart", "name": "web"}, OperatorRole.OPERATE),
        ({"command": "load", "ident": "core/redis"}, OperatorRole.ADMINISTER),
        ({"command": "config show", "reveal": False}, OperatorRole.VIEW),
        ({"command": "config show", "reveal": True}, OperatorRole.ADMINISTER),
        ({"command": "verify checks"}, OperatorRole.VIEW),
        ({"command": "verify checks", "texts": ["[[command]]"]}, OperatorRole.ADMINISTER),
        ({"command": "present"}, OperatorRole.ADMINISTER),  # with the secrets of all groups
        ({"command": "run once", "ident": "backup"}, OperatorRole.OPERATE),  # a loaded job
        # installs and loads a package
        ({"command": "run once", "ident": "core/backup"}, OperatorRole.ADMINISTER),
    ],
)
def test_a_role_includes_those_below_it(request_: dict[str, object], needed: OperatorRole) -> None:
    for role in OperatorRole:
        if role.includes(needed):
            assert permissions.require_role(operator(role), request_, REQUIRED_ROLES) is needed
        else:
            with pytest.raises(
                DeniedError,
                match=(
                    f"ann: has the role {role}, but {request_['command']} requires the role "
                    f"{needed}"
                ),
            ):
                permissions.require_role(operator(role), request_, REQUIRED_ROLES)


@pytest.mark.parametrize("command", ["ring key use", "remote", "", "unknown", None])
def test_other_commands_are_refused_to_everybody(command: str | None) -> None:
    with pytest.raises(UsageError, match="cannot be run remotely"):
        permissions.require_role(
            operator(OperatorRole.ADMINISTER), {"command": command}, REQUIRED_ROLES
        )
