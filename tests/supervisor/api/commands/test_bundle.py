"""Tests of bundles: packages that list several services, which are managed together."""

from __future__ import annotations

from pathlib import Path

import pytest

from hart.root import Root
from steadlib.errors import ConflictError, FormatError, NotFoundError, ServiceError
from tests.support.errors import raises_error
from tests.support.supervisor.real_supervisor import install_package
from tests.support.supervisor.simulated_supervisor import SimulatedSupervisor, simulated

NO_SERVICE_FILES = {
    "service.py": "",
    "hooks/run": "",
    "config/service.json": "",
    "service.toml": "",
    "default.toml": "",
}
SHOP_BUNDLE = """
[service.shop-db]
ident = "t/db"
[service.shop-web]
ident = "t/web"
requires_ready = ["shop-db"]
[service.shop-sweep]
ident = "t/web"
every = "1h"
"""


@pytest.fixture
def root(tmp_path: Path) -> Root:
    return Root(tmp_path / "root")


def install_bundle(root: Root, release: int, text: str) -> None:
    install_package(
        root,
        f"t/shop/1.0/2026010{release}000000",
        files=NO_SERVICE_FILES,
        metafiles={"bundle.toml": text},
    )


def get_states(host: SimulatedSupervisor) -> dict[str, str]:
    return {row["service"]: row["state"] for row in host.send_command("status")}


def test_a_bundle_is_loaded_stopped_started_and_unloaded_as_one(root: Root) -> None:
    for name in ("web", "db"):
        install_package(root, f"t/{name}/1.0/20260101000000")
    install_bundle(root, release=1, text=SHOP_BUNDLE)
    running_states = {"shop-db": "ready", "shop-sweep": "scheduled", "shop-web": "ready"}
    with simulated(root) as host:
        row = host.load("t/shop")
        assert (
            row["service"],
            {name: service["state"] for name, service in row["services"].items()},
        ) == ("shop", running_states)
        assert get_states(host) == running_states
        # A second load and per-service options are rejected.
        with raises_error("conflict", thing="bundle t/shop"):
            host.load("t/shop")
        with pytest.raises(ServiceError, match="is a bundle, not a service"):
            host.load("t/shop", name="other")
        with raises_error("usage", thing="bundle t/shop/1.0/20260101000000"):
            host.load("t/shop", force=True, binds=["a:b.c"])
        result = host.stead("svc", "status", "shop")
        assert result.returncode == 0
        assert all(name in result.stdout for name in running_states)
        assert host.send_command("stop", name="shop")["state"] == "down"
        assert set(get_states(host).values()) == {"down"}
        assert host.send_command("start", name="t/shop")["services"]["shop-web"]["state"] == "ready"
        # Release 2 replaces shop-sweep with extra.
        install_bundle(
            root,
            release=2,
            text=SHOP_BUNDLE.partition("[service.shop-sweep]")[0]
            + '[service.extra]\nident = "t/db"\n',
        )
        host.load("t/shop", force=True)
        host.until(
            "the dropped service is unloaded",
            lambda: get_states(host) == {"extra": "ready", "shop-db": "ready", "shop-web": "ready"},
        )
        # These events come from the first load and from the stop and start above.
        assert host.recorded_events("shop-web") == ["start first", "term", "start first"], (
            "an unchanged service must not restart"
        )
        assert host.send_command("unload", name="shop")["state"] == "down"
        host.until("all services are unloaded", lambda: get_states(host) == {})
        with pytest.raises(NotFoundError):
            host.send_command("unload", name="shop")


@pytest.mark.parametrize(
    ("invalid_entry", "error", "message"),
    [
        ('[service.bad]\nident = "t/db"\nbinds = ["x:web.default"]\n', Exception, "has no bind x"),
        ('[service.bad]\nident = "t/db"\nevery = "often"\n', FormatError, "is not a duration"),
        (
            '[service.bad]\nident = "t/db"\nafter = ["bad"]\n',
            FormatError,
            "circular start dependency",
        ),
        (
            '[service.web]\nident = "t/db"\n',
            ConflictError,
            "service web is already loaded as a standalone service",
        ),
    ],
)
def test_bundle_with_one_invalid_service_loads_nothing(
    root: Root, invalid_entry: str, error: type[Exception], message: str
) -> None:
    for name in ("web", "db"):
        install_package(root, f"t/{name}/1.0/20260101000000")
    install_bundle(root, release=1, text=SHOP_BUNDLE + invalid_entry)
    with simulated(root) as host:
        host.load("t/web")
        with pytest.raises(error, match=message):
            host.load("t/shop")
        assert get_states(host) == {"web": "ready"}
