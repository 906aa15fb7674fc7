import pytest

from stead.agent.database_servers import find_bound_password
from stead.hosts.database.operations import BoundDatabase
from steadlib.errors import NotFoundError
from supervisor.backups.backup_manifest import GroupSettings

STORED = {"password": {"secret": "ring:db.default/key"}}


def find(kind, user, config):
    group = GroupSettings(config=config, secrets={"key": "stored"}, files={})
    bound = BoundDatabase(group="db.default", user=user, database=user)
    return find_bound_password(kind, bound, group)


@pytest.mark.parametrize(
    ("kind", "user", "config", "expected"),
    [
        ("postgresql", "a.b", {"accounts": {"a.b": STORED}}, "stored"),
        ("mariadb", "shop", {"accounts": {"shop": {"password": "plain"}}}, "plain"),
        (
            "mariadb",
            "shop",
            {"accounts": {"app": STORED}, "application": {"user": "shop"}},
            "stored",
        ),
        ("redis", "", STORED, "stored"),
        ("redis", "", {}, ""),
    ],
)
def test_the_password_comes_from_the_servers_own_key(kind, user, config, expected):
    assert find(kind, user, config) == expected


@pytest.mark.parametrize("accounts", [{"app": STORED}, {"shop": {"password": {"secret": "env:A"}}}])
def test_a_missing_or_outside_password_is_reported(accounts):
    with pytest.raises(NotFoundError):
        find("postgresql", "shop", {"accounts": accounts})
