"""A ring of two real supervisors, for tests that control one host from the other."""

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
    """Two hosts: commands run on the first, and the service runs on the second."""

    def __init__(self, local: Supervised, remote: Supervised) -> None:
        self.here, self.there = local, remote
        self.tokens = {
            role: local.ask("sup token create", name=f"ann-{role}", role=role)["token"]
            for role in ("view", "operate", "administer")
        }
        self.far = status(remote)["member"]

    def run(
        self, *arguments: str, role: str = "administer", stdin: str = "", **environ: str
    ) -> subprocess.CompletedProcess[str]:
        """Run `stead` on the first host with an operator token for `role`."""
        base_environ = {
            name: value
            for name, value in os.environ.items()
            if not name.startswith(("STEAD_", "HAB_", "LINES"))
        }
        token = {"STEAD_SUP_TOKEN": self.tokens[role]} if role else {}
        return forked.stead(
            *arguments,
            env={**base_environ, "STEAD_ROOT": str(self.here.root.path), **token, **environ},
            stdin=stdin,
            timeout_s=90,
        )

    def url(self, host: Supervised) -> str:
        """Return the gateway URL that the host last wrote to its journal."""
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
        local = stack.enter_context(
            supervised(Root(path / "h1"), *OWN_PORTS, "--no-mdns", "--hostname=h1")
        )
        remote = stack.enter_context(
            supervised(Root(path / "h2"), *OWN_PORTS, "--no-mdns", "--hostname=h2", WEB)
        )
        remote.until_listed("web", "ready")
        remote.ask("ring join", addresses=[status(local)["address"]])
        local.until("both hosts are alive", lambda: status(local)["counts"]["alive"] == 2)
        hosts = Fleet(local, remote)
        remote.until("the tokens are replicated", lambda: len(remote.ask("sup token list")) == 3)
        yield hosts


@pytest.fixture(scope="module")
def fleet(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Fleet]:
    with two_hosts(tmp_path_factory.mktemp("fleet")) as hosts:
        yield hosts
