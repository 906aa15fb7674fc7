"""The schema of the catalog (the depot's database).

It is written for SQLite and is usable on PostgreSQL with small changes.

Text is compared bytewise, times are in microseconds since the Unix epoch, and lists are stored as
JSON. A package's ident is stored both whole, for listings, and in parts, for finding the newest
release. `channel_packages` duplicates the sort key so that finding a channel's newest release takes
one index lookup.

Column types are enforced with CHECK constraints, because STRICT tables require SQLite 3.37, which
older distributions lack. Catalogs created by the first release of Stead use STRICT tables, with the
same effect.
"""

from __future__ import annotations

import re
from typing import Final

from depot.server.access import Role, get_inviter_role

# A table in ADDED_TABLES keeps the version, because the previous release ignores it.
VERSION: Final = 1
MIN_SQLITE_VERSION: Final = (3, 24, 0)  # Required for `ON CONFLICT DO NOTHING`.
# Required to open catalogs created by the first release of Stead.
STRICT_TABLES_SQLITE_VERSION: Final = (3, 37, 0)


def _add_type_checks(tables: str) -> str:
    """Add a CHECK constraint that enforces the type of every column in the SQL."""

    def add_check(column: re.Match[str]) -> str:
        name, sql_type = column["name"], column["type"].lower()
        return f"{column.group()} CHECK (typeof({name}) IN ('{sql_type}', 'null'))"

    # The pattern matches a column definition such as `name TEXT`.
    return re.sub(r"\b(?P<name>\w+) (?P<type>TEXT|INTEGER|BLOB)\b", add_check, tables)


# The tables of the first Stead release. Some need an explanation:
#
# - `keys` holds the origins' public signing keys, each identified by a timestamp (`revision`).
# - In `packages`, `sort_key` orders releases by version, `tdeps` includes transitive dependencies,
#   and `exposes` lists ports.
# - `words` is the search index for package names.
# - `audit` is a hash chain of all changes, and the only row of `audit_head` identifies its end.
TABLES: Final = _add_type_checks("""
CREATE TABLE schema_version (version INTEGER NOT NULL);

CREATE TABLE accounts (
    id INTEGER PRIMARY KEY AUTOINCREMENT,
    name TEXT NOT NULL UNIQUE,
    created_us INTEGER NOT NULL
);

CREATE TABLE tokens (
    public_id TEXT PRIMARY KEY,
    account_id INTEGER NOT NULL REFERENCES accounts,
    digest BLOB NOT NULL,
    scopes TEXT NOT NULL,
    created_us INTEGER NOT NULL,
    expires_us INTEGER NOT NULL,
    last_used_us INTEGER,
    revoked_us INTEGER
) WITHOUT ROWID;

CREATE TABLE origins (
    name TEXT PRIMARY KEY,
    owner_id INTEGER NOT NULL REFERENCES accounts,
    visibility TEXT NOT NULL,
    created_us INTEGER NOT NULL,
    updated_us INTEGER NOT NULL
) WITHOUT ROWID;

CREATE TABLE members (
    origin TEXT NOT NULL REFERENCES origins,
    account_id INTEGER NOT NULL REFERENCES accounts,
    role TEXT NOT NULL,
    PRIMARY KEY (origin, account_id)
) WITHOUT ROWID;
CREATE INDEX members_of_account ON members (account_id, origin);

CREATE TABLE keys (
    origin TEXT NOT NULL REFERENCES origins,
    revision TEXT NOT NULL,
    body TEXT NOT NULL,
    created_us INTEGER NOT NULL,
    PRIMARY KEY (origin, revision)
) WITHOUT ROWID;

CREATE TABLE packages (
    id INTEGER PRIMARY KEY AUTOINCREMENT,
    ident TEXT NOT NULL,
    target TEXT NOT NULL,
    origin TEXT NOT NULL REFERENCES origins,
    name TEXT NOT NULL,
    version TEXT NOT NULL,
    release TEXT NOT NULL,
    sort_key BLOB NOT NULL,
    owner_id INTEGER NOT NULL REFERENCES accounts,
    visibility TEXT NOT NULL,
    checksum TEXT NOT NULL,
    size INTEGER NOT NULL,
    key_name TEXT NOT NULL,
    package_type TEXT NOT NULL,
    is_a_service INTEGER NOT NULL,
    deps TEXT NOT NULL,
    tdeps TEXT NOT NULL,
    build_deps TEXT NOT NULL,
    build_tdeps TEXT NOT NULL,
    exposes TEXT NOT NULL,
    created_us INTEGER NOT NULL,
    updated_us INTEGER NOT NULL,
    manifest TEXT NOT NULL,
    config TEXT NOT NULL,
    UNIQUE (ident, target)
);
CREATE INDEX packages_newest ON packages (origin, name, target, sort_key);
CREATE INDEX packages_checksum ON packages (checksum);

CREATE TABLE words (
    word TEXT NOT NULL,
    origin TEXT NOT NULL,
    name TEXT NOT NULL,
    PRIMARY KEY (word, origin, name)
) WITHOUT ROWID;

CREATE TABLE channels (
    id INTEGER PRIMARY KEY AUTOINCREMENT,
    origin TEXT NOT NULL REFERENCES origins,
    name TEXT NOT NULL,
    owner_id INTEGER NOT NULL REFERENCES accounts,
    created_us INTEGER NOT NULL,
    updated_us INTEGER NOT NULL,
    UNIQUE (origin, name)
);

CREATE TABLE channel_packages (
    channel_id INTEGER NOT NULL REFERENCES channels ON DELETE CASCADE,
    name TEXT NOT NULL,
    target TEXT NOT NULL,
    sort_key BLOB NOT NULL,
    package_id INTEGER NOT NULL REFERENCES packages,
    promoted_us INTEGER NOT NULL,
    PRIMARY KEY (channel_id, name, target, sort_key)
) WITHOUT ROWID;
CREATE INDEX channels_of_package ON channel_packages (package_id, channel_id);

CREATE TABLE audit (
    seq INTEGER PRIMARY KEY,
    at_us INTEGER NOT NULL,
    account TEXT NOT NULL,
    action TEXT NOT NULL,
    subject TEXT NOT NULL,
    detail TEXT NOT NULL,
    hash BLOB NOT NULL
);
CREATE TABLE audit_head (
    one INTEGER PRIMARY KEY CHECK (one = 1),
    seq INTEGER NOT NULL,
    hash BLOB NOT NULL
);
""")

