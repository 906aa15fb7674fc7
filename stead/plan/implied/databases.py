"""Derive accounts, databases and passwords from the logins that services declare.

database_logins.py finds each server's *clients*. One whose login is *implied* gets a generated
password, which is stored in its own group and in the server's. No two clients can read each other's
data:

- On an SQL server, each client gets an account with a private database. Clients share one only if
  the [config] table of each names the same account.
- A Redis server has no such accounts, so it has one client. So has a server whose client is its
  administrator, holds a literal password, gets DATABASE_URL or is a project. That login goes into
  the server's [application] table.

For example, `shop` binds `postgresql:db.default`. The group of `db` then gets
`accounts.shop.database` and `accounts.shop.password`, and that of `shop` gets the same password as
`postgresql.password`. The bind's name is the client's `kind`. A client `is_privileged` if it is the
server's administrator, or holds a *literal* password, which is fixed in the application.

`inputs` has the file, the ring's state and the *needs* that each package declares. A key's value is
*stated* in the file, *stored* in the ring, or *chosen* by the user in either place. `inputs.offer`
implies a value unless the user has chosen one.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import combinations
from typing import Final

from hart.runtime.backing_services import BACKING_SERVICES
from hart.runtime.postgresql_variant import POSTGRESQL
from hart.runtime.server_login import TABLE
from stead.files.fleet_file import LOCAL_HOST
from stead.plan.implied.database_logins import Client, is_server, name_login_secret
from stead.plan.implied.database_url import imply_url
from stead.plan.implied.inputs import Implied, Inputs, KeyPath
from steadlib.errors import ConfigError
from steadlib.http.loopback import is_loopback
from supervisor.fleet.core.declaration import parse_spec
from supervisor.fleet.core.owners import FLEET_FILE
from supervisor.model.spec.spec import Topology

REPLICATION_KEY: Final = "replication_password"


def imply_databases(inputs: Inputs, clients: Sequence[Client]) -> Iterator[Implied]:
    for server in sorted({client.server for client in clients}):
        own_clients = [client for client in clients if client.server == server]
        yield from _imply_server(inputs, server, own_clients)
    for name, service in inputs.fleet.services.items():
        if service.spec.topology is Topology.LEADER and is_server(inputs, name, POSTGRESQL):
            yield from _imply_replication(inputs, name)


def _imply_server(inputs: Inputs, server: str, clients: Sequence[Client]) -> Iterator[Implied]:
    for client in clients:
        if not client.is_implied:
            yield _imply_missing_database(inputs, client)
    if not (implied := [client for client in clients if client.is_implied]):
        return
    has_accounts = inputs.needs[server].separates_accounts and inputs.fleet.owner == FLEET_FILE
    if has_accounts and not any(client.is_privileged for client in implied):
        _refuse_collisions(inputs, implied)
        for user in sorted({client.login.user for client in implied}):
            yield from _imply_account(inputs, [item for item in implied if item.login.user == user])
    else:
        yield from _imply_only_login(inputs, implied)
    yield from _imply_access(inputs, server, implied)


# --- Accounts


def _imply_account(inputs: Inputs, clients: Sequence[Client]) -> Iterator[Implied]:
    """Yield the settings of one account, which all these clients share."""
    server, login = clients[0].server, clients[0].login
    if "." in login.user:
        cause = f"declares the account {login.user}, whose name must not contain a dot in a fleet"
        raise ConfigError(
            inputs.locate(clients[0].service), cause, next=_advise_renaming(clients[0])
        )
    yield inputs.offer(server, {("accounts", login.user, "database"): login.database})
    yield from _imply_password(inputs, clients, ("accounts", login.user, "password"))


def _refuse_collisions(inputs: Inputs, clients: Sequence[Client]) -> None:
    """Refuse two clients with the same user or database, unless both ask to share it."""
    for first, second in combinations(clients, 2):
        are_same = first.login == second.login
        is_stated = all(
            inputs.read_stated(client.service, (client.kind, "account"))
            for client in (first, second)
        )
        is_shared = first.login.user == second.login.user
        is_shared = is_shared or first.login.database == second.login.database
        if is_shared and not (are_same and is_stated):
            raise ConfigError(
                inputs.locate(second.service),
                f"would use the database {second.login.database} as {second.login.user} on "
                f"{second.server}, where {first.service} uses {first.login.database} as "
                f"{first.login.user}",
                next=f"{_advise_renaming(second)}; or, to share the data, give both services the "
                "same values there",
            )


def _advise_renaming(client: Client) -> str:
    return f"set {client.kind}.account and {client.kind}.database in its [config] table"


def _imply_missing_database(inputs: Inputs, client: Client) -> Implied:
    """Give an account of a [secret] table the database that its client declares."""
    login, server = client.login, client.server
    keys = {
        f"{inputs.get_group(client.service)}:{client.kind}.password",
        f"{inputs.get_group(server)}:accounts.{login.user}.password",
    }
    is_linked = any(keys <= set(map(str, item.keys)) for item in inputs.fleet.secrets.values())
    has_role = inputs.is_chosen(server, ("accounts", login.user, "role"))
    if not is_linked or has_role or login.user == login.database or client.is_privileged:
        return Implied()
    if not inputs.needs[server].separates_accounts:
        return Implied()
    return inputs.offer(server, {("accounts", login.user, "database"): login.database})


# --- A server with one client


def _imply_only_login(inputs: Inputs, clients: Sequence[Client]) -> Iterator[Implied]:
    """Yield the settings of a server that can have only one login."""
    client = max(clients, key=lambda item: item.is_privileged)
    server, kind = client.server, client.kind
    group = inputs.get_group(server)
    others = [
        name
        for name, service in inputs.fleet.services.items()
        if name != client.service and any(bind.group == group for bind in service.spec.binds)
    ]
    if len(clients) > 1 or (others and client.is_privileged):
        raise _build_sharing_error(inputs, client, others[0])
    password_path = tuple(BACKING_SERVICES[kind].password_key.split("."))
    # Redis has one password for everyone, so a new one would lock out the other services.
    needs_open_server = bool(others) and not BACKING_SERVICES[kind].account
    if needs_open_server and inputs.read_stored(server, password_path) is None:
        note = f"{client.service} gets no password for {server}, which {others[0]} uses without one"
        yield Implied(notes=(note,))
        return
    if client.declared.has_literal and not inputs.fleet.services[server].spec.isolate:
        raise ConfigError(
            inputs.locate(client.service),
            f"has {kind}.literal_password in its plan, which would let other programs use {server}",
            next=f"set isolate = true in [service.{server}]",
        )
    if client.login.user or client.declared.has_literal:
        table = client.login.to_table()
        yield inputs.offer(server, {(TABLE, key): value for key, value in table.items()})
    if client.has_url:
        yield from imply_url(inputs, client, password_path)
    else:
        yield from _imply_password(inputs, [client], password_path)


def _build_sharing_error(inputs: Inputs, client: Client, other: str) -> ConfigError:
    kind, server = client.kind, client.server
    advice = f'add another service with plan = "{kind}", and bind {client.service} to that one'
    if client.declared.has_literal:
        reason = "holds its password itself"
    elif client.has_url:
        reason = "gets DATABASE_URL through the bind database_url"
    elif client.is_privileged:
        reason = f"uses the database {client.login.database} as {client.login.user}"
        advice += f"; or {_advise_renaming(client)}"
    elif BACKING_SERVICES[kind].account:
        reason = "would use a package that cannot keep accounts apart"
        advice += f"; or run stead apply --rebuild {server}"
    else:
        reason = f"uses {BACKING_SERVICES[kind].title}, which cannot keep its clients' data apart"
        advice += "; or, to share the data, give them and the server one [secret] table"
    cause = f"{reason}, so it cannot share {server} with {other}"
    return ConfigError(inputs.locate(client.service), cause, next=advice)


# --- Passwords and addresses


def _imply_password(
    inputs: Inputs, clients: Sequence[Client], server_path: KeyPath
) -> Iterator[Implied]:
    """Yield one generated password for the server and its clients, unless the user has one."""
    first = clients[0]
    places = [(first.server, server_path)]
    for client in clients:
        places.append((client.service, (client.kind, "password")))
        yield _imply_names(inputs, client)
    keys = [inputs.build_key(service, ".".join(path)) for service, path in places]
    are_chosen = [inputs.is_chosen(service, path) for service, path in places]
    if not any(are_chosen):
        yield inputs.generate(name_login_secret(first.service, first.kind), keys)
    elif not all(are_chosen):
        raise ConfigError(
            inputs.locate(first.service),
            f"needs one password in {' and '.join(map(str, keys))}, but only some of them are set",
            next="list these keys in one [secret] table, or let Stead generate the password",
        )


def _imply_names(inputs: Inputs, client: Client) -> Implied:
    """Tell a client the names that differ from those in its package."""
    login, declared = client.login, client.declared
    names: dict[KeyPath, object] = {}
    if login.user != declared.user:
        names[client.kind, "account"] = login.user
    if login.database != declared.database and declared.has_database_key:
        names[client.kind, "database"] = login.database
    return inputs.offer(client.service, names)


def _imply_access(inputs: Inputs, server: str, clients: Sequence[Client]) -> Iterator[Implied]:
    """Let the clients on other hosts reach a server."""
    entry = inputs.fleet.services[server]
    is_replicated = entry.spec.topology is Topology.LEADER
    has_remote_clients = any(
        not set(inputs.fleet.services[client.service].roles).issubset(entry.roles)
        for client in clients
    )
    if inputs.fleet.owner != FLEET_FILE:  # Its application has another role, even on one host.
        has_remote_clients = len(inputs.fleet.hosts) > 1
    # A server with closed ports always listens, so that a new host does not restart it.
    listens_early = entry.spec.isolate
    if inputs.fleet.owner != FLEET_FILE and inputs.is_running(server):  # It keeps its address.
        address = inputs.read_stored(server, (BACKING_SERVICES[clients[0].kind].listen_key,))
        listens_early = not is_loopback(address or "127.0.0.1")
    if listens_early or is_replicated or has_remote_clients or len(inputs.hosts[server]) > 1:
        yield _listen_for_other_hosts(inputs, server, clients[0].kind)


def _listen_for_other_hosts(inputs: Inputs, server: str, kind: str) -> Implied:
    if list(inputs.fleet.hosts) == [LOCAL_HOST]:
        return Implied()  # A developer's machine gets no further host, and may be in any network.
    settings = BACKING_SERVICES[kind]
    return inputs.offer(server, {(settings.listen_key,): settings.all_interfaces_value})


def _imply_replication(inputs: Inputs, server: str) -> Iterator[Implied]:
    """Generate the password of a PostgreSQL with a leader, unless it already runs without one."""
    if inputs.is_chosen(server, (REPLICATION_KEY,)) or not inputs.can_read_secrets(server):
        return
    spec = inputs.state.get_group(inputs.get_group(server)).spec
    was_standalone = spec is not None and parse_spec(spec).topology is not Topology.LEADER
    has_password = inputs.read_stored(server, (REPLICATION_KEY,)) is not None
    # `is_provided` says that the server has had generated passwords from its first start.
    if not (inputs.get_choices(server).is_provided or has_password or was_standalone):
        return
    # The standbys connect even if no service does.
    yield _listen_for_other_hosts(inputs, server, POSTGRESQL)
    yield inputs.generate(f"{server}_replication", [inputs.build_key(server, REPLICATION_KEY)])
