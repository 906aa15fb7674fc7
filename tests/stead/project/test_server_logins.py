"""Passwords that an application declares or imports are protected."""

from contextlib import nullcontext
from types import SimpleNamespace

import pytest
from msgspec.structs import astuple

from stead.files.variables import list_sensitive_values
from stead.hosts.protocol import ABILITIES
from stead.hosts.replies import PackageUpdate
from stead.project.agent_protocol.replies import Package
from stead.project.protection import UnenforceableError
from stead.project.steps import refresh, server_logins, settings
from stead.project.steps.build import preview_package
from steadlib.errors import ConfigError, ConflictError
from tests.support.projects.fake_agent import FakeAgent
from tests.support.projects.fake_deployments import FIRST, SECOND, deploy, ring

__all__ = ["ring"]  # Fixtures.


@pytest.mark.parametrize("line", ['URL = "{redis.url}/0"', '[image.hosts]\ncache = "redis:6380"'])
def test_literal_password_is_refused_before_the_build_without_isolation(tmp_path, line) -> None:
    (tmp_path / "habitat").mkdir()
    (tmp_path / "habitat/plan.toml").write_text(f"[connections]\n{line}\n")
    (tmp_path / "habitat/default.toml").write_text('redis.literal_password = ""\n')
    server_logins.require_isolation(SimpleNamespace(is_isolated=True), preview_package(tmp_path))
    with pytest.raises(UnenforceableError):
        server_logins.require_isolation(
            SimpleNamespace(is_isolated=False), preview_package(tmp_path)
        )


def test_trivial_value_is_masked_only_under_the_name_of_a_secret() -> None:
    stored = {"env.DB_PORT.v1": "5432", "env.DB_PASS.v1": "postgres", "env.PIN.v1": "4711"}
    assert list_sensitive_values(stored) == ["postgres", "4711"]


SERVER = "shop-postgresql"


def declare(connections=(), **login):
    return Package(binds=["postgresql"], connections=connections, defaults={"postgresql": login})


@pytest.fixture
def hosts(monkeypatch):
    """Return a project's hosts, with their `packages`, their `configs` and the logins `applied`."""
    packages = {"shop": declare(None), SERVER: Package(defaults={"application": {}})}
    host = SimpleNamespace(
        services={name: SimpleNamespace(release=name) for name in packages},
        call=lambda request: packages[astuple(request)[0]],
    )
    project = SimpleNamespace(service="shop", group="shop.default", format_command=str)
    configs, applied = {}, []

    def apply_config(_hosts, _host, group, table, **_):
        configs[group] = table
        applied.append((table["application"]["user"], table["application"]["login"]))

    monkeypatch.setattr(settings, "read_applied_config", lambda _, group: configs.get(group, {}))
    monkeypatch.setattr(settings, "apply_config", apply_config)
    state = {"packages": packages, "configs": configs, "applied": applied}
    return SimpleNamespace(data_host=host, running=[host], project=project, **state)


def test_a_former_user_loses_its_literal_password(hosts):
    server_logins.apply(hosts, declare(account="old", literal_password=""))
    server_logins.apply(hosts, declare(account="new"))
    assert hosts.applied == [("old", "open"), ("old", "generated"), ("new", "generated")]


def test_a_failed_rollout_restores_the_login(hosts):
    server_logins.apply(hosts, declare(literal_password="word"))
    server_logins.revert(hosts)
    assert hosts.applied == [("app", "literal"), ("app", "generated")]


def test_an_older_server_gets_no_login_that_it_would_ignore(hosts):
    hosts.packages[SERVER] = Package()
    server_logins.apply(hosts, declare())
    with pytest.raises(ConflictError):
        server_logins.apply(hosts, declare(literal_password=""))
    assert not hosts.applied


def test_a_value_in_use_is_overridden_only_by_force(hosts):
    hosts.configs["shop.default"] = {"env": {"DATABASE_URL": "external"}}
    package = declare(["DATABASE_URL"])
    with pytest.raises(ConflictError):
        server_logins.check_overridden_variables(hosts, package, force=False)
    server_logins.check_overridden_variables(hosts, package, force=True)
    hosts.packages["shop"] = package
    server_logins.check_overridden_variables(hosts, package, force=False)


def test_a_backup_of_another_database_is_refused():
    backup = SimpleNamespace(
        kinds=["postgresql"], groups={"postgresql": SimpleNamespace(config={})}
    )
    server_logins.check_backup(declare(), backup)
    with pytest.raises(ConflictError):
        server_logins.check_backup(declare(database="shop"), backup)


def test_a_redis_that_loses_writes_needs_a_refresh_or_consent(hosts) -> None:
    hosts.data_host.label = "web1"
    hosts.data_host.services["shop-redis"] = SimpleNamespace(release="old")
    hosts.packages |= {"old": Package(defaults={}), "new": Package(defaults={"durable": True})}
    assert list(refresh.find_durability_lines(hosts, []))
    update = PackageUpdate(ident="old", replacement="new")
    assert not list(refresh.find_durability_lines(hosts, [update]))
    hosts.configs["shop-redis.default"] = {"durable": False}
    assert not list(refresh.find_durability_lines(hosts, []))
    hosts.configs.clear()
    hosts.data_host.services["shop-redis"].release = "new"
    assert not list(refresh.find_durability_lines(hosts, []))


@pytest.mark.parametrize(
    ("line", "default", "is_refused"),
    [
        ("", "", True),
        ('PASSWORD = "postgresql.password"', "", False),
        ('URL = "{postgresql.url}?sslmode=disable"', "", False),
        ("", 'postgresql.literal_password = ""', False),
    ],
)
def test_a_plan_that_does_not_pass_its_password_on_is_refused(ring, line, default, is_refused):
    (ring.directory / "habitat").mkdir()
    plan = f'[connections]\nHOST = "postgresql.host"\n{line}\n'
    (ring.directory / "habitat/plan.toml").write_text(plan)
    (ring.directory / "habitat/default.toml").write_text(default)
    agents = [FakeAgent(host, ABILITIES) for host in ring.hosts]
    with pytest.raises(ConfigError) if is_refused else nullcontext():
        deploy(agents, FIRST)
    assert bool(agents[0].record) != is_refused


def test_a_plan_that_serves_without_the_password_is_deployed_again(ring):
    agents = [FakeAgent(host, ABILITIES) for host in ring.hosts]
    deploy(agents, FIRST)
    (ring.directory / "habitat").mkdir()
    (ring.directory / "habitat/plan.toml").write_text('[connections]\nHOST = "postgresql.host"\n')
    deploy(agents, SECOND)
