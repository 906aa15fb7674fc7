"""Tests of `stead svc load --with-needs`.

The option loads a dedicated instance of each backing service (here, Redis), generates its password
and binds the application to it.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from hart.ident import Ident
from hart.root import Root
from hart.runtime.backing_services import BACKING_SERVICES
from steadlib.errors import ConflictError
from supervisor.api.backing_services.unbound import describe_need, find_free_port
from supervisor.model.spec.spec import ServiceGroup
from supervisor.model.storage.spec_store import SpecDir
from tests.support.gateway.fake_host import fake_host
from tests.support.supervisor.backing_services import REDIS, REDIS_FILES, SHOP, SHOP_FILES
from tests.support.supervisor.real_supervisor import install_package
from tests.support.supervisor.simulated_depot import SimulatedDepot
from tests.support.supervisor.simulated_supervisor import SimulatedSupervisor, simulated

REQUIRED_ENV_SCHEMA = (
    '{"properties": {"env": {"required": ["JWT_SECRET", "SITE"], "additionalProperties": '
    'true}}, "additionalProperties": true}'
)


@pytest.fixture
def host(tmp_path: Path) -> Iterator[SimulatedSupervisor]:
    root = Root(tmp_path / "root")
    install_package(root, REDIS, files=REDIS_FILES)
    install_package(root, SHOP, files=SHOP_FILES)
    with simulated(root, in_ring=True) as supervisor:
        yield supervisor


def read_rendered_config(host: SimulatedSupervisor, name: str) -> dict[str, str]:
    config: dict[str, str] = json.loads((host.root.service(name) / "config/needs.json").read_text())
    return config


def test_each_application_gets_a_dedicated_redis_with_a_generated_password(
    host: SimulatedSupervisor,
) -> None:
    result = host.stead("svc", "load", "me/shop")
    assert (
        "shop can use Redis but has no bind configured; to load and bind a dedicated instance, "
        "run: stead svc load me/shop --with-needs" in result.stderr
    )
    result = host.stead("svc", "load", "me/shop", "--with-needs", "--wait", "60")
    assert result.returncode == 0, result.stderr
    password = read_rendered_config(host, "shop-redis")["password"]
    assert len(password) == 64
    port = read_rendered_config(host, "shop")["url"].removeprefix(f"{password}@")
    assert int(port) >= 6379  # The search for a free port starts at Redis's default.
    assert password not in result.stdout + result.stderr + host.log()
    assert (
        host.stead(
            "svc", "load", "me/shop", "--name", "other", "--with-needs", "--wait", "60"
        ).returncode
        == 0
    )
    assert read_rendered_config(host, "other-redis")["password"] != password
    assert not read_rendered_config(host, "other")["url"].endswith(f"@{port}")


def test_repeated_load_keeps_the_password_and_port(host: SimulatedSupervisor) -> None:
    assert host.stead("svc", "load", "me/shop", "--with-needs", "--wait", "60").returncode == 0
    before = read_rendered_config(host, "shop")
    result = host.stead("svc", "load", "me/shop", "--with-needs", "--wait", "60")
    assert result.returncode == 0, result.stderr
    assert read_rendered_config(host, "shop") == before


def test_missing_required_settings_are_reported_before_the_first_start(
    host: SimulatedSupervisor,
) -> None:
    """The error suggests a command that sets the value or generates the secret."""
    install_package(host.root, SHOP, files=SHOP_FILES | {"config.schema.json": REQUIRED_ENV_SCHEMA})
    result = host.stead("svc", "load", "me/shop")
    assert result.returncode == 3  # Invalid input.
    assert (
        "env.JWT_SECRET: is required but missing; env.SITE: is required but missing"
        in result.stderr
    )
    assert (
        "next: stead config apply --secret shop.default env.JWT_SECRET --generate" in result.stderr
    )
    assert (
        host.stead(
            "config", "apply", "--secret", "shop.default", "env.JWT_SECRET", "--generate"
        ).returncode
        == 0
    )
    result = host.stead("svc", "load", "me/shop")
    assert """next: echo 'env.SITE = "VALUE"' | stead config apply shop.default""" in result.stderr
    assert (
        host.stead("config", "apply", "shop.default", stdin='env.SITE = "example.org"').returncode
        == 0
    )
    assert host.stead("svc", "load", "me/shop", "--wait", "60").returncode == 0
    assert "example.org" in str(read_rendered_config(host, "shop")["env"])


def test_publicly_known_default_secret_is_replaced_by_a_generated_one(
    host: SimulatedSupervisor,
) -> None:
    """This only happens at the first start, because the secret may later have encrypted data.

    A value that an operator has set is kept.
    """
    names = {
        name: {"type": "string", "secret": True}
        for name in ("SECRET_KEY", "JWT_SECRET", "API_TOKEN")
    }
    schema = {"properties": {"env": {"properties": names}}, "additionalProperties": True}
    install_package(host.root, SHOP, files=SHOP_FILES | {"config.schema.json": json.dumps(schema)})
    assert (
        host.stead("config", "apply", "shop.default", stdin='env.JWT_SECRET = "own"').returncode
        == 0
    )
    for _ in range(2):
        assert host.stead("svc", "load", "me/shop", "--with-needs", "--wait", "60").returncode == 0
        values = dict(read_rendered_config(host, "shop")["env"])
        # Only SECRET_KEY is generated (64 characters). API_TOKEN stays unset.
        assert (values.keys(), values["JWT_SECRET"], len(values["SECRET_KEY"])) == (
            {"JWT_SECRET", "SECRET_KEY"},
            "own",
            64,
        )


def test_explicit_bind_replaces_the_automatic_one(host: SimulatedSupervisor) -> None:
    assert host.stead("svc", "load", "me/shop", "--with-needs", "--wait", "60").returncode == 0
    assert host.stead("svc", "load", "me/redis", "--name", "shared", "--wait", "60").returncode == 0
    result = host.stead(
        "svc", "load", "me/shop", "--with-needs", "--bind", "redis:shared.default", "--wait", "60"
    )
    assert result.returncode == 0, result.stderr
    assert host.service_status("shop")["binds"] == ["redis:shared.default"]


def test_needed_services_come_from_the_depot_and_channel_of_the_application(tmp_path: Path) -> None:
    depot = SimulatedDepot()
    depot.publish(SHOP, "beta", files=SHOP_FILES)
    depot.publish(REDIS, "beta", files=REDIS_FILES)
    with simulated(Root(tmp_path), in_ring=True, depot=depot) as host:
        options = (
            "--with-needs",
            "--channel",
            "beta",
            "--url",
            "https://depot.example",
            "--wait",
            "60",
        )
        result = host.stead("svc", "load", "me/shop", *options)
        assert result.returncode == 0, result.stderr
        specs = [SpecDir(host.settings.specs_dir).require(name) for name in ("shop", "shop-redis")]
        assert [(spec.channel, spec.url) for spec in specs] == [
            ("beta", "https://depot.example")
        ] * 2


@pytest.mark.asyncio
async def test_private_backing_service_of_another_host_is_not_reused(tmp_path: Path) -> None:
    """The service only listens on that host, and only that host can read its password."""
    async with fake_host(tmp_path) as local_host:
        local_host.load(SHOP)
        local_host.add_remote_member("shop-redis.default", "ab" * 16)
        with pytest.raises(ConflictError, match="runs on other"):
            describe_need(
                local_host.host,
                ServiceGroup.parse("shop.default"),
                Ident.parse("me/shop"),
                BACKING_SERVICES["redis"],
                uses_password=True,
            )


def test_find_free_port_skips_reserved_and_busy_ports() -> None:
    assert find_free_port(6379, taken={6380}, is_free=lambda port: port != 6379) == 6381
