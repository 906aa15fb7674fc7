"""Planted secrets of each kind: only in the rendered file of their own group, and not in memory,
disk or log of another host.
"""

from __future__ import annotations

import asyncio
import base64
import json
import os
import re
import secrets
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from pathlib import Path

import pytest

from hart.root import Root
from steadlib.clouds.aws.client import Aws
from steadlib.linux import procfs
from tests.support.aws.fake_aws import Front
from tests.support.ports import free_port
from tests.support.supervisor.real_supervisor import (
    DEFAULT,
    STEAD,
    Supervised,
    config,
    lay_package,
    supervised,
)

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]

KINDS = ("aws-sm", "aws-ssm", "file", "env", "ring")
PLANTED = {kind: f"{kind}-{secrets.token_hex(16)}" for kind in KINDS}
TEMPLATE = ", ".join(f'"{kind}": {{{{toJson cfg.secrets.{kind}}}}}' for kind in KINDS)


def lay(root: Root, name: str) -> None:
    default = DEFAULT + "[secrets]\n" + "".join(f'{kind} = "none"\n' for kind in KINDS)
    lay_package(
        root,
        f"t/{name}/1.0/20260101000000",
        files={"config/service.json": config(f", {TEMPLATE}"), "default.toml": default},
    )


@pytest.fixture
def hosts(aws: Front, tmp_path: Path) -> Iterator[list[Supervised]]:
    """Two hosts of web and one of api, in one ring. All could read AWS's secrets, as far as their
    role goes.
    """

    async def plant() -> None:
        connection = Aws()
        try:
            text = json.dumps({"password": PLANTED["aws-sm"]})
            await connection.call(
                "secretsmanager", "CreateSecret", Name="prod/db", SecretString=text
            )
            await connection.call(
                "ssm",
                "PutParameter",
                Name="/prod/key",
                Value=PLANTED["aws-ssm"],
                Type="SecureString",
            )
        finally:
            await connection.close()

    asyncio.run(plant())
    (tmp_path / "secret").write_text(PLANTED["file"])
    ports = [free_port() for _ in range(3)]
    with ExitStack() as stack:
        found = []
        for number, service in enumerate(("web", "web", "api")):
            root = Root(tmp_path / f"h{number}")
            lay(root, service)
            own = {"PLANTED": PLANTED["env"]} if service == "web" else {}
            peers = [f"--peer=127.0.0.1:{port}" for port in ports if port != ports[number]]
            options = [
                f"--listen-gossip=127.0.0.1:{ports[number]}",
                *peers,
                "--http-disable",
                "--network=local",
            ]
            allowed = [f"--allow-secret=file:{tmp_path}/secret", "--allow-secret=env:PLANTED"]
            # the installed program: a fork of this process would have its memory
            host = stack.enter_context(supervised(root, *options, *allowed, env=own, stead=STEAD))
            host.load(f"t/{service}")
            found.append(host)
        for host in found:
            host.until(
                "all know each other", lambda host=host: len(host.ask("ring members")["rows"]) == 3
            )
        yield found


def run(host: Supervised, *words: str, given: str = "") -> str:
    done = subprocess.run(
        [*STEAD, *words, f"--root={host.root.path}"],
        input=given,
        capture_output=True,
        text=True,
        check=False,
        timeout=60,
    )
    assert done.returncode == 0, done.stderr
    return done.stdout + done.stderr


def forms(text: str) -> list[bytes]:
    return [text.encode(), text.encode().hex().encode(), base64.b64encode(text.encode())[:20]]


def processes(host: Supervised) -> list[int]:
    mark = str(host.root.path).encode()
    return [
        pid
        for pid in procfs.iter_pids()
        if pid != os.getpid() and mark in procfs.read_proc_file(f"/proc/{pid}/cmdline")
    ]


def memory(pid: int) -> Iterator[bytes]:
    """What the process can write to: the rest are files."""
    with suppress(OSError), open(f"/proc/{pid}/mem", "rb", buffering=0) as found:
        for line in Path(f"/proc/{pid}/maps").read_text().splitlines():
            match = re.match(r"([0-9a-f]+)-([0-9a-f]+) rw", line)
            if match:
                start, end = (int(each, 16) for each in match.groups())
                with suppress(OSError, ValueError):
                    found.seek(start)
                    yield found.read(end - start)


def hits(host: Supervised, *, in_memory: bool) -> set[str]:
    """Where the planted secrets are, as KIND: PLACE."""
    found = set()
    for path in host.root.path.rglob("*"):
        if path.is_file() and not path.is_symlink():
            data = path.read_bytes()
            place = f"{path.relative_to(host.root.path)} {path.stat().st_mode & 0o777:o}"
            found |= {
                f"{kind}: {place}"
                for kind, text in PLANTED.items()
                if any(form in data for form in forms(text))
            }
    for pid in processes(host) if in_memory else ():
        for block in memory(pid):
            found |= {
                f"{kind}: memory of {pid}"
                for kind, text in PLANTED.items()
                if any(form in block for form in forms(text))
            }
    return found


def test_a_planted_secret_is_only_in_the_rendered_file_of_its_own_group(
    hosts: list[Supervised], tmp_path: Path
) -> None:
    one, two, other = hosts
    readers = ",".join(str(host.ask("sup status")["member_id"]) for host in (one, two))
    text = f"""[secrets]
aws-sm = {{ secret = "aws-sm:prod/db#password" }}
aws-ssm = {{ secret = "aws-ssm:/prod/key" }}
file = {{ secret = "file:{tmp_path}/secret" }}
env = {{ secret = "env:PLANTED" }}
"""
    run(other, "config", "apply", "web.default", given=text)
    run(
        other,
        "config",
        "apply",
        "--secret",
        "web.default",
        "secrets.ring",
        f"--for={readers}",
        given=PLANTED["ring"],
    )
    for host in (one, two):
        path = host.root.service("web") / "config/service.json"
        host.until(
            "all are rendered",
            lambda path=path: all(text in path.read_text() for text in PLANTED.values()),
        )
        host.until_state("web", "ready")
        for words in (
            ("svc", "status", "web"),
            ("config", "show", "web", "--reveal"),
            ("why", "web"),
            ("export",),
        ):
            assert not any(text in run(host, *words) for text in PLANTED.values()), words
        assert hits(host, in_memory=False) == {
            f"{kind}: svc/web/config/service.json 600" for kind in KINDS
        }
    assert other.ask("ring records", prefix="group/web.default/secret/", reveal=True)["rows"], (
        "it stores what it cannot read"
    )
    assert len(processes(other)) >= 2
    assert hits(other, in_memory=True) == set()
    assert any("memory" in each for each in hits(one, in_memory=True)), (
        "the search finds what is there"
    )