# 20 December 2026. No package published before this time is in Stead's format.
STEAD_FORMAT_SINCE_US: Final = 1_797_724_800_000_000

# Files in Stead's package format. A release can have one file in Habitat's format and one in
# Stead's. Its row in `packages` describes the Habitat file. If the release has only a Stead file,
# both tables describe that file.
STEAD_FILES: Final = _add_type_checks("""
CREATE TABLE stead_files (
    package_id INTEGER PRIMARY KEY REFERENCES packages,
    checksum TEXT NOT NULL,
    size INTEGER NOT NULL,
    key_name TEXT NOT NULL
);
CREATE INDEX stead_files_checksum ON stead_files (checksum);
""")

# The visibility of each package's future releases. The two indexes speed up listings and the check
# for whether any package is private.
PACKAGE_SETTINGS: Final = _add_type_checks("""
CREATE TABLE package_settings (
    id INTEGER PRIMARY KEY AUTOINCREMENT,
    origin TEXT NOT NULL REFERENCES origins,
    name TEXT NOT NULL,
    visibility TEXT NOT NULL,
    owner_id INTEGER NOT NULL REFERENCES accounts,
    created_us INTEGER NOT NULL,
    updated_us INTEGER NOT NULL,
    UNIQUE (origin, name)
);
CREATE INDEX packages_in_order ON packages (origin, name, sort_key, ident);
CREATE INDEX packages_private ON packages (origin) WHERE visibility <> 'public';
INSERT INTO package_settings (origin, name, visibility, owner_id, created_us, updated_us)
SELECT origin, name, 'public', min(owner_id), min(created_us), min(created_us)
FROM packages GROUP BY origin, name;
""")

# Deleted releases, whose idents can be reused only by uploading the identical file. `collected`
# tracks the removal of their files (see lifecycle/collection.py). The index on the audit trail
# supports the event list.
DELETED_PACKAGES: Final = _add_type_checks("""
CREATE TABLE deleted_packages (
    ident TEXT NOT NULL,
    target TEXT NOT NULL,
    checksum TEXT NOT NULL,
    stead_checksum TEXT,
    deleted_us INTEGER NOT NULL,
    collected INTEGER NOT NULL,
    PRIMARY KEY (ident, target)
);
CREATE INDEX deleted_checksums ON deleted_packages (checksum);
CREATE INDEX deleted_stead_checksums ON deleted_packages (stead_checksum);
CREATE INDEX audit_actions ON audit (action, seq);
""")

