"""Find the logins that the fleet provides, and choose their user and database names.

A *client* is a service whose package declares a password for a bind named `postgresql`, `mariadb`
or `redis`. The fleet provides its login if the bound server is a service of the file, unless:

- The user has provided the password from the start, in the file or by hand.
- The client had that bind without a password before the fleet provided logins.
- No host of the client or of the server is in the file, so that none could read the password.

The names are those in the client's [config] table, or else those that its package declares. A
generic name, such as `app` or `postgres`, is replaced with the service's name if the package allows
that. Applications can then share a server, and none becomes its administrator. The declaration
records these default names, and an edit that would silently change them is refused. A project has
its own servers, and keeps the declared names.

The bind's name is the client's `kind`. A *literal* password is one that is fixed in the
application. `inputs` has the file, the ring's state and the *needs* that each package declares. A
key's value is *stated* in the file, *stored* in the ring, or *chosen* by the user in either place.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

from msgspec import Struct

from hart.ident import Ident
from hart.runtime.backing_services import BACKING_SERVICES
from hart.runtime.database_data import get_major_version
from hart.runtime.database_url import URL_ACCOUNT, URL_BIND, URL_PATH
from hart.runtime.postgresql_variant import POSTGRESQL
from hart.runtime.server_login import NAME, TABLE, ServerLogin, build_ignored_password_error
from stead.plan.implied.inputs import Inputs
from stead.plan.lines import PlanLine, plan_risk
from steadlib.errors import ConfigError, ConflictError
from supervisor.fleet.core.needs import NeededLogin
from supervisor.fleet.core.owners import FLEET_FILE

# The servers' administrators and their own databases.
RESERVED_NAMES: Final = frozenset({"postgres", "root", "mysql", "replication"})
GENERIC_NAMES: Final = RESERVED_NAMES | {"app"}
URL_LOGIN: Final = NeededLogin(user=URL_ACCOUNT, database=URL_ACCOUNT)


class Client(Struct, frozen=True, kw_only=True):
    """A service's login on a server of the file. Unless `is_implied`, the user provides it."""

    service: str
    kind: str
    server: str
    declared: NeededLogin  # What its package asks for.
    login: ServerLogin  # What it gets.
    default_names: tuple[str, str]  # The user and the database unless the file names others.
    is_implied: bool
    has_url: bool = False  # Whether it gets the login through the bind `database_url`.

    @property
    def is_privileged(self) -> bool:
        """Whether the login would give access to the data of other clients, or they to its own."""
        names = {self.login.user, self.login.database}
        return self.declared.has_literal or self.has_url or not RESERVED_NAMES.isdisjoint(names)


def list_clients(inputs: Inputs) -> Iterator[Client]:
    services = inputs.fleet.services
    servers = {inputs.get_group(name): name for name in services}
    for name, service in sorted(services.items()):
        logins = inputs.needs[name].logins if name in inputs.needs else {}
        for bind in service.spec.binds:
            server = servers.get(bind.group, "")
            if bind.name in logins and is_server(inputs, server, bind.name):
                yield _build_client(inputs, name, bind.name, server)
            elif bind.name == URL_BIND and is_server(inputs, server, POSTGRESQL):
                yield _build_url_client(inputs, name, server)


def plan_missing_binds(inputs: Inputs) -> Iterator[PlanLine]:
    """Yield a risk for each new service that declares a server, but does not bind one."""
    for name, service in inputs.fleet.services.items():
        if name not in inputs.needs or inputs.is_running(name):
            continue
        for kind in sorted(inputs.needs[name].logins.keys() - {b.name for b in service.spec.binds}):
            yield plan_risk(
                f"{name} without {BACKING_SERVICES[kind].title}",
                "it declares that server, but binds none",
                f'add a service with plan = "{kind}", and "{kind}:SERVICE.default" to its binds',
            )


