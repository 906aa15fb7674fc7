"""Test each step of the demo, which builds, publishes and runs Redis and a guestbook app.

The attributes of the `demo` fixture are cached stages. Reading one runs that stage and all earlier
ones, so the tests work in any order.
"""

import os
import socket
import stat
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.fleet.demo_stages import DemoScenario, find_processes_in, stead
from tests.support.paths import PROJECT

pytestmark = [pytest.mark.network, pytest.mark.slow, pytest.mark.timeout(600)]


@pytest.fixture(scope="module")
def demo(tmp_path_factory: pytest.TempPathFactory) -> Iterator[DemoScenario]:
    scenario = DemoScenario(tmp_path_factory.mktemp("story"))
    yield scenario
    scenario.close()
    assert not find_processes_in(scenario.home), "something is left running"


def test_secret_origin_key_is_readable_only_by_its_owner(demo: DemoScenario) -> None:
    assert demo.key
    (secret,) = (demo.home / "build/cache/keys").glob("tale-*.sig.key")
    assert stat.S_IMODE(secret.stat().st_mode) == 0o400


def test_redis_package_verifies_and_depends_on_the_locked_version(demo: DemoScenario) -> None:
    result = demo.ok("pkg", "verify", demo.redis["artifact"], env=demo.build_env)
    assert "tale/redis/7.2.11" in result.out + result.err
    info = demo.ok("pkg", "info", demo.redis["artifact"], "--json", env=demo.build_env).data
    assert info["is_a_service"] is True
    assert "tale/conda-redis-server/7.2.11-" in str(info)


def test_web_application_package_is_relocatable(demo: DemoScenario) -> None:
    """The package bundles its PyPI dependencies, and none of them refers to the build directory."""
    info = demo.ok("pkg", "info", demo.guestbook["artifact"], "--json", env=demo.build_env).data
    assert info["relocatable"] is True


def test_the_checks_of_both_plans_pass(demo: DemoScenario) -> None:
    """`stead plan test` reuses the built packages, and starts Redis for the guestbook."""
    for plan, built in (("redis", demo.redis), ("guestbook", demo.guestbook)):
        assert built
        result = demo.ok(
            "plan", "test", str(PROJECT / "plans" / plan), "--json", env=demo.build_env
        )
        assert "building" not in result.err
        assert result.data["passed"], result.out


def test_upload_without_a_token_is_denied(demo: DemoScenario) -> None:
    anonymous = {name: value for name, value in demo.depot.items() if name != "STEAD_TOKEN"}
    result = stead("pkg", "upload", demo.redis["artifact"], env=anonymous)
    assert result.code == 8, result.err  # Access is denied.
    assert "token" in result.err


def test_promoted_packages_are_in_the_unstable_and_stable_channels(demo: DemoScenario) -> None:
    """Every upload lands in unstable; promotion adds stable."""
    assert demo.published_channels == {
        "redis": {"unstable", "stable"},
        "guestbook": {"unstable", "stable"},
    }


def test_a_host_without_the_key_refuses_to_install(demo: DemoScenario, tmp_path: Path) -> None:
    """Keys are pinned: the error names the command that fetches the key."""
    assert demo.published_channels
    env = {"STEAD_ROOT": str(tmp_path), "STEAD_DEPOT_URL": demo.depot["STEAD_DEPOT_URL"]}
    result = stead("pkg", "install", "tale/redis", env=env)
    assert result.code == 4, result.err  # The signature cannot be verified.
    assert "stead origin key download tale" in result.err
    assert not list((tmp_path / "pkgs").glob("*/*/*/*"))


def test_service_waits_for_the_service_that_it_binds_to(demo: DemoScenario) -> None:
    """The guestbook is loaded before Redis, and its status reports what it is waiting for."""
    assert demo.loaded_services
    assert "redis" in demo.status_before_redis["because"], demo.status_before_redis


def test_both_services_get_ready_and_healthy(demo: DemoScenario) -> None:
    for row in demo.loaded_services.values():
        assert row["ready"] is True
        assert row["pid"] > 0


def test_the_application_writes_to_redis_and_reads_it_back(demo: DemoScenario) -> None:
    assert demo.page_with_entry["entries"] == ["Ada"]
    query = ("redis-cli", "-p", str(demo.ports["redis"]), "lrange", "guestbook:entries", "0", "-1")
    # Tests run in random order, so the final stage may already have stopped Redis.
    if "shutdown_exit_code" not in vars(demo):
        assert demo.ok("pkg", "exec", "tale/redis", *query, env=demo.host_env).out.strip() == "Ada"


def test_a_config_change_reaches_the_running_process(demo: DemoScenario) -> None:
    """The reconfigure hook applies the new title without a restart."""
    assert demo.reconfigured_page["title"] == "Renamed"
    before, after = demo.reconfigured_page["pids"]
    assert before == after


def test_service_updates_to_a_new_release_in_its_channel(demo: DemoScenario) -> None:
    """The update keeps the data, the configuration and the old release."""
    assert demo.updated_page["entries"] == ["Ada"]
    assert demo.updated_page["title"] == "Renamed"
    assert len(demo.updated_page["installed"]) == 2


def test_shutdown_leaves_no_process_or_open_port(demo: DemoScenario) -> None:
    assert demo.shutdown_exit_code == 0
    for port in demo.ports.values():
        with socket.socket() as probe:
            assert probe.connect_ex(("127.0.0.1", port)) != 0
    assert not find_processes_in(demo.home / "host")
    assert (demo.home / "host").stat().st_uid == os.getuid()
