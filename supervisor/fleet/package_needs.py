"""Read from a release's metadata what it needs from a fleet.

For example, a Django package with a bind `postgres` needs a login on that server, a random
SECRET_KEY, and its domains in ALLOWED_HOSTS. `stead apply` then supplies these without being asked.

A bind's name is the *kind* of its server. The package's default configuration has a table of that
name, such as `[postgres]`, with the login. To find out whether a key can be set, this module tests
an example value against the package's schema.
"""

from __future__ import annotations

import json
import re
from typing import Any

from hart.config.secret_names import is_internal_secret, is_session_key
from hart.image.overlap import may_overlap
from hart.metafiles import Metadata
from hart.runtime.allowed_hosts import ALLOWED_HOSTS_VARIABLES
from hart.runtime.backing_services import BACKING_SERVICES
from hart.runtime.local_files import (
    find_data_paths,
    has_data_variable,
    list_declared_data,
    select_used_paths,
)
from hart.runtime.postgresql_variant import (
    EXTENSION_PACKAGES,
    POSTGRESQL,
    Variant,
    read_declared_variant,
)
from hart.runtime.redis_durability import DURABLE_KEY, REDIS
from hart.runtime.server_login import TABLE, ignores_password, ignores_port, read_declared_login
from hart.toml import loads
from steadlib.fields import Fields
from supervisor.fleet.core.needs import NeededLogin, PackageNeeds
from supervisor.fleet.release_settings import ReleaseSettings
from supervisor.model.template_rendering.disclosure import parse_port

# The schemas of the SQL servers have this mark if their hooks disable a deleted account.
DISABLES_ACCOUNTS = "disables-deleted-accounts"
# PostgreSQL's has this one if its hooks choose the synchronous standbys.
CHOOSES_STANDBYS = "chooses-synchronous-standbys"
# Those of MariaDB and Redis have this one if a running server can accept a second password.
RELOADS_SECOND_PASSWORD = "reloads-second-password"  # noqa: S105


def read_needs(release: ReleaseSettings) -> PackageNeeds:
    """Return a release's needs, or raise FormatError if it declares an invalid login."""
    metadata, defaults = release.metadata, release.defaults
    binds = {*metadata.binds, *metadata.binds_optional}
    schema = Fields(json.loads(metadata.schema or "{}"), "config.schema.json")
    variables = schema.subtable("properties").subtable("env").subtable("properties")
    variant = read_declared_variant(defaults)  # The PostgreSQL version and extensions it asks for.
    is_server = metadata.ident.name in BACKING_SERVICES
    # A server that accepts this example can give each account a database of its own.
    own_database = {"accounts": {"shop": {"password": "example", "database": "shop"}}}
    # The manifest includes the text of the plan, whose scripts may name further data paths.
    data_paths = [*list_declared_data(metadata), *find_data_paths([metadata.manifest])]
    overlaps = may_overlap(metadata)
    return PackageNeeds(
        release=str(metadata.ident),
        servers=tuple(sorted(BACKING_SERVICES.keys() & binds)),
        logins={
            kind: _read_login(release, kind)
            for kind, server in BACKING_SERVICES.items()
            if kind in binds and server.password_key and "password" in _get_table(release, kind)
        },
        connections=_list_connections(release),
        allowed_hosts=tuple(name for name in ALLOWED_HOSTS_VARIABLES if name in variables),
        own_secrets=_list_own_secrets(release),
        local_files=tuple(select_used_paths(data_paths, binds)),
        has_data_variable=has_data_variable(metadata.manifest),
        postgresql=variant.plan_name if variant != Variant() else "",
        extensions=_list_extensions(metadata) if metadata.ident.name == POSTGRESQL else (),
        rejects_ssl_mode=not is_server and not _accepts(release, {"env": {"PGSSLMODE": "disable"}}),
        port=(parse_port(defaults.get("port")) or 0) if "port" in metadata.exports.values() else 0,
        listens_anywhere=defaults.get("host") == "0.0.0.0",  # noqa: S104  It is only compared.
        has_exports=bool(metadata.exports),
        has_login_table=is_server and TABLE in defaults,
        separates_accounts=is_server and bool(release.schema) and _accepts(release, own_database),
        disables_accounts=DISABLES_ACCOUNTS in (metadata.schema or ""),
        chooses_standbys=CHOOSES_STANDBYS in (metadata.schema or ""),
        can_be_durable=metadata.ident.name == REDIS and DURABLE_KEY in defaults,
        has_second_password=RELOADS_SECOND_PASSWORD in (metadata.schema or ""),
        may_overlap=overlaps,
        user=(metadata.svc_user or "") if overlaps else "",
    )


