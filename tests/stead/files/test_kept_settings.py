"""A converted project keeps what an operator has given its services by hand."""

from msgspec.structs import replace

from stead.cli.project.connecting import translate_for_ring
from stead.files.project_directory import find_project
from stead.plan.ring_state import RingState
from supervisor.fleet.core.declaration import Declaration, DeclaredService

SPEC = """
ident = "shop/shop"
binds = ["postgresql:shared.default", "redis:shop-redis.default"]
drain = 45
limits = { memory = "1GiB" }
update_strategy = "rolling"
update = { canary = 1 }
"""
SERVER_SPEC = """
ident = "shop/redis"
name = "shop-redis"
isolate = true
publish = ["shop.default", "10.0.0.0/16"]
limits = { memory = "2GiB" }
"""


def test_other_settings_and_a_bind_to_another_server_stay(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "stead.toml").write_text('name = "shop"\nhosts = ["root@web1"]\nisolate = true\n')
    services = {
        "shop": DeclaredService(SPEC, ("web",)),
        "shop-redis": DeclaredService(SERVER_SPEC, ("redis",)),
    }
    declaration = Declaration(owner="shop", services=services)
    empty = RingState.build_empty("stead", "shop")
    state = replace(empty, fleet=replace(empty.fleet, declaration=declaration))

    fleet = translate_for_ring(find_project("production"), state, ("postgresql", "redis"))

    spec = fleet.services["shop"].spec
    assert (spec.drain_s, spec.policy.canary) == (45, 1)
    assert not spec.limits  # stead.toml has a key for them.
    assert set(map(str, spec.binds)) == {"postgresql:shared.default", "redis:shop-redis.default"}
    assert set(fleet.services) == {"shop", "shop-redis"}
    server = fleet.services["shop-redis"].spec
    assert server.limits == services["shop-redis"].parse().limits
    assert [item.source for item in server.publish] == ["10.0.0.0/16"]