# The secret keys, secrets and integrations of origins. The `sealed` columns hold encrypted values.
# The secrets are encrypted with the origin's keys, which are in turn encrypted with a key stored
# outside the catalog.
SEALED_KEYS: Final = _add_type_checks("""
CREATE TABLE sealed_keys (
    origin TEXT NOT NULL REFERENCES origins,
    kind TEXT NOT NULL,
    revision TEXT NOT NULL,
    public_key TEXT NOT NULL,
    sealed TEXT NOT NULL,
    created_us INTEGER NOT NULL,
    PRIMARY KEY (origin, kind, revision)
);
CREATE TABLE origin_secrets (
    id INTEGER PRIMARY KEY AUTOINCREMENT,
    origin TEXT NOT NULL REFERENCES origins,
    name TEXT NOT NULL,
    sealed TEXT NOT NULL,
    created_us INTEGER NOT NULL,
    UNIQUE (origin, name)
);
CREATE TABLE integrations (
    origin TEXT NOT NULL REFERENCES origins,
    kind TEXT NOT NULL,
    name TEXT NOT NULL,
    sealed TEXT NOT NULL,
    created_us INTEGER NOT NULL,
    PRIMARY KEY (origin, kind, name)
);
""")

# The history of additions to and removals from every channel except `unstable`. All changes of one
# transaction share a `number`, which is the audit sequence number of the first of them.
CHANNEL_CHANGES: Final = _add_type_checks("""
CREATE TABLE channel_changes (
    id INTEGER PRIMARY KEY AUTOINCREMENT,
    origin TEXT NOT NULL,
    channel TEXT NOT NULL,
    number INTEGER NOT NULL,
    at_us INTEGER NOT NULL,
    account TEXT NOT NULL,
    added INTEGER NOT NULL,
    ident TEXT NOT NULL,
    target TEXT NOT NULL
);
CREATE INDEX channel_changes_in_order ON channel_changes (origin, channel, number);
""")

# The requirements for promotion to a channel (a number of `approvals`, and passing tests if
# `tested` is set), and the approvals collected for releases that do not meet them yet.
CHANNEL_RULES: Final = _add_type_checks("""
CREATE TABLE channel_rules (
    origin TEXT NOT NULL,
    channel TEXT NOT NULL,
    approvals INTEGER NOT NULL,
    tested INTEGER NOT NULL,
    PRIMARY KEY (origin, channel)
);
CREATE TABLE channel_approvals (
    origin TEXT NOT NULL,
    channel TEXT NOT NULL,
    ident TEXT NOT NULL,
    target TEXT NOT NULL,
    account TEXT NOT NULL,
    at_us INTEGER NOT NULL,
    PRIMARY KEY (origin, channel, ident, target, account)
);
""")

# A notice on a full ident marks the release as yanked. A notice on `origin/name` marks the package
# as deprecated.
PACKAGE_NOTICES: Final = _add_type_checks("""
CREATE TABLE package_notices (
    ident TEXT PRIMARY KEY,
    reason TEXT NOT NULL,
    successor TEXT,
    account TEXT NOT NULL,
    created_us INTEGER NOT NULL
);
""")

# `owner_id` is the sender, and `role` is the role that the account receives when it accepts.
INVITATIONS: Final = _add_type_checks("""
CREATE TABLE invitations (
    id INTEGER PRIMARY KEY AUTOINCREMENT,
    origin TEXT NOT NULL REFERENCES origins,
    account_id INTEGER NOT NULL REFERENCES accounts,
    owner_id INTEGER NOT NULL REFERENCES accounts,
    role TEXT NOT NULL,
    ignored INTEGER NOT NULL,
    created_us INTEGER NOT NULL,
    updated_us INTEGER NOT NULL,
    UNIQUE (origin, account_id)
);
CREATE INDEX invitations_of_account ON invitations (account_id);
""")

# The newest signed state of each channel that has one (depot/channel_state.py).
CHANNEL_STATES: Final = _add_type_checks("""
CREATE TABLE channel_states (
    origin TEXT NOT NULL REFERENCES origins,
    channel TEXT NOT NULL,
    version INTEGER NOT NULL,
    body TEXT NOT NULL,
    PRIMARY KEY (origin, channel)
);
""")

# The keys revoked by the signed states, extracted for use in package queries. A row with an empty
# key name records which version of the state was indexed.
REVOKED_KEYS: Final = _add_type_checks("""
CREATE TABLE revoked_keys (
    origin TEXT NOT NULL REFERENCES origins ON DELETE CASCADE,
    key_name TEXT NOT NULL,
    channel TEXT NOT NULL,
    version INTEGER NOT NULL,
    PRIMARY KEY (origin, key_name, channel)
);
""")

