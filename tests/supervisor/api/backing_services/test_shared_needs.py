"""A service that an application needs, for two hosts of its group."""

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
from tests.support.supervisor.real_supervisor import Supervised, lay_package

pytestmark = pytest.mark.slow


def lay(root: Root) -> None:
    lay_package(root, REDIS, files=REDIS_FILES)
    lay_package(root, SHOP, files=SHOP_FILES)


def load(host: Supervised, *words: str, code: int = 0) -> str:
    done = forked.stead(
        "svc", "load", "me/shop", "--with-needs", "--wait", "60", *words, f"--root={host.root.path}"
    )
    assert done.returncode == code, done.stderr
    return done.stdout + done.stderr


def login(host: Supervised) -> str:
    found: dict[str, str] = json.loads(
        (host.root.service("shop") / "config/needs.json").read_text()
    )
    return found["url"]


def finds(host: Supervised) -> bool | None:
    """Whether it finds the service; None: another host has it for itself."""
    try:
        (need,) = host.ask("needs", ident="me/shop", options={})["needs"]
    except ConflictError:
        return None
    return bool(need["exists"])


@pytest.mark.parametrize("later", [False, True])
def test_one_command_shares_it(tmp_path: Path, later: bool) -> None:
    """With the first load, or as the refusal on the other host says."""
    with two_hosts(tmp_path, lay) as (one, two):
        share = ("--share-with", two.ask("sup status")["member_id"])
        load(one, *(() if later else share))
        if later:
            two.until("it knows the service", lambda: finds(two) is None)
            told = load(two, code=6)
            assert f"stead svc load me/shop --with-needs --share-with {share[1][:8]}" in told
            load(one, *share)
        two.until("it may use the service", lambda: finds(two))
        load(two)
        assert login(one) == login(two) != ""
        assert [row["service"] for row in two.ask("status")] == ["shop"]
        assert (
            one.ask("config show", target="shop-redis.default", applied=True)["config"]["bind"]
            == "0.0.0.0"
        )