def _list_extensions(metadata: Metadata) -> tuple[str, ...]:
    """Return the extensions whose conda-forge packages the plan of a PostgreSQL depends on."""
    return tuple(
        name
        for name, package in EXTENSION_PACKAGES.items()
        if re.search(rf"conda:{package}\b", metadata.manifest)
    )


def _list_own_secrets(release: ReleaseSettings) -> tuple[str, ...]:
    """Return the keys for which any random value works, such as a session's signing key."""
    secrets = release.schema.secrets() if release.schema else set()
    required = (problem.key for problem in release.list_problems({}) if problem.is_missing)
    keys = {*filter(is_session_key, secrets), *filter(is_internal_secret, required)}
    return tuple(sorted(key for key in keys if "*" not in key))


def _get_table(release: ReleaseSettings, kind: str) -> dict[str, Any]:
    table = release.defaults.get(kind)
    return table if isinstance(table, dict) else {}


def _accepts(release: ReleaseSettings, config: dict[str, Any]) -> bool:
    """Return whether the schema finds no problem with `config` that the defaults do not have."""
    known = release.list_problems({})
    return all(problem in known for problem in release.list_problems(config))


def _read_login(release: ReleaseSettings, kind: str) -> NeededLogin:
    """Return the default login on one server, and which of its names the fleet may choose."""
    login, table = read_declared_login(kind, release.defaults), _get_table(release, kind)
    may_rename_user = _reads_name(release, kind, reference="user", key="account")
    may_rename_database = _reads_name(release, kind, reference="database", key="database")
    has_own_database = "database" in table or (_has_connections(release) and may_rename_database)
    if "database" not in table and not _has_connections(release):
        may_rename_database = may_rename_user  # Its templates use the account for both.
    return NeededLogin(
        user=login.user,
        database=login.database,
        may_rename_user=may_rename_user,
        may_rename_database=may_rename_database,
        may_switch_user=may_rename_user and has_own_database,
        has_literal=login.literal is not None,
        literal=login.literal,
        has_database_key="database" in table,
        ignores_password=login.literal is None and _ignores_password(release, kind),
        ignores_port=_has_connections(release) and ignores_port(kind, release.metadata.manifest),
    )


def _has_connections(release: ReleaseSettings) -> bool:
    """Return whether the plan passes logins on through [connections], not its own templates."""
    return "connections" in loads(release.metadata.service or "", thing="service.toml")


def _list_connections(release: ReleaseSettings) -> tuple[str, ...]:
    settings = Fields(loads(release.metadata.service or "", thing="service.toml"), "service.toml")
    return tuple(sorted(settings.subtable("connections").texts("shared", [])))


def _ignores_password(release: ReleaseSettings, kind: str) -> bool:
    return _has_connections(release) and ignores_password(kind, release.metadata.manifest)


def _reads_name(release: ReleaseSettings, kind: str, reference: str, key: str) -> bool:
    """Return whether setting `key` in the table of a server changes what the application uses.

    With [connections], the plan must refer to the value, as in `{postgres.user}` for the
    `reference` "user", or to `{postgres.url}`, which includes it.
    """
    if not BACKING_SERVICES[kind].account or not _accepts(release, {kind: {key: "shop"}}):
        return False
    if not _has_connections(release):
        return key in _get_table(release, kind)
    pattern = rf"""[{{"']{kind}\.(?:url|{reference})[}}"']"""
    return re.search(pattern, release.metadata.manifest) is not None
