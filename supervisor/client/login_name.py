"""The name under which the user's requests are recorded."""

from __future__ import annotations

import getpass
import os
import re

# Characters that are not allowed in a token name. Directory services have user names such as
# CORP\ann.
INVALID_NAME_CHARACTERS = re.compile(r"[^\w.@+-]+")


def get_login_name() -> str:
    """Return the invoking user's name, for use in history records and token names."""
    try:
        sudo_user = os.environ.get("SUDO_USER") if os.geteuid() == 0 else None
        username = sudo_user or getpass.getuser()
    except OSError, KeyError:  # In a container, the UID may have no user name.
        username = f"uid-{os.getuid()}"
    if not username.isalnum():
        username = INVALID_NAME_CHARACTERS.sub("-", username)
    return username[:64]
