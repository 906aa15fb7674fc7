"""Test that secrets do not leak outside the service group that uses them.

A random secret from each source may appear only in that group's rendered config file, and never in
another host's memory, files or logs.
"""

from __future__ import annotations

import asyncio
import base64
import json
import os
import re
import secrets
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from pathlib import Path

import pytest

from hart.root import Root
from steadlib.clouds.aws.client import Aws
from steadlib.linux import procfs
from tests.support import forked
from tests.support.aws.fake_aws import AwsProxy
from tests.support.ports import free_port
from tests.support.supervisor.real_supervisor import (
    DEFAULT_TOML,
    STEAD,
    RealSupervisor,
    config_template,
    install_package,
    run_supervisor,
)

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]

KINDS = ("aws-sm", "aws-ssm", "file", "env", "ring")
SECRETS = {kind: f"{kind}-{secrets.token_hex(16)}" for kind in KINDS}
TEMPLATE = ", ".join(f'"{kind}": {{{{toJson cfg.secrets.{kind}}}}}' for kind in KINDS)


def install_service(root: Root, name: str) -> None:
    default = DEFAULT_TOML + "[secrets]\n" + "".join(f'{kind} = "none"\n' for kind in KINDS)
    install_package(
        root,
        f"t/{name}/1.0/20260101000000",
        files={"config/service.json": config_template(f", {TEMPLATE}"), "default.toml": default},
    )


@pytest.fixture
def hosts(aws: AwsProxy, tmp_path: Path) -> Iterator[list[RealSupervisor]]:
    """Start a ring of two `web` hosts and one `api` host, all with IAM access to the secrets."""

    async def create_secrets() -> None:
        connection = Aws()
        try:
            text = json.dumps({"password": SECRETS["aws-sm"]})
            await connection.call(
                "secretsmanager", "CreateSecret", Name="prod/db", SecretString=text
            )
            await connection.call(
                "ssm",
                "PutParameter",
                Name="/prod/key",
                Value=SECRETS["aws-ssm"],
                Type="SecureString",
            )
        finally:
            await connection.close()

    asyncio.run(create_secrets())
    (tmp_path / "secret").write_text(SECRETS["file"])
    ports = [free_port() for _ in range(3)]
    with ExitStack() as stack:
        supervisors = []
        for number, service in enumerate(("web", "web", "api")):
            root = Root(tmp_path / f"h{number}")
            install_service(root, service)
            environment = {"PLANTED": SECRETS["env"]} if service == "web" else {}
            peers = [f"--peer=127.0.0.1:{port}" for port in ports if port != ports[number]]
            options = [
                f"--listen-gossip=127.0.0.1:{ports[number]}",
                *peers,
                "--http-disable",
                "--network=local",
            ]
            allowed = [f"--allow-secret=file:{tmp_path}/secret", "--allow-secret=env:PLANTED"]
            # Run the installed program, because a fork would inherit the secrets in memory.
            host = stack.enter_context(
                run_supervisor(root, *options, *allowed, env=environment, stead=STEAD)
            )
            host.load(f"t/{service}")
            supervisors.append(host)
        for host in supervisors:
            host.until(
                "all hosts have joined the ring",
                lambda host=host: len(host.send_command("ring members")["rows"]) == 3,
            )
        yield supervisors


def run(host: RealSupervisor, *args: str, stdin: str = "") -> str:
    result = forked.stead(*args, f"--root={host.root.path}", stdin=stdin)
    assert result.returncode == 0, result.stderr
    return result.stdout + result.stderr


def list_encodings(text: str) -> list[bytes]:
    return [text.encode(), text.encode().hex().encode(), base64.b64encode(text.encode())[:20]]


def list_pids(host: RealSupervisor) -> list[int]:
    mark = str(host.root.path).encode()
    return [
        pid
        for pid in procfs.iter_pids()
        if pid != os.getpid() and mark in procfs.read_proc_file(f"/proc/{pid}/cmdline")
    ]


def read_memory(pid: int) -> Iterator[bytes]:
    """Yield the writable memory regions of a process; the other regions are mapped files."""
    with suppress(OSError), open(f"/proc/{pid}/mem", "rb", buffering=0) as memory_file:
        for line in Path(f"/proc/{pid}/maps").read_text().splitlines():
            match = re.match(r"([0-9a-f]+)-([0-9a-f]+) rw", line)
            if match:
                start, end = (int(address, 16) for address in match.groups())
                with suppress(OSError, ValueError):
                    memory_file.seek(start)
                    yield memory_file.read(end - start)


def find_secrets(host: RealSupervisor, *, in_memory: bool) -> set[str]:
    """Return each occurrence of a secret on the host as "KIND: LOCATION"."""
    occurrences = set()
    for path in host.root.path.rglob("*"):
        if path.is_file() and not path.is_symlink():
            data = path.read_bytes()
            location = f"{path.relative_to(host.root.path)} {path.stat().st_mode & 0o777:o}"
            occurrences |= {
                f"{kind}: {location}"
                for kind, text in SECRETS.items()
                if any(form in data for form in list_encodings(text))
            }
    for pid in list_pids(host) if in_memory else ():
        for block in read_memory(pid):
            occurrences |= {
                f"{kind}: memory of {pid}"
                for kind, text in SECRETS.items()
                if any(form in block for form in list_encodings(text))
            }
    return occurrences


def test_secret_appears_only_in_the_rendered_file_of_its_own_group(
    hosts: list[RealSupervisor], tmp_path: Path
) -> None:
    first, second, other = hosts
    readers = ",".join(
        str(host.send_command("sup status")["member_id"]) for host in (first, second)
    )
    text = f"""[secrets]
aws-sm = {{ secret = "aws-sm:prod/db#password" }}
aws-ssm = {{ secret = "aws-ssm:/prod/key" }}
file = {{ secret = "file:{tmp_path}/secret" }}
env = {{ secret = "env:PLANTED" }}
"""
    run(other, "config", "apply", "web.default", stdin=text)
    run(
        other,
        "config",
        "apply",
        "--secret",
        "web.default",
        "secrets.ring",
        f"--for={readers}",
        stdin=SECRETS["ring"],
    )
    for host in (first, second):
        path = host.root.service("web") / "config/service.json"
        host.until(
            "all secrets are rendered",
            lambda path=path: all(text in path.read_text() for text in SECRETS.values()),
        )
        host.until_state("web", "ready")
        for args in (
            ("svc", "status", "web"),
            ("config", "show", "web", "--reveal"),
            ("why", "web"),
            ("export",),
        ):
            assert not any(text in run(host, *args) for text in SECRETS.values()), args
        assert find_secrets(host, in_memory=False) == {
            f"{kind}: svc/web/config/service.json 600" for kind in KINDS
        }
    assert other.send_command("ring records", prefix="group/web.default/secret/", reveal=True)[
        "rows"
    ], "the api host should replicate the encrypted secret"
    # Make sure that the memory scan has processes to search.
    assert len(list_pids(other)) >= 2
    assert find_secrets(other, in_memory=True) == set()
    assert any("memory" in occurrence for occurrence in find_secrets(first, in_memory=True)), (
        "the memory scan should find the secrets on a web host"
    )
