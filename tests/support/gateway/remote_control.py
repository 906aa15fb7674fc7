"""DESCRIBE ME."""

from __future__ import annotations

import os
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest

from hart.keys.cache import KeyCache, generate_ring_key
from hart.root import Root
from tests.support import forked
from tests.support.ring.queries import OWN_PORTS, WEB, journal, status
from tests.support.supervisor.real_supervisor import Supervised, lay_package, supervised

SCHEMA = '{"properties": {"word": {"type": "string"}}, "additionalProperties": true}'


class Fleet:
    """Two hosts; the second one runs a service. Commands are typed on the first."""

    def __init__(self, here: Supervised, there: Supervised) -> None:
        self.here, self.there = here, there
        self.tokens = {
            role: here.ask("sup token create", name=f"ann-{role}", role=role)["token"]
            for role in ("view", "operate", "administer")
        }
        self.far = status(there)["member"]

    def run(
        self, *arguments: str, role: str = "administer", stdin: str = "", **environ: str
    ) -> subprocess.CompletedProcess[str]:
        clean = {
            name: value
            for name, value in os.environ.items()
            if not name.startswith(("STEAD_", "HAB_", "LINES"))
        }
        token = {"STEAD_SUP_TOKEN": self.tokens[role]} if role else {}
        return forked.stead(
            *arguments,
            env={**clean, "STEAD_ROOT": str(self.here.root.path), **token, **environ},
            stdin=stdin,
            timeout_s=90,
        )

    def url(self, host: Supervised) -> str:
        return [
            line["because"].removeprefix("listening on ")
            for line in journal(host)
            if line["because"].startswith("listening on ")
        ][-1]


@contextmanager
def two_hosts(path: Path) -> Iterator[Fleet]:
    key = generate_ring_key("prod", "20260101000000")
    for name in ("h1", "h2"):
        KeyCache(Root(path / name).keys).store(key)
    lay_package(Root(path / "h2"), WEB, files={"config.schema.json": SCHEMA})
    with ExitStack() as stack:
        here = stack.enter_context(
            supervised(Root(path / "h1"), *OWN_PORTS, "--no-mdns", "--hostname=h1")
        )
        there = stack.enter_context(
            supervised(Root(path / "h2"), *OWN_PORTS, "--no-mdns", "--hostname=h2", WEB)
        )
        there.until_listed("web", "ready")
        there.ask("ring join", addresses=[status(here)["address"]])
        here.until("both are alive", lambda: status(here)["counts"]["alive"] == 2)
        made = Fleet(here, there)
        there.until("the tokens are there", lambda: len(there.ask("sup token list")) == 3)
        yield made


@pytest.fixture(scope="module")
def fleet(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Fleet]:
    with two_hosts(tmp_path_factory.mktemp("fleet")) as made:
        yield made
