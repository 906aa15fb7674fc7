"""What a package needs from a fleet: logins on its servers, allowed hosts, secrets and a port.

`stead apply` derives settings from these facts. The declaration keeps them, so that the settings
stay the same while a package cannot be read.
"""

from __future__ import annotations

from msgspec import Struct
from msgspec.structs import replace


class NeededLogin(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The login that an application declares for one server. Redis has no user or database.

    Attributes:
        may_rename_user, may_rename_database: Whether the application reads the name from its
            configuration, so that the fleet can choose another one.
        may_switch_user: Whether it can log in as another user, and keep its database.
        has_database_key: Whether it declares a database. Otherwise, that has the user's name.
        ignores_password: Whether its [connections] pass the address on, but no password.
        ignores_port: Whether they pass the host on, but no port.
        has_literal: Whether the application holds the password itself.
        literal: That password, or None if it is not known. The declaration never has it.
    """

    user: str = ""
    database: str = ""
    may_rename_user: bool = False
    may_rename_database: bool = False
    may_switch_user: bool = False
    has_database_key: bool = False
    ignores_password: bool = False
    ignores_port: bool = False
    has_literal: bool = False
    literal: str | None = None


class PackageNeeds(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The facts about one release.

    Attributes:
        servers: The kinds of server that it binds, such as `postgresql`.
        logins: By the name of the bind, which is also that of the server's package.
        connections: The variables that its [connections] supply.
        allowed_hosts: The variables in which the application expects its domains.
        own_secrets: The keys, such as Django's SECRET_KEY, for which any random value works.
        local_files: The paths in which it stores data on its host.
        has_data_variable: Whether a variable, such as DATA_DIR, gives it its whole data directory.
        postgresql: The variant of PostgreSQL that it asks for, such as `postgresql@17+vector`.
        extensions: The extensions that it adds, if it is a PostgreSQL.
        rejects_ssl_mode: Whether its schema does not accept the variable PGSSLMODE.
        port: The default of its setting `port`, if that is exported.
        listens_anywhere: Whether its setting `host` defaults to all addresses.
        has_login_table: Whether it is a server with an `[application]` table.
        separates_accounts: Whether it is a server whose accounts can have private databases.
        disables_accounts: Whether it is a server on which a deleted account loses its login.
        chooses_standbys: Whether it is a PostgreSQL that replicates synchronously by itself.
        can_be_durable: Whether it is a Redis server with the setting `durable`.
        has_second_password: Whether it is a server that adds `second_password` without a restart.
        may_overlap: Whether a new instance may start while the old one still runs.
        user: The user that it runs as, if it may overlap.
    """

    release: str
    servers: tuple[str, ...] = ()
    logins: dict[str, NeededLogin] = {}
    connections: tuple[str, ...] = ()
    allowed_hosts: tuple[str, ...] = ()
    own_secrets: tuple[str, ...] = ()
    local_files: tuple[str, ...] = ()
    has_data_variable: bool = False
    postgresql: str = ""
    extensions: tuple[str, ...] = ()
    rejects_ssl_mode: bool = False
    port: int = 0
    listens_anywhere: bool = False
    has_exports: bool = False
    has_login_table: bool = False
    separates_accounts: bool = False
    disables_accounts: bool = False
    chooses_standbys: bool = False
    can_be_durable: bool = False
    has_second_password: bool = False
    may_overlap: bool = False
    user: str = ""

    def without_literals(self) -> PackageNeeds:
        logins = {kind: replace(login, literal=None) for kind, login in self.logins.items()}
        return replace(self, logins=logins)
