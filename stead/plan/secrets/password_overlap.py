"""Plan how a server accepts its old and its new password until all clients have switched.

The groups get *interim* configurations first, one in each round of the change. Within a round, the
server changes before its clients. The last round leaves the configurations that the file declares.

A server that accepts two passwords, such as MariaDB or Redis, needs two rounds:

    Round   `password`   `second_password`   The clients use
    1       old          new                 new
    2       new

A role of PostgreSQL has only one password. Its clients therefore use an *interim login* while that
changes. It acts as their role, so `current_user` and the owner of new objects stay the same.

    Round   `shop`       `shop_rotation`     The clients use
    1       old          new                 `shop_rotation`
    2       new          new                 `shop`
    3       new

The rounds follow from what the server accepts now, so they also finish or reverse an earlier change
that has stopped halfway. A server never accepts three passwords, so a third one must wait.

A secret's *keys* are the configuration keys that share its value, and a value's *stamp* is the time
at which it was set. *Wanted* settings are those of the file, and *present* ones those of the ring.
`needs` has what a package declares, such as `has_second_password`.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from msgspec import Struct

from hart.config.layers import get_path, merge
from hart.config.secret_reference import RING, reference_in
from hart.ident import Ident
from hart.runtime.backing_services import BACKING_SERVICES
from hart.runtime.postgresql_variant import POSTGRESQL
from hart.runtime.server_login import TABLE, name_interim_login
from hart.toml import dumps, loads
from stead.files.fleet_file import SecretKey
from stead.plan.configuration import build_reference, read_config
from stead.plan.lines import PlanLine, plan_risk
from stead.plan.secrets.inputs import Inputs
from steadlib.errors import ConflictError
from supervisor.fleet.core.needs import PackageNeeds
from supervisor.model.spec.spec import ServiceGroup
from supervisor.model.template_rendering.disclosure import nest_value

Settings = dict[str, object]  # By dotted key.


class Overlaps(Struct, frozen=True, kw_only=True):
    """The plan for all shared secrets. The tables are by group."""

    interim_configs: dict[str, tuple[str, ...]] = {}
    servers: dict[str, tuple[str, ...]] = {}  # The groups that must change before a client.
    hurried_groups: frozenset[str] = frozenset()  # They must switch without an overlap.
    risks: tuple[PlanLine, ...] = ()


class Rounds(Struct, frozen=True, kw_only=True):
    """How the groups of one secret differ from the file in each round, except for the last one."""

    server: str
    settings: dict[str, list[Settings]]  # By group.


def plan_overlaps(inputs: Inputs, configs: Mapping[str, str]) -> Overlaps:
    """Plan the rounds. `configs` has the configuration that the file gives each group."""
    tables = {group: loads(text, thing=group) for group, text in configs.items()}
    settings: dict[str, dict[int, Settings]] = {}
    servers: dict[str, set[str]] = {}
    hurried_groups: set[str] = set()
    risks = []
    for name, secret in inputs.fleet.secrets.items():
        groups = {key.group for key in secret.keys if key.is_configured}
        if len(groups) < 2:
            continue
        if (rounds := SharedSecret(inputs, name, tables).plan_rounds()) is None:
            if inputs.replaces_value(name) or inputs.restores_value(name):
                hurried_groups |= groups
                risks.append(_plan_refused_logins(inputs, name))
            continue
        for group, group_rounds in rounds.settings.items():
            for number, values in enumerate(group_rounds):
                settings.setdefault(group, {}).setdefault(number, {}).update(values)
        for group in groups - {rounds.server} if rounds.settings else ():
            servers.setdefault(group, set()).add(rounds.server)
    return Overlaps(
        interim_configs={
            group: tuple(_render(tables[group], values) for values in by_round.values())
            for group, by_round in settings.items()
        },
        servers={group: tuple(sorted(names)) for group, names in servers.items()},
        hurried_groups=frozenset(hurried_groups),
        risks=tuple(risks),
    )


def _render(table: Mapping[str, Any], settings: Settings) -> str:
    return dumps(merge(table, *(nest_value(key, value) for key, value in settings.items())))


def _plan_refused_logins(inputs: Inputs, name: str) -> PlanLine:
    """Return the risk of changing a secret whose values cannot overlap."""
    advice = "see docs/reference/fleet-file.md#rotation"
    for key in inputs.fleet.secrets[name].keys:
        service = ServiceGroup.parse(key.group).service
        plan, needs = inputs.fleet.plans.get(service), inputs.fleet.needs.get(service)
        if plan is None or needs is None or not plan.is_shipped or not needs.has_login_table:
            continue
        is_postgresql = _get_kind(needs) == POSTGRESQL
        if not (needs.disables_accounts if is_postgresql else needs.has_second_password):
            advice = f"first run stead apply --rebuild {service}"
    reason = f"requests can fail until all services have the new secret {name}"
    return plan_risk("failed requests", reason, advice)


def _get_kind(needs: PackageNeeds) -> str:
    return Ident.parse(needs.release).name


def _name_second_key(key: str) -> str:
    table, dot, name = key.rpartition(".")
    return f"{table}{dot}second_{name}"


class SharedSecret:
    """The planner for one secret that several groups have. `tables` has the file's settings."""

    def __init__(self, inputs: Inputs, name: str, tables: Mapping[str, Mapping[str, Any]]) -> None:
        self._inputs, self._name, self._tables = inputs, name, tables
        self._keys = inputs.fleet.secrets[name].keys

    def plan_rounds(self) -> Rounds | None:
        """Return the rounds, or None if the secret has no server that can accept two values."""
        for key in self._keys:
            if self._accepts_second_password(key):
                return Rounds(server=key.group, settings=self._plan_second_password(key))
            if user := self._find_switchable_user(key):
                return Rounds(server=key.group, settings=self._plan_interim_login(key, user))
        return None

    # --- What the server and its clients can do

    def _find_needs(self, group: str) -> PackageNeeds | None:
        is_declared = self._inputs.declaration.find_service(group) is not None
        return self._inputs.fleet.needs.get(group.partition(".")[0]) if is_declared else None

    def _read_wanted(self, group: str, key: str) -> Any:
        return get_path(self._tables.get(group, {}), key.split("."))

    def _accepts_second_password(self, key: SecretKey) -> bool:
        second_key, needs = _name_second_key(key.key), self._find_needs(key.group)
        if f"{key.group}:{second_key}" in map(str, self._keys):
            return True  # The file says so, for any package.
        if needs is None or not needs.has_second_password:
            return False
        return key.key.split(".")[-1] == "password" and not self._read_wanted(key.group, second_key)

    def _find_switchable_user(self, key: SecretKey) -> str:
        """Return the role of PostgreSQL that has this password, if its clients can all leave it."""
        needs, path = self._find_needs(key.group), key.key.split(".")
        # Only a release that disables deleted accounts can retire the interim login afterwards.
        if needs is None or _get_kind(needs) != POSTGRESQL or not needs.disables_accounts:
            return ""
        if len(path) != 3 or (path[0], path[2]) != ("accounts", "password"):
            return ""
        user = path[1]
        if user == BACKING_SERVICES[POSTGRESQL].account:
            user = self._read_wanted(key.group, f"{TABLE}.user") or user
        is_taken = self._read_wanted(key.group, f"accounts.{name_interim_login(user)}") is not None
        is_second_login = self._read_wanted(key.group, f"accounts.{user}.role") is not None
        if user == "postgres" or "." in user or is_taken or is_second_login:
            return ""
        clients = (other for other in self._keys if other != key)
        return user if all(self._can_leave(client, user) for client in clients) else ""

    def _can_leave(self, client: SecretKey, user: str) -> bool:
        """Return whether a key is the password of a client that can log in as another user."""
        needs, path = self._find_needs(client.group), [POSTGRESQL, "account"]
        login = needs.logins.get(POSTGRESQL) if needs is not None else None
        if login is None or not login.may_switch_user or client.key != f"{POSTGRESQL}.password":
            return False
        if (account := self._read_wanted(client.group, ".".join(path))) is None:
            return login.user == user
        # If the name was set by hand, the next apply would mistake the interim login for it.
        fleet = self._inputs.fleet
        stated = fleet.desired.config.get(ServiceGroup.parse(client.group), {})
        is_implied = tuple(path) in fleet.implied_values.get(client.group, {})
        return account == user and (is_implied or get_path(stated, path) is not None)

    # --- What the server accepts now

    def _read_present(self, group: str, key: str) -> Any:
        return get_path(read_config(self._inputs.state.get_group(group)), key.split("."))

    def _identify(self, group: str, setting: object) -> float | str | None:
        """Return what identifies the value of a setting, or None if it is not a stored secret."""
        reference = reference_in(setting)
        if reference is None or reference.source != RING:
            return None
        name = reference.name.partition("/")[2]
        secret = self._inputs.state.get_group(group).secrets.get(name)
        return name if secret is None else secret.stamp  # A new value has yet to be stored.

    def _must_keep_old_password(
        self, key: SecretKey, second_key: str, *, is_second_login: bool = False
    ) -> bool:
        """Return whether a server has another password than the file's, which may be in use.

        Raise ConflictError if it also has a second one, which is not the file's either. A second
        login may be in use even if it has the same password as the first.
        """
        state, group = self._inputs.state, key.group
        wanted = self._identify(group, build_reference(key))
        first = self._identify(group, self._read_present(group, key.key))
        second = self._identify(group, self._read_present(group, second_key))
        is_any_serving = any(state.get_group(item.group).serving for item in self._keys)
        is_running = any(map(state.is_reachable, state.get_group(group).members))
        if first in (None, wanted) or not (is_running and is_any_serving):
            return False
        if second in (None, wanted) or (second == first and not is_second_login):
            return True
        clients = {item.group for item in self._keys} - {group}
        if not any(state.get_group(client).serving for client in clients):
            return False
        advice = "let stead apply finish the last rotation, with --retry if it has failed"
        raise ConflictError(
            f"secret {self._name}",
            f"cannot get another value while {group} still accepts two; nothing was changed",
            next=advice if second == first else f"{advice}; or undo it with stead rollback",
        )

    # --- The rounds

    def _plan_second_password(self, key: SecretKey) -> dict[str, list[Settings]]:
        group, second_key = key.group, _name_second_key(key.key)
        first, second = self._read_present(group, key.key), self._read_present(group, second_key)
        if self._must_keep_old_password(key, second_key):
            return {group: [{key.key: first, second_key: build_reference(key)}]}
        wanted = self._identify(group, build_reference(key))
        has_wanted_first = self._identify(group, first) == wanted
        if has_wanted_first and self._identify(group, second) not in (None, wanted):
            return {group: [{second_key: second}]}  # The clients come back from that one.
        return {}

    def _plan_interim_login(self, key: SecretKey, user: str) -> dict[str, list[Settings]]:
        group, table = key.group, f"accounts.{name_interim_login(user)}"
        if self._must_keep_old_password(key, f"{table}.password", is_second_login=True):
            login: Settings = {f"{table}.role": user, f"{table}.password": build_reference(key)}
            old_password = {key.key: self._read_present(group, key.key)}
            clients = {
                client.group: [self._build_interim_names(client.group, user)]
                for client in self._keys
                if client != key
            }
            return {group: [login | old_password, login], **clients}
        present_login = self._read_present(group, table)
        if present_login and self._read_present(group, key.key) == build_reference(key):
            return {group: [{table: present_login}]}  # The clients come back from that login.
        return {}

    def _build_interim_names(self, client: str, user: str) -> Settings:
        """Return the settings with which a client uses the interim login for its own database."""
        needs = self._find_needs(client)
        assert needs is not None
        names: Settings = {f"{POSTGRESQL}.account": name_interim_login(user)}
        database_key = f"{POSTGRESQL}.database"
        has_database = needs.logins[POSTGRESQL].has_database_key
        if not has_database and self._read_wanted(client, database_key) is None:
            names[database_key] = user  # The default is the name of the login.
        return names