PROFILES: Final = _add_type_checks("""
CREATE TABLE profiles (
    account_id INTEGER PRIMARY KEY REFERENCES accounts,
    email TEXT NOT NULL,
    updated_us INTEGER NOT NULL
);
""")

PASSWORDS: Final = _add_type_checks("""
CREATE TABLE passwords (
    account_id INTEGER PRIMARY KEY REFERENCES accounts,
    hash TEXT NOT NULL,
    changed_us INTEGER NOT NULL
);
CREATE TABLE login_codes (
    code TEXT PRIMARY KEY,
    digest BLOB NOT NULL,
    address TEXT NOT NULL,
    expires_us INTEGER NOT NULL,
    account_id INTEGER REFERENCES accounts
);
""")

# The mapping from OpenID Connect identities to accounts.
IDENTITIES: Final = _add_type_checks("""
CREATE TABLE identities (
    issuer TEXT NOT NULL,
    subject TEXT NOT NULL,
    account_id INTEGER NOT NULL REFERENCES accounts,
    PRIMARY KEY (issuer, subject)
);
""")

# OpenID Connect users whom the operator has linked to an account, by subject or email address, and
# who have not signed in yet.
PENDING_OPENID_LINKS: Final = _add_type_checks("""
CREATE TABLE expected_people (
    person TEXT PRIMARY KEY,
    account_id INTEGER NOT NULL REFERENCES accounts
);
""")

# The AWS roles whose hosts may obtain tokens for an account, and the tokens issued to them.
ROLE_RULES: Final = _add_type_checks("""
CREATE TABLE role_rules (
    id INTEGER PRIMARY KEY AUTOINCREMENT,
    principal TEXT NOT NULL,
    account_id INTEGER NOT NULL REFERENCES accounts,
    regions TEXT NOT NULL,
    address TEXT NOT NULL,
    created_us INTEGER NOT NULL,
    UNIQUE (principal, address)
);
CREATE TABLE role_tokens (
    public_id TEXT PRIMARY KEY,
    rule_id INTEGER NOT NULL,
    host TEXT NOT NULL,
    expires_us INTEGER NOT NULL
);
CREATE INDEX role_tokens_of_host ON role_tokens (rule_id, host);
CREATE INDEX role_tokens_expired ON role_tokens (expires_us);
""")

# Running releases as reported by supervisors. `hosts` is JSON that records when each host started
# running the release. `member` is the supervisor that reported for its ring.
RUNNING_RELEASES: Final = _add_type_checks("""
CREATE TABLE running_releases (
    account_id INTEGER NOT NULL REFERENCES accounts,
    member TEXT NOT NULL,
    ident TEXT NOT NULL,
    origin TEXT NOT NULL,
    ring TEXT NOT NULL,
    hosts TEXT NOT NULL,
    reported_us INTEGER NOT NULL,
    PRIMARY KEY (account_id, member, ident)
);
CREATE INDEX running_releases_of_origin ON running_releases (origin, ident);
""")

# The last known services of each host. `services` maps the groups of one origin to their releases.
REPORTED_HOSTS: Final = _add_type_checks("""
CREATE TABLE reported_hosts (
    account_id INTEGER NOT NULL REFERENCES accounts,
    member TEXT NOT NULL,
    origin TEXT NOT NULL,
    ring TEXT NOT NULL,
    name TEXT NOT NULL,
    services TEXT NOT NULL,
    is_reachable INTEGER NOT NULL,
    was_complete INTEGER NOT NULL,
    reported_us INTEGER NOT NULL,
    PRIMARY KEY (account_id, origin, member)
);
""")

# Disabled accounts cannot sign in or use their roles. Their memberships are kept so that they can
# be enabled again.
DISABLED_ACCOUNTS: Final = _add_type_checks("""
CREATE TABLE disabled_accounts (
    account_id INTEGER PRIMARY KEY REFERENCES accounts,
    disabled_us INTEGER NOT NULL
);
""")

