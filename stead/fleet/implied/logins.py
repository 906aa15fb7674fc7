"""Find the logins that the fleet provides, and choose their user and database names.

A *client* is a service whose package declares a password for a bind named `postgresql`, `mariadb`
or `redis`. The fleet provides its login if the bound server is a service of the file, unless:

- The user provides the password, in the file or by hand.
- The client already runs with that bind and without a password.
- No host of the client or of the server is in the file, so that none could read the password.

The names are those in the client's [config] table, or else those that its package declares. A
generic name, such as `app` or `postgres`, is replaced with the service's name if the package allows
that. Applications can then share a server, and none becomes its administrator.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

from msgspec import Struct

from hart.ident import Ident
from hart.runtime.backing_services import BACKING_SERVICES
from hart.runtime.database_data import get_major_version
from hart.runtime.postgresql_variant import POSTGRESQL
from hart.runtime.server_login import NAME, TABLE, ServerLogin
from stead.fleet.implied.settings import Inputs
from steadlib.errors import ConfigError, ConflictError
from supervisor.features.fleet.core.declaration import parse_spec
from supervisor.features.fleet.core.needs import NeededLogin

# The servers' administrators and their own databases.
RESERVED_NAMES: Final = frozenset({"postgres", "root", "mysql", "replication"})
GENERIC_NAMES: Final = RESERVED_NAMES | {"app"}


class Client(Struct, frozen=True, kw_only=True):
    """A service's login on a server of the file. Unless `is_implied`, the user provides it."""

    service: str
    kind: str
    server: str
    declared: NeededLogin
    login: ServerLogin
    is_implied: bool

    @property
    def is_privileged(self) -> bool:
        """Whether the login would give access to the data of other clients, or they to its own."""
        names = {self.login.user, self.login.database}
        return self.declared.has_literal or not RESERVED_NAMES.isdisjoint(names)


def list_clients(inputs: Inputs) -> Iterator[Client]:
    services = inputs.fleet.services
    servers = {inputs.get_group(name): name for name in services}
    for name, service in sorted(services.items()):
        logins = inputs.needs[name].logins if name in inputs.needs else {}
        for bind in service.spec.binds:
            server = servers.get(bind.group, "")
            if bind.name in logins and is_server(inputs, server, bind.name):
                yield _build_client(inputs, name, bind.name, server)


def warn_about_missing_binds(inputs: Inputs) -> Iterator[str]:
    """Yield a warning for each new service that declares a server, but does not bind one."""
    for name, service in inputs.fleet.services.items():
        if name not in inputs.needs or inputs.is_running(name):
            continue
        for kind in sorted(inputs.needs[name].logins.keys() - {b.name for b in service.spec.binds}):
            yield (
                f"{name} declares {BACKING_SERVICES[kind].title}, but binds no server; next: add a "
                f'service with plan = "{kind}", and "{kind}:SERVICE.default" to the binds of {name}'
            )


def warn_about_variants(inputs: Inputs, clients: Sequence[Client]) -> Iterator[str]:
    """Yield a warning for each new client whose PostgreSQL is older, or may lack an extension."""
    for client in clients:
        plan_name, server = inputs.needs[client.service].postgresql, client.server
        if client.kind != POSTGRESQL or not plan_name or inputs.is_serving(client.service):
            continue
        plan = inputs.fleet.plans.get(server)
        offered = plan.text if plan is not None else ""
        name, *extensions = plan_name.split("+")
        version = get_major_version(Ident.parse(inputs.needs[server].release))
        is_older = version.isdecimal() and int(version) < int(name.partition("@")[2] or 0)
        if is_older or not set(extensions).issubset(offered.split("+")):
            yield (
                f"{client.service} asks for {plan_name}, but {server} is {offered or POSTGRESQL} "
                f"in version {version}; next: if it needs that, bind a server with "
                f'plan = "{plan_name}"'
            )


def is_server(inputs: Inputs, name: str, kind: str) -> bool:
    needs = inputs.needs.get(name)
    return needs is not None and needs.has_login_table and Ident.parse(needs.release).name == kind


