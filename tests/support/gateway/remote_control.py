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
from tests.support.ring.queries import EPHEMERAL_PORTS, WEB, get_ring_status, read_journal_entries
from tests.support.supervisor.real_supervisor import RealSupervisor, install_package, run_supervisor

SCHEMA = '{"properties": {"word": {"type": "string"}}, "additionalProperties": true}'


class Fleet:
    """Two hosts: commands run on the first, and the service runs on the second."""

    def __init__(self, local: RealSupervisor, remote: RealSupervisor) -> None:
        self.local, self.remote = local, remote
        self.tokens = {
            role: local.send_command("sup token create", name=f"ann-{role}", role=role)["token"]
            for role in ("view", "operate", "administer")
        }
        self.remote_id = get_ring_status(remote)["member"]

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
            env={**base_environ, "STEAD_ROOT": str(self.local.root.path), **token, **environ},
            stdin=stdin,
            timeout_s=90,
        )

    def url(self, host: RealSupervisor) -> str:
        """Return the gateway URL that the host last wrote to its journal."""
        return [
            line["because"].removeprefix("listening on ")
            for line in read_journal_entries(host)
            if line["because"].startswith("listening on ")
        ][-1]


@contextmanager
def two_hosts(path: Path) -> Iterator[Fleet]:
    key = generate_ring_key("prod", "20260101000000")
    for name in ("h1", "h2"):
        KeyCache(Root(path / name).keys).store(key)
    install_package(Root(path / "h2"), WEB, files={"config.schema.json": SCHEMA})
    with ExitStack() as stack:
        local = stack.enter_context(
            run_supervisor(Root(path / "h1"), *EPHEMERAL_PORTS, "--no-mdns", "--hostname=h1")
        )
        remote = stack.enter_context(
            run_supervisor(Root(path / "h2"), *EPHEMERAL_PORTS, "--no-mdns", "--hostname=h2", WEB)
        )
        remote.until_listed("web", "ready")
        remote.send_command("ring join", addresses=[get_ring_status(local)["address"]])
        local.until("both hosts are alive", lambda: get_ring_status(local)["counts"]["alive"] == 2)
        hosts = Fleet(local, remote)
        remote.until(
            "the tokens are replicated", lambda: len(remote.send_command("sup token list")) == 3
        )
        yield hosts


@pytest.fixture(scope="module")
def fleet(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Fleet]:
    with two_hosts(tmp_path_factory.mktemp("fleet")) as hosts:
        yield hosts