# `group_roles` holds the roles that origins grant to OpenID Connect groups. `group_members` holds
# the accounts that were in those groups at their last sign-in. `group_exceptions` holds the
# accounts that were removed from an origin and must not regain access through a group.
GROUP_ROLES: Final = _add_type_checks("""
CREATE TABLE group_roles (
    origin TEXT NOT NULL REFERENCES origins ON DELETE CASCADE,
    name TEXT NOT NULL,
    role TEXT NOT NULL,
    created_us INTEGER NOT NULL,
    PRIMARY KEY (origin, name)
);
CREATE TABLE group_members (
    account_id INTEGER NOT NULL REFERENCES accounts,
    origin TEXT NOT NULL REFERENCES origins ON DELETE CASCADE,
    name TEXT NOT NULL,
    PRIMARY KEY (account_id, origin, name)
);
CREATE TABLE group_exceptions (
    origin TEXT NOT NULL REFERENCES origins ON DELETE CASCADE,
    account_id INTEGER NOT NULL REFERENCES accounts,
    PRIMARY KEY (origin, account_id)
);
""")

# Schema additions made by later Stead releases, keyed by the first table that each creates. The
# previous release ignores a new table but must still be able to delete an origin, so new references
# to `origins` must use ON DELETE CASCADE.
ADDED_TABLES: Final = {
    "stead_files": STEAD_FILES,
    "package_settings": PACKAGE_SETTINGS,
    "deleted_packages": DELETED_PACKAGES,
    "sealed_keys": SEALED_KEYS,
    "channel_changes": CHANNEL_CHANGES,
    "channel_rules": CHANNEL_RULES,
    "package_notices": PACKAGE_NOTICES,
    "invitations": INVITATIONS,
    "channel_states": CHANNEL_STATES,
    "profiles": PROFILES,
    "passwords": PASSWORDS,
    "identities": IDENTITIES,
    "role_rules": ROLE_RULES,
    "running_releases": RUNNING_RELEASES,
    "disabled_accounts": DISABLED_ACCOUNTS,
    "revoked_keys": REVOKED_KEYS,
    "group_roles": GROUP_ROLES,
    "expected_people": PENDING_OPENID_LINKS,
    "reported_hosts": REPORTED_HOSTS,
}

# Tables whose rows are deleted along with an origin, channel or release, so that a new one with the
# same name inherits nothing. A table comes before the tables that it references.
ORIGIN_TABLES: Final = (
    # Channels.
    "channel_rules",
    "channel_approvals",
    "channel_changes",
    "channel_states",
    "revoked_keys",
    "channels",
    # Membership.
    "group_members",
    "group_exceptions",
    "group_roles",
    "invitations",
    "members",
    # Keys and secrets.
    "keys",
    "sealed_keys",
    "origin_secrets",
    "integrations",
    # Packages.
    "package_settings",
    "reported_hosts",
    "running_releases",
    "words",
)
# The channel's history is kept, so that a recreated channel can be reverted to it.
CHANNEL_TABLES: Final = ("channel_rules", "channel_approvals")
RELEASE_TABLES: Final = ("channel_approvals",)

# Subqueries that serve as views.

# Every role that an account holds, either directly or through the group named in `team`. If an
# account has several roles in an origin, the highest one applies.
ROLES_SUBQUERY: Final = """
(
    SELECT origin, account_id, role, '' AS team FROM members
    UNION ALL SELECT g.origin, g.account_id, r.role, g.name AS team
    FROM group_members g JOIN group_roles r ON r.origin = g.origin AND r.name = g.name
    WHERE NOT EXISTS (
        SELECT 1 FROM group_exceptions x WHERE x.origin = g.origin AND x.account_id = g.account_id
    )
)
"""


def build_active_members_query(minimum_role: Role) -> str:
    """Build a subquery for the enabled members of each origin with at least this role."""
    roles = ", ".join(repr(str(role)) for role in Role if role.is_at_least(minimum_role))
    enabled = "m.account_id NOT IN (SELECT account_id FROM disabled_accounts)"
    # Only constants are interpolated.
    return (
        f"(SELECT DISTINCT m.origin, m.account_id FROM {ROLES_SUBQUERY} m "  # noqa: S608
        f"WHERE m.role IN ({roles}) AND {enabled})"
    )


def _build_inviter_condition(role: Role) -> str:
    """Build the condition that invitation `i` offers this role and its sender may grant it."""
    sender = "s.origin = i.origin AND s.account_id = i.owner_id"
    # Only constants are interpolated.
    return (
        f"(i.role = '{role}' AND EXISTS (SELECT 1 FROM "  # noqa: S608
        f"{build_active_members_query(get_inviter_role(role))} s WHERE {sender}))"
    )


# An invitation is valid only while its sender is allowed to grant the offered role.
# Only constants are interpolated.
VALID_INVITATIONS_SUBQUERY: Final = (
    f"(SELECT i.* FROM invitations i WHERE {' OR '.join(map(_build_inviter_condition, Role))})"  # noqa: S608
)
