import pytest

from stead.targets.ssh.databases import choose_bind
from steadlib.errors import NotFoundError, UsageError
from supervisor.fleet.core.declaration import Declaration, DeclaredService


def declare(**binds):
    specs = {name: f'ident = "t/{name}"\nbinds = {items!r}\n' for name, items in binds.items()}
    return Declaration(services={name: DeclaredService(spec, ()) for name, spec in specs.items()})


ONE_CLIENT = declare(api=["redis:cache.default", "postgresql:pg.a"], proxy=["backend:api.default"])
TWO_CLIENTS = declare(api=["postgresql:pg.a"], blog=["mariadb:sql.default"])


@pytest.mark.parametrize(
    ("declaration", "service", "kind", "expected"),
    [
        (ONE_CLIENT, None, None, ("api", "postgresql", "pg.a")),
        (ONE_CLIENT, None, "redis", ("api", "redis", "cache.default")),
        (TWO_CLIENTS, "blog", None, ("blog", "mariadb", "sql.default")),
        (TWO_CLIENTS, None, "mariadb", ("blog", "mariadb", "sql.default")),
    ],
)
def test_the_bind_names_the_server(declaration, service, kind, expected):
    assert choose_bind(declaration, service, kind) == expected


def test_one_of_several_clients_must_be_named():
    with pytest.raises(UsageError):
        choose_bind(TWO_CLIENTS, None, None)


@pytest.mark.parametrize(("service", "kind"), [("proxy", None), ("ap", None), (None, "mariadb")])
def test_a_service_without_such_a_bind_has_no_database(service, kind):
    with pytest.raises(NotFoundError):
        choose_bind(ONE_CLIENT, service, kind)
