"""Validate the name of a role, which assigns a fleet's services to hosts."""

import re
from typing import Final

from steadlib.errors import FormatError

ROLE_NAME: Final = re.compile(r"[A-Za-z0-9_-]{1,64}")


def validate_role(role: str) -> None:
    if not ROLE_NAME.fullmatch(role):
        raise FormatError(
            f"role {role!r}", "is not a valid name", next="use up to 64 letters, digits, - and _"
        )
