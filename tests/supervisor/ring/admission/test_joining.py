"""End-to-end tests in which a new host uses a join token to get the ring key from a member."""

from __future__ import annotations

import asyncio
import json
import re
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

import pytest
from nacl.public import PrivateKey

from hart.keys.cache import KeyCache, generate_ring_key
from hart.root import Root
from steadlib.errors import DeniedError, SteadError, UnavailableError
from supervisor.gossip.discovery.source import parse_peer
from supervisor.ring.admission.core import tokens
from supervisor.ring.admission.core.tokens import JoinToken
from supervisor.ring.admission.joining import Applicant
from tests.support.ring.joining import (
    KEY,
    LOCAL,
    STEAD,
    get_gossip_address,
    read_journal_text,
    read_stderr_until,
    running_member,
    stead,
)
from tests.support.supervisor.real_supervisor import RealSupervisor, run_supervisor

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def pair(
    tmp_path_factory: pytest.TempPathFactory,
) -> Iterator[tuple[RealSupervisor, RealSupervisor]]:
    with two_members(tmp_path_factory.mktemp("ring")) as members:
        yield members


@contextmanager
def two_members(path: Path, *options: str) -> Iterator[tuple[RealSupervisor, RealSupervisor]]:
    with ExitStack() as stack:
        first = stack.enter_context(running_member(path / "h1", *options))
        second = stack.enter_context(
            running_member(path / "h2", f"--peer={get_gossip_address(first)}", *options)
        )
        first.until(
            "both are alive", lambda: first.send_command("ring status")["counts"]["alive"] == 2
        )
        second.until(
            "both are alive", lambda: second.send_command("ring status")["counts"]["alive"] == 2
        )
        yield first, second


def create_token(host: RealSupervisor, *options: str) -> str:
    result = stead(host, "ring", "token", "create", *options)
    assert result.returncode == 0, result.stderr
    return result.stdout


@contextmanager
def joining_host(
    path: Path, token: str, peer: RealSupervisor, *options: str
) -> Iterator[RealSupervisor]:
    path.mkdir(exist_ok=True)
    (path / "token").write_text(token)
    peers = f"--peer={get_gossip_address(peer)}"
    with run_supervisor(
        Root(path),
        "--listen-gossip=127.0.0.1:0",
        *LOCAL[1:],
        f"--join-with=token:{path / 'token'}",
        peers,
        *options,
    ) as host:
        yield host


def test_a_host_with_a_token_joins_once(
    pair: tuple[RealSupervisor, RealSupervisor], tmp_path: Path
) -> None:
    first, second = pair
    token = create_token(first, "--note", "for web-3")
    with joining_host(tmp_path / "h3", token, first) as third:
        third.until(
            "the new host has joined",
            lambda: third.send_command("ring status")["counts"]["alive"] == 3,
        )
        cached = KeyCache(third.root.keys).list()
        assert [str(entry.key) for entry in cached] == [str(KEY.key)]
    second.until(
        "the second member knows that the token was used",
        lambda: "was used 1 of 1 times" in stead(second, "ring", "token", "list").stdout,
    )
    assert "for web-3" in stead(second, "ring", "token", "list").stdout
    assert re.search(r"sent the ring key to \S+: join token", read_journal_text(first))
    secret = token.strip().rpartition(".")[2]
    for host in pair:
        assert (
            secret
            not in read_journal_text(host) + stead(host, "ring", "records", "--reveal").stdout
        )

    # A fourth host tries the spent token on the other member.
    command = [
        STEAD,
        "sup",
        "run",
        "--root",
        str(tmp_path / "h4"),
        "--join-with=token",
        f"--peer={get_gossip_address(second)}",
        *LOCAL,
    ]
    assert secret not in read_stderr_until(
        command, {"STEAD_JOIN_TOKEN": token}, "rejected the proof"
    )
    second.until(
        "the reason is in the member's journal",
        lambda: "was used 1 of 1 times" in read_journal_text(second),
    )


def test_a_restart_needs_no_token(
    pair: tuple[RealSupervisor, RealSupervisor], tmp_path: Path
) -> None:
    token = create_token(pair[0])
    with joining_host(tmp_path / "h3", token, pair[0]):
        pass
    (tmp_path / "h3" / "token").unlink()
    options = (
        f"--join-with=token:{tmp_path / 'h3' / 'token'}",
        f"--peer={get_gossip_address(pair[0])}",
    )
    with run_supervisor(Root(tmp_path / "h3"), *LOCAL, *options) as restarted:
        assert restarted.send_command("ring status")["ring"] == "prod"


def test_concurrent_joins_do_not_exceed_the_tokens_use_limit(tmp_path: Path) -> None:
    """Twelve hosts contact two members with a token for five.

    Each host sends its request twice, as if the response had been lost. LAN timings give a busy
    machine enough time to gossip.
    """
    with two_members(tmp_path, "--network=lan") as pair:
        check_concurrent_joins(pair)


