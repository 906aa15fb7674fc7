"""Tests of `svc load --with-needs --share-with`, which lets two hosts use one Redis service."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from hart.root import Root
from steadlib.errors import ConflictError
from tests.support import forked
from tests.support.ring.pair import two_hosts
from tests.support.supervisor.backing_services import (
    REDIS,
    REDIS_FILES,
    SHOP,
    SHOP_FILES,
)
from tests.support.supervisor.real_supervisor import RealSupervisor, install_package

pytestmark = pytest.mark.slow


def install_packages(root: Root) -> None:
    install_package(root, REDIS, files=REDIS_FILES)
    install_package(root, SHOP, files=SHOP_FILES)


def load_shop(host: RealSupervisor, *args: str, code: int = 0) -> str:
    result = forked.stead(
        "svc", "load", "me/shop", "--with-needs", "--wait", "60", *args, f"--root={host.root.path}"
    )
    assert result.returncode == code, result.stderr
    return result.stdout + result.stderr


def read_redis_url(host: RealSupervisor) -> str:
    config: dict[str, str] = json.loads(
        (host.root.service("shop") / "config/needs.json").read_text()
    )
    return config["url"]


def can_use_redis(host: RealSupervisor) -> bool | None:
    """Return whether Redis exists for this host, or None if it is private to another host."""
    try:
        (need,) = host.send_command("needs", ident="me/shop", options={})["needs"]
    except ConflictError:
        return None
    return bool(need["exists"])


@pytest.mark.parametrize("shares_later", [False, True])
def test_share_with_gives_a_second_host_access_to_redis(tmp_path: Path, shares_later: bool) -> None:
    """Sharing works at the first load, or later with the command that the error suggests."""
    with two_hosts(tmp_path, install_packages) as (first, second):
        share_option = ("--share-with", second.send_command("sup status")["member_id"])
        load_shop(first, *(() if shares_later else share_option))
        if shares_later:
            second.until("the second host discovers Redis", lambda: can_use_redis(second) is None)
            # The load fails with a conflict (exit code 6), because Redis is still private.
            output = load_shop(second, code=6)
            assert (
                f"stead svc load me/shop --with-needs --share-with {share_option[1][:8]}" in output
            )
            load_shop(first, *share_option)
        second.until("the second host may use Redis", lambda: can_use_redis(second))
        load_shop(second)
        assert read_redis_url(first) == read_redis_url(second) != ""
        assert [row["service"] for row in second.send_command("status")] == ["shop"]
        assert (
            first.send_command("config show", target="shop-redis.default", applied=True)["config"][
                "bind"
            ]
            == "0.0.0.0"
        )
