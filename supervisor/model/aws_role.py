"""The files and environment variables that give a service the credentials of its AWS role.

The SDKs run the `credential_process` of a config file, which prints a file that the supervisor
renews. Unlike a container credentials endpoint, this needs no server and no token, and it keeps
working while the supervisor restarts.
"""

from __future__ import annotations

import re
import shlex
from pathlib import Path
from typing import Final

from msgspec import Struct, json, structs

from supervisor.base.clock import format_timestamp

DIRECTORY: Final = "aws-role"  # Its parent is the service's directory.
CONFIG_FILE: Final = "config"
CREDENTIALS_FILE: Final = "credentials.json"
STATE_FILE: Final = "state.json"
ROLE_VARIABLE: Final = "STEAD_AWS_ROLE"
# The host's credentials are those of a role too, and AWS limits a chained role to one hour.
SESSION_S: Final = 3600
# Credentials are renewed when they have this much time left. The SDKs ask for new credentials at
# most 15 minutes before the expiry, so they do not notice an STS outage of half an hour.
RENEWAL_MARGIN_S: Final = 45 * 60
SESSION_NAME_MAX: Final = 64  # The limit of STS.
# The limit on the sessions that are kept for redaction. Normally, four have not expired yet.
SESSIONS_MAX: Final = 5


class RoleSession(Struct, frozen=True, kw_only=True):
    """Temporary credentials of a role. `expires_at` is a Unix time."""

    access_key_id: str
    secret_access_key: str
    session_token: str
    expires_at: float
    region: str

    def __repr__(self) -> str:
        return f"RoleSession({self.access_key_id})"


class RoleState(Struct, frozen=True, kw_only=True):
    """The credentials that a service was given. A restarted supervisor continues from this state.

    `group_id` is the group that may read the files, or None if the service has no separate user.
    """

    role: str
    group_id: int | None
    current: RoleSession
    previous: tuple[RoleSession, ...] = ()  # These may still appear in the service's output.

    def with_session(self, session: RoleSession) -> RoleState:
        previous = (self.current, *self.previous)[: SESSIONS_MAX - 1]
        return structs.replace(self, current=session, previous=previous)

    def is_renewal_due(self, now: float) -> bool:
        return self.current.expires_at - now <= RENEWAL_MARGIN_S

    def list_secrets(self) -> list[str]:
        sessions = (self.current, *self.previous)
        return [
            *(session.secret_access_key for session in sessions),
            *(session.session_token for session in sessions),
        ]


def build_role_environment(role: str, service_dir: Path) -> dict[str, str]:
    """Return the variables that make the AWS SDKs use a service's role, if it has one."""
    if not role:
        return {}
    config_path = str(service_dir / DIRECTORY / CONFIG_FILE)
    return {
        ROLE_VARIABLE: role,
        "AWS_CONFIG_FILE": config_path,
        # PHP looks for `credential_process` only in the credentials file or the home directory.
        "AWS_SHARED_CREDENTIALS_FILE": config_path,
        "AWS_CREDENTIAL_PROFILES_FILE": config_path,  # Java 1.x has its own name for that file.
        "AWS_SDK_LOAD_CONFIG": "1",  # Go 1.x and JavaScript 2.x otherwise ignore the config file.
        "AWS_EC2_METADATA_DISABLED": "true",  # An SDK must never fall back to the host's role.
    }


def render_role_files(state: RoleState, service_dir: Path) -> dict[str, bytes]:
    """Return the contents of the files in `DIRECTORY`, in the order in which to write them."""
    session = state.current
    credentials_path = shlex.quote(str(service_dir / DIRECTORY / CREDENTIALS_FILE))
    config = (
        f"[default]\nregion = {session.region}\ncredential_process = /bin/cat {credentials_path}\n"
    )
    credentials = {
        "Version": 1,
        "AccessKeyId": session.access_key_id,
        "SecretAccessKey": session.secret_access_key,
        "SessionToken": session.session_token,
        "Expiration": format_timestamp(session.expires_at),
    }
    return {
        CREDENTIALS_FILE: json.encode(credentials),
        CONFIG_FILE: config.encode(),
        STATE_FILE: json.encode(state),
    }


def build_session_name(service_group: str, hostname: str) -> str:
    """Return the name under which CloudTrail records a service's calls: `web.default@host1`."""
    short_hostname = hostname.partition(".")[0][: SESSION_NAME_MAX // 2]
    group_max = SESSION_NAME_MAX - len(short_hostname) - 1
    return re.sub(r"[^\w.@-]", "-", f"{service_group[:group_max]}@{short_hostname}", flags=re.ASCII)