def check_concurrent_joins(pair: tuple[RealSupervisor, RealSupervisor]) -> None:
    token = JoinToken.parse(create_token(pair[0], "--uses", "5"), thing="token")
    pair[1].until(
        "both know the token",
        lambda: (
            tokens.abbreviate_id(token.signing_key.id)
            in stead(pair[1], "ring", "token", "list").stdout
        ),
    )
    members = [parse_peer(get_gossip_address(peer)) for peer in pair]

    async def prove(binding: bytes) -> dict[str, Any]:
        return {"kind": "token", **token.prove(binding)}

    async def request_key(host: Applicant, number: int) -> str:
        while True:
            try:
                return (await host.request_key(members[number % 2])).text()
            except UnavailableError:  # too many connections at once
                await asyncio.sleep(0.1)
            except DeniedError:
                return ""

    async def request_twice(number: int) -> set[str]:
        host = Applicant(
            ring="prod", fingerprint=token.fingerprint, prove=prove, key=PrivateKey.generate()
        )
        return set(await asyncio.gather(request_key(host, number), request_key(host, number)))

    async def main() -> list[set[str]]:
        return await asyncio.gather(*map(request_twice, range(12)))

    responses = asyncio.run(main())
    # Five hosts got the key both times, and seven were denied both times.
    assert [responses.count(expected) for expected in ({KEY.text()}, {""})] == [5, 7]


def test_old_token_does_not_yield_a_manually_replaced_key(tmp_path: Path) -> None:
    """This holds during the replacement and after `ring key remove --exclude`."""
    with two_members(tmp_path) as pair:
        check_key_exclusion(pair)


def check_key_exclusion(pair: tuple[RealSupervisor, RealSupervisor]) -> None:
    first, _ = pair
    token = create_token(first)
    fingerprint = first.send_command("ring token list")["fingerprint"]
    new_key = generate_ring_key("prod", "20260201000000")
    for host in pair:
        KeyCache(host.root.keys).store(new_key)
        host.kill_supervisor()
    response = request_key_once(token, first)
    assert "does not admit hosts" in response
    first.until(
        "the journal has the reason",
        lambda: "is being replaced manually" in read_journal_text(first),
    )
    assert "new hosts cannot join until" in stead(first, "ring", "token", "create").stderr
    first.until("both are alive", lambda: first.send_command("ring status")["counts"]["alive"] == 2)
    result = stead(first, "ring", "key", "remove", KEY.key.revision, "--exclude")
    assert "revoked all join tokens and join rules" in result.stderr, result.stderr
    assert first.send_command("ring token list")["rows"] == []
    assert first.send_command("ring token list")["fingerprint"] != fingerprint
    assert "does not admit hosts" in request_key_once(token, first)
    assert request_key_once(create_token(first), first) == new_key.text()


def request_key_once(text: str, peer: RealSupervisor) -> str:
    """Request the ring key once, and return the key or the error message."""
    token = JoinToken.parse(text, thing="token")

    async def prove(binding: bytes) -> dict[str, Any]:
        return {"kind": "token", **token.prove(binding)}

    host = Applicant(
        ring="prod", fingerprint=token.fingerprint, prove=prove, key=PrivateKey.generate()
    )
    try:
        return asyncio.run(host.request_key(parse_peer(get_gossip_address(peer)))).text()
    except SteadError as error:
        return str(error)


def test_revoking_all_tokens_changes_the_fingerprint_and_rejects_new_hosts(
    pair: tuple[RealSupervisor, RealSupervisor], tmp_path: Path
) -> None:
    before = json.loads(stead(pair[0], "ring", "token", "list", "--json").stdout)["fingerprint"]
    token = create_token(pair[0])
    assert stead(pair[0], "ring", "token", "revoke", "--all").returncode == 0
    after = json.loads(stead(pair[0], "ring", "token", "list", "--json").stdout)
    # No token remains, and the fingerprint has changed.
    assert (after["rows"], after["fingerprint"] == before) == ([], False)
    command = [
        STEAD,
        "sup",
        "run",
        "--root",
        str(tmp_path),
        "--join-with=token",
        f"--peer={get_gossip_address(pair[0])}",
        *LOCAL,
    ]
    read_stderr_until(command, {"STEAD_JOIN_TOKEN": token}, "does not admit hosts to ring prod")


def test_invalid_join_options_exit_with_an_error(tmp_path: Path) -> None:
    """Exit code 2 is a usage error, 3 is invalid input, and 5 means that something is missing."""
    (tmp_path / "token").write_text("secret")
    for options, code, message in (
        (["--join-with=magic"], 2, "is not a supported join method"),
        (
            ["--join-with=aws-sts:role"],
            2,
            "--join-with aws-sts:role is not a supported join method",
        ),
        ([f"--join-with=stead-join.prod.{'0' * 32}.secret"], 2, "does not accept a literal token"),
        (
            [f"--join-with=token:stead-join.prod.{'0' * 32}.secret"],
            2,
            "does not accept a literal token",
        ),
        ([f"--join-with=token:{tmp_path / 'token'}"], 3, "is not a valid join token"),
        ([f"--join-with=token:{tmp_path / 'none'}"], 5, "does not exist"),
        (["--join-with=token"], 5, "STEAD_JOIN_TOKEN"),
    ):
        result = subprocess.run(
            [STEAD, "sup", "run", "--root", str(tmp_path), *options],
            capture_output=True,
            text=True,
            timeout=60,
            check=False,
        )
        assert (result.returncode, message in result.stderr) == (code, True), result.stderr
        assert "secret" not in result.stderr