def plan_other_variants(inputs: Inputs, clients: Sequence[Client]) -> Iterator[PlanLine]:
    """Yield a risk for each new client whose PostgreSQL is older, or may lack an extension."""
    if inputs.fleet.owner != FLEET_FILE:
        return  # A project's new server follows the plan, unless stead.toml says otherwise.
    for client in clients:
        plan_name, server = inputs.needs[client.service].postgresql, client.server
        if client.kind != POSTGRESQL or not plan_name or inputs.is_serving(client.service):
            continue
        plan = inputs.fleet.plans.get(server)
        offered = plan.text if plan is not None else ""
        # A variant is written like `postgresql@17+vector`.
        name, *extensions = plan_name.split("+")
        version = get_major_version(Ident.parse(inputs.needs[server].release))
        is_older = version.isdecimal() and int(version) < int(name.partition("@")[2] or 0)
        if is_older or not set(extensions).issubset(offered.split("+")):
            yield plan_risk(
                f"another PostgreSQL for {client.service}",
                f"it asks for {plan_name}, but {server} is {offered or POSTGRESQL} in version "
                f"{version}",
                f'bind a server with plan = "{plan_name}"',
            )


def is_server(inputs: Inputs, name: str, kind: str) -> bool:
    """Return whether a service is a database server of this kind that accepts logins."""
    needs = inputs.needs.get(name)
    return needs is not None and needs.has_login_table and Ident.parse(needs.release).name == kind


def _build_url_client(inputs: Inputs, name: str, server: str) -> Client:
    client = Client(
        service=name,
        kind=POSTGRESQL,
        server=server,
        declared=URL_LOGIN,
        login=ServerLogin(user=URL_ACCOUNT, database=URL_ACCOUNT),
        default_names=(URL_ACCOUNT, URL_ACCOUNT),
        is_implied=True,
        has_url=True,
    )
    _check_names(inputs, client)
    return client


def _build_client(inputs: Inputs, name: str, kind: str, server: str) -> Client:
    declared = inputs.needs[name].logins[kind]
    is_implied = _is_implied(inputs, name, kind, server)
    is_stated = inputs.read_stated(name, (kind, "literal_password"))
    if is_implied and is_stated and not declared.has_literal:
        raise ConfigError(
            inputs.locate(name),
            f"sets {kind}.literal_password, which counts only in a package",
            next="move the key to the plan's default.toml",
        )
    if is_implied and declared.ignores_password and not inputs.is_serving(name):
        raise build_ignored_password_error(inputs.locate(name), kind, server)
    default_names = declared.user, declared.database
    if is_implied and inputs.fleet.owner == FLEET_FILE:
        default_names = _choose_default_names(inputs, name, kind)
    user = str(inputs.read_chosen(name, (kind, "account")) or default_names[0])
    database = default_names[1] if declared.has_database_key else user
    database = str(inputs.read_chosen(name, (kind, "database")) or database)
    literal = declared.literal
    if declared.has_literal and literal is None:  # The package cannot be read at the moment.
        literal = inputs.read_stored(server, (TABLE, "literal"))
    client = Client(
        service=name,
        kind=kind,
        server=server,
        declared=declared,
        login=ServerLogin(user=user, database=database, literal=literal),
        default_names=default_names,
        is_implied=is_implied,
    )
    if is_implied and user:
        _check_names(inputs, client)
    return client


def _is_implied(inputs: Inputs, name: str, kind: str, server: str) -> bool:
    """Return whether Stead provides a login, by the rules at the top of this module."""
    choices = inputs.get_choices(name)
    if not all(map(inputs.can_read_secrets, (name, server))):
        return False
    if inputs.is_chosen(name, (kind, "password")):
        return kind in choices.logins  # An SQL client keeps its names with another password.
    # `is_provided` says that the service has had generated logins from its first start.
    if choices.is_provided or inputs.read_stored(name, (kind, "password")) is not None:
        return True
    declared = inputs.state.fleet.declaration.services.get(name)
    # A service that is not declared yet was loaded by hand, perhaps with this bind.
    return declared is not None and all(bind.name != kind for bind in declared.parse().binds)


def _choose_default_names(inputs: Inputs, name: str, kind: str) -> tuple[str, str]:
    """Return the user and the database that a client gets unless the file names others."""
    declared, recorded = inputs.needs[name].logins[kind], inputs.get_choices(name).logins.get(kind)
    if recorded is None and inputs.read_stored(name, (kind, "password")) is None:
        return _replace_generic_names(name, declared)
    # The service has had a login, and therefore may have data under a generic name's replacement.
    user, database = recorded or read_stored_names(inputs, name, kind, declared)
    return (
        user if declared.user in GENERIC_NAMES else declared.user,
        database if declared.database in GENERIC_NAMES else declared.database,
    )


