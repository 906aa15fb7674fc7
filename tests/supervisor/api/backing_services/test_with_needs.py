"""`stead svc load --with-needs`: an application gets services of its own, with passwords that
nobody has to type.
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
from tests.support.supervisor.real_supervisor import lay_package
from tests.support.supervisor.simulated_depot import SimulatedDepot
from tests.support.supervisor.simulated_supervisor import Simulated, simulated

NEEDED = (
    '{"properties": {"env": {"required": ["JWT_SECRET", "SITE"], "additionalProperties": '
    'true}}, "additionalProperties": true}'
)


@pytest.fixture
def host(tmp_path: Path) -> Iterator[Simulated]:
    root = Root(tmp_path / "root")
    lay_package(root, REDIS, files=REDIS_FILES)
    lay_package(root, SHOP, files=SHOP_FILES)
    with simulated(root, in_ring=True) as found:
        yield found


def rendered(host: Simulated, name: str) -> dict[str, str]:
    found: dict[str, str] = json.loads((host.root.service(name) / "config/needs.json").read_text())
    return found


def test_one_command_loads_and_binds_what_a_service_needs(host: Simulated) -> None:
    """A second application gets its own one."""
    done = host.stead("svc", "load", "me/shop")
    assert (
        "shop can use Redis but has no bind configured; to load and bind a dedicated instance, "
        "run: stead svc load me/shop --with-needs" in done.stderr
    )
    done = host.stead("svc", "load", "me/shop", "--with-needs", "--wait", "60")
    assert done.returncode == 0, done.stderr
    password = rendered(host, "shop-redis")["password"]
    assert len(password) == 64
    port = rendered(host, "shop")["url"].removeprefix(f"{password}@")
    assert int(port) >= 6379
    assert password not in done.stdout + done.stderr + host.log()
    assert (
        host.stead(
            "svc", "load", "me/shop", "--name", "other", "--with-needs", "--wait", "60"
        ).returncode
        == 0
    )
    assert rendered(host, "other-redis")["password"] != password
    assert not rendered(host, "other")["url"].endswith(f"@{port}")


def test_it_can_be_repeated(host: Simulated) -> None:
    """The service keeps its data and password."""
    assert host.stead("svc", "load", "me/shop", "--with-needs", "--wait", "60").returncode == 0
    before = rendered(host, "shop")
    done = host.stead("svc", "load", "me/shop", "--with-needs", "--wait", "60")
    assert done.returncode == 0, done.stderr
    assert rendered(host, "shop") == before


def test_values_without_which_a_program_ends_are_named_before_its_first_start(
    host: Simulated,
) -> None:
    """With the command that sets them; secrets of the application itself can be generated."""
    lay_package(host.root, SHOP, files=SHOP_FILES | {"config.schema.json": NEEDED})
    done = host.stead("svc", "load", "me/shop")
    assert done.returncode == 3
    assert (
        "env.JWT_SECRET: is required but missing; env.SITE: is required but missing" in done.stderr
    )
    assert "next: stead config apply --secret shop.default env.JWT_SECRET --generate" in done.stderr
    assert (
        host.stead(
            "config", "apply", "--secret", "shop.default", "env.JWT_SECRET", "--generate"
        ).returncode
        == 0
    )
    done = host.stead("svc", "load", "me/shop")
    assert """next: echo 'env.SITE = "VALUE"' | stead config apply shop.default""" in done.stderr
    assert (
        host.stead("config", "apply", "shop.default", stdin='env.SITE = "example.org"').returncode
        == 0
    )
    assert host.stead("svc", "load", "me/shop", "--wait", "60").returncode == 0
    assert "example.org" in str(rendered(host, "shop")["env"])


def test_a_secret_that_everybody_can_read_in_the_code_is_replaced(host: Simulated) -> None:
    """At the first start only: later it may have encrypted data. One that an operator has set
    stays.
    """
    names = {
        name: {"type": "string", "secret": True}
        for name in ("SECRET_KEY", "JWT_SECRET", "API_TOKEN")
    }
    schema = {"properties": {"env": {"properties": names}}, "additionalProperties": True}
    lay_package(host.root, SHOP, files=SHOP_FILES | {"config.schema.json": json.dumps(schema)})
    assert (
        host.stead("config", "apply", "shop.default", stdin='env.JWT_SECRET = "own"').returncode
        == 0
    )
    for _ in range(2):
        assert host.stead("svc", "load", "me/shop", "--with-needs", "--wait", "60").returncode == 0
        values = dict(rendered(host, "shop")["env"])
        assert (values.keys(), values["JWT_SECRET"], len(values["SECRET_KEY"])) == (
            {"JWT_SECRET", "SECRET_KEY"},
            "own",
            64,
        )


def test_a_bind_that_is_given_replaces_the_one_before(host: Simulated) -> None:
    assert host.stead("svc", "load", "me/shop", "--with-needs", "--wait", "60").returncode == 0
    assert host.stead("svc", "load", "me/redis", "--name", "shared", "--wait", "60").returncode == 0
    done = host.stead(
        "svc", "load", "me/shop", "--with-needs", "--bind", "redis:shared.default", "--wait", "60"
    )
    assert done.returncode == 0, done.stderr
    assert host.row("shop")["binds"] == ["redis:shared.default"]


def test_needed_services_come_from_the_depot_and_channel_of_the_application(tmp_path: Path) -> None:
    depot = SimulatedDepot()
    depot.publish(SHOP, "beta", files=SHOP_FILES)
    depot.publish(REDIS, "beta", files=REDIS_FILES)
    with simulated(Root(tmp_path), in_ring=True, depot=depot) as host:
        words = (
            "--with-needs",
            "--channel",
            "beta",
            "--url",
            "https://depot.example",
            "--wait",
            "60",
        )
        done = host.stead("svc", "load", "me/shop", *words)
        assert done.returncode == 0, done.stderr
        specs = [SpecDir(host.settings.specs_dir).require(name) for name in ("shop", "shop-redis")]
        assert [(spec.channel, spec.url) for spec in specs] == [
            ("beta", "https://depot.example")
        ] * 2


@pytest.mark.asyncio
async def test_the_service_of_another_host_is_not_taken(tmp_path: Path) -> None:
    """It listens there only, and its password can be read there only."""
    async with fake_host(tmp_path) as found:
        found.load(SHOP)
        found.other("shop-redis.default", "ab" * 16)
        with pytest.raises(ConflictError, match="runs on other"):
            describe_need(
                found.host,
                ServiceGroup.parse("shop.default"),
                Ident.parse("me/shop"),
                BACKING_SERVICES["redis"],
                uses_password=True,
            )


def test_a_port_that_nothing_has() -> None:
    assert find_free_port(6379, {6380}, lambda port: port != 6379) == 6381
