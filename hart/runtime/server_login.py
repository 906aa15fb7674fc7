"""Translate the login that an application declares into its server's [application] table.

The generated password keeps its usual key, so it is shared, backed up and replaced as always.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import TYPE_CHECKING, Final

from msgspec import Struct

from hart.runtime.backing_services import BACKING_SERVICES
from hart.toml import dumps, loads
from steadlib.errors import ConfigError, FormatError
from steadlib.fields import Fields

if TYPE_CHECKING:
    from hart.metafiles import Metadata

TABLE: Final = "application"
NAME: Final = re.compile(r"[A-Za-z0-9_][A-Za-z0-9_.-]{0,62}")


class ServerLogin(Struct, frozen=True, kw_only=True):
    """An application's user and database. `literal` is None if the password is generated."""

    user: str
    database: str
    literal: str | None = None

    def to_table(self) -> dict[str, str]:
        names = {"user": self.user, "database": self.database} if self.user else {}
        login = {None: "generated", "": "open"}.get(self.literal, "literal")
        return {**names, "login": login, "literal": self.literal or ""}


def name_interim_login(user: str) -> str:
    """Return the login that acts as a role of PostgreSQL while that role's password changes."""
    return f"{user[:54]}_rotation"  # A name has at most 63 bytes.


def read_declared_login(kind: str, defaults: Mapping[str, object]) -> ServerLogin:
    """Return the login in an application's default.toml, or raise FormatError."""
    table = Fields(defaults, "default.toml").subtable(kind)
    user = database = BACKING_SERVICES[kind].account
    if user:
        user = table.text("account", user)
        database = table.text("database", user)
        if not (NAME.fullmatch(user) and NAME.fullmatch(database)):
            cause = f"account and database in [{kind}] may contain only letters, digits and _ . -"
            raise FormatError("default.toml", cause)
    return ServerLogin(user=user, database=database, literal=table.text("literal_password", None))


def ignores_password(kind: str, plan_text: str) -> bool:
    """Return whether a plan refers to a server's address, but nowhere to its password."""
    used = _list_used_fields(kind, plan_text)
    return "host" in used and used.isdisjoint({"url", "password"})


def ignores_port(kind: str, plan_text: str) -> bool:
    """Return whether a plan refers to a server's host, but reaches it only on its usual port."""
    # An entry of an image's `hosts`, such as `db = "postgresql"`, leads to any port.
    has_host_name = re.search(rf"""=\s*["']{kind}(:\d+)?["']""", plan_text) is not None
    used = _list_used_fields(kind, plan_text)
    return "host" in used and used.isdisjoint({"url", "port"}) and not has_host_name


def _list_used_fields(kind: str, plan_text: str) -> set[str]:
    return set(re.findall(rf"""[{{"'.]{kind}\.(\w+)[}}"' ]""", plan_text))


def build_ignored_password_error(subject: str, kind: str, server: str) -> ConfigError:
    return ConfigError(
        subject,
        f"gets the address of {server} but not its password, so the server would refuse it",
        next=f'add the variable that it reads, such as PASSWORD = "{kind}.password", to '
        f'[connections] in its plan; if it can use none, add literal_password = "" to [{kind}] '
        "in the plan's default.toml",
    )


def read_server_login(kind: str, config: Mapping[str, object]) -> ServerLogin:
    """Return the login that a server's configuration provides."""
    table, account = Fields(config, kind).subtable(TABLE), BACKING_SERVICES[kind].account
    is_generated = table.text("login", "generated") == "generated"
    return ServerLogin(
        user=table.text("user", "") or account,
        database=table.text("database", "") or account,
        literal=None if is_generated else table.text("literal", ""),
    )


def render_declared_names(kind: str, metadata: Metadata) -> str:
    """Return a new server's configuration for the declared names, or "" for the usual ones."""
    if "connections" not in loads(metadata.service or "", thing="service.toml"):
        return ""
    login = read_declared_login(kind, loads(metadata.default_config, thing="default.toml"))
    if login.user == login.database == BACKING_SERVICES[kind].account:
        return ""
    return dumps({TABLE: {"user": login.user, "database": login.database}})