def read_stored_names(
    inputs: Inputs, name: str, kind: str, declared: NeededLogin
) -> tuple[str, str]:
    """Return the user and the database with which a release runs in the present configuration."""
    user = inputs.read_stored(name, (kind, "account")) or declared.user
    database = declared.database if declared.has_database_key else user
    return user, inputs.read_stored(name, (kind, "database")) or database


def _replace_generic_names(service: str, declared: NeededLogin) -> tuple[str, str]:
    """Return the names for a new login: ("app", "app") becomes ("shop", "shop")."""
    own_name = service.replace("-", "_")  # SQL accepts this name without quotes.
    user, database = declared.user, declared.database
    # A package without a database key uses the database that is named after its user.
    may_rename_database = declared.may_rename_database or database not in RESERVED_NAMES
    follows_user = not declared.has_database_key
    if not may_rename_database or (follows_user and not declared.may_rename_database):
        return user, database
    if user in GENERIC_NAMES and declared.may_rename_user:
        user = own_name
    if database in GENERIC_NAMES and declared.may_rename_database:
        database = own_name
    return user, database


def _check_names(inputs: Inputs, client: Client) -> None:
    """Refuse invalid names, and a new release or service name that would hide the data."""
    name, kind, login = client.service, client.kind, client.login
    if not (NAME.fullmatch(login.user) and NAME.fullmatch(login.database)):
        cause = f"{kind}.account and {kind}.database may contain only letters, digits and _ . -"
        raise ConfigError(inputs.locate(name), cause, next="correct them in its [config] table")
    # Compare with the login that the service has had so far, perhaps under a former name.
    former = inputs.find_predecessor(name) or name
    before = _find_former_login(inputs, former, client)
    if before is None:
        return
    names = client.declared.user, client.declared.database
    changes_bind = client.has_url != (before is URL_LOGIN)
    has_other_plan = changes_bind or (before.user, before.database) != names
    user, database = read_stored_names(inputs, former, kind, before)
    keys = ("account", "database") if client.declared.has_database_key else ("account",)
    is_stated = not client.has_url and all(inputs.is_chosen(name, (kind, key)) for key in keys)
    if is_stated or (user, database) == (login.user, login.database):
        return
    advice = (
        f"set {' and '.join(f'{kind}.{key}' for key in keys)} to the names that you mean "
        f'in [config."{inputs.get_group(name)}"]'
    )
    if inputs.fleet.owner != FLEET_FILE:
        advice = (
            f'set account = "{user}" and database = "{database}" under [{kind}] in default.toml'
        )
    if client.has_url:
        advice = f'keep DATABASE_URL = "{kind}.url" under [connections] in its plan, and that bind'
    if has_other_plan or former != name:
        raise ConflictError(
            inputs.locate(name),
            f"would get the empty database {login.database} as {login.user}, but {former} keeps "
            f"its data in {database} as {user}",
            next=advice,
        )


def _find_former_login(inputs: Inputs, service: str, client: Client) -> NeededLogin | None:
    """Return what a declared service has asked of the client's kind of server so far, if any."""
    declaration, kind = inputs.state.fleet.declaration, client.kind
    if service not in declaration.services:
        return None
    binds = {bind.name for bind in declaration.services[service].parse().binds}
    # A project's first revision after its conversion has neither choices nor the URL's bind.
    has_own_server = inputs.fleet.owner != FLEET_FILE and client.server in declaration.services
    needs = declaration.needs.get(service)
    if needs is not None and kind in needs.logins and kind in binds:
        is_provided = kind in inputs.get_choices(service).logins
        is_converted = has_own_server and bool(needs.logins[kind].user)
        return needs.logins[kind] if is_provided or is_converted else None
    has_url = inputs.read_stored(service, URL_PATH) is not None
    if kind == POSTGRESQL and (URL_BIND in binds or (has_own_server and has_url)):
        return URL_LOGIN
    return None


def name_login_secret(service: str, kind: str) -> str:
    """Return the name of the generated password with which a service logs in to a server."""
    return f"{service}_{kind}"