def _build_client(inputs: Inputs, name: str, kind: str, server: str) -> Client:
    declared = inputs.needs[name].logins[kind]
    has_password = inputs.read_stored(name, (kind, "password")) is not None
    is_implied = not inputs.is_chosen(name, (kind, "password"))
    is_implied = is_implied and (has_password or not _runs_with_bind(inputs, name, kind))
    is_implied = is_implied and all(map(inputs.can_read_secrets, (name, server)))
    user, database = declared.user, declared.database
    if is_implied and has_password:
        _refuse_other_names(inputs, name, kind)
        user, database = _keep_generic_names(inputs, name, kind)
    elif is_implied:
        user, database = _replace_generic_names(name, declared)
    chosen_user = inputs.read_chosen(name, (kind, "account"))
    user = str(chosen_user or user)
    if not declared.has_database_key:
        database = user
    database = str(inputs.read_chosen(name, (kind, "database")) or database)
    if user and is_implied and not (NAME.fullmatch(user) and NAME.fullmatch(database)):
        cause = f"{kind}.account and {kind}.database may contain only letters, digits and _ . -"
        raise ConfigError(inputs.locate(name), cause, next="correct them in its [config] table")
    literal = declared.literal
    if declared.has_literal and literal is None:  # The package cannot be read at the moment.
        literal = inputs.read_stored(server, (TABLE, "literal"))
    return Client(
        service=name,
        kind=kind,
        server=server,
        declared=declared,
        login=ServerLogin(user=user, database=database, literal=literal),
        is_implied=is_implied,
    )


def _runs_with_bind(inputs: Inputs, name: str, kind: str) -> bool:
    """Return whether a service serves with a bind. One that was loaded by hand may have any."""
    facts = inputs.state.get_group(inputs.state.get_declared_group(name) or inputs.get_group(name))
    if not facts.serving:
        return False
    return facts.spec is None or any(bind.name == kind for bind in parse_spec(facts.spec).binds)


def _replace_generic_names(service: str, declared: NeededLogin) -> tuple[str, str]:
    own_name = service.replace("-", "_")  # SQL accepts this name without quotes.
    user, database = declared.user, declared.database
    may_rename_database = declared.may_rename_database or database not in RESERVED_NAMES
    follows_user = not declared.has_database_key
    if not may_rename_database or (follows_user and not declared.may_rename_database):
        return user, database
    if user in GENERIC_NAMES and declared.may_rename_user:
        user = own_name
    if database in GENERIC_NAMES and declared.may_rename_database:
        database = own_name
    return user, database


def _keep_generic_names(inputs: Inputs, name: str, kind: str) -> tuple[str, str]:
    """Return the names of a client that has had a login, and therefore may have data."""
    declared = inputs.needs[name].logins[kind]
    user, database = declared.user, declared.database
    if user in GENERIC_NAMES:
        user = inputs.read_stored(name, (kind, "account")) or user
    if database in GENERIC_NAMES:
        database = inputs.read_stored(name, (kind, "database")) or database
    return user, database


def _refuse_other_names(inputs: Inputs, name: str, kind: str) -> None:
    """Refuse a release that would hide its data, unless the file says which names it uses."""
    earlier = inputs.state.fleet.declaration.needs.get(name)
    before, after = earlier and earlier.logins.get(kind), inputs.needs[name].logins[kind]
    if not before or (before.user, before.database) == (after.user, after.database):
        return
    is_stated = all(inputs.is_chosen(name, (kind, key)) for key in ("account", "database"))
    if is_stated or not _runs_with_bind(inputs, name, kind):
        return
    user = inputs.read_stored(name, (kind, "account")) or before.user
    database = inputs.read_stored(name, (kind, "database")) or before.database
    raise ConflictError(
        inputs.locate(name),
        f"keeps its data in the database {database} of the user {user}, but its plan now declares "
        f"{after.database} and {after.user}",
        next=f"restore those names in its default.toml; or set {kind}.account and {kind}.database "
        f'in [config."{inputs.get_group(name)}"]',
    )
