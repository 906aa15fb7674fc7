"""New hosts get the ring's key from a running member, with a join token."""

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
from tests.support.ring.joining import KEY, LOCAL, STEAD, journal, member, port_of, said, stead
from tests.support.supervisor.real_supervisor import Supervised, supervised

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def pair(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[Supervised, Supervised]]:
    with two_members(tmp_path_factory.mktemp("ring")) as found:
        yield found


@contextmanager
def two_members(path: Path, *options: str) -> Iterator[tuple[Supervised, Supervised]]:
    with ExitStack() as stack:
        first = stack.enter_context(member(path / "h1", *options))
        second = stack.enter_context(member(path / "h2", f"--peer={port_of(first)}", *options))
        first.until("both are alive", lambda: first.ask("ring status")["counts"]["alive"] == 2)
        second.until("both are alive", lambda: second.ask("ring status")["counts"]["alive"] == 2)
        yield first, second


def token_of(host: Supervised, *options: str) -> str:
    done = stead(host, "ring", "token", "create", *options)
    assert done.returncode == 0, done.stderr
    return done.stdout


@contextmanager
def joining(path: Path, token: str, at: Supervised, *options: str) -> Iterator[Supervised]:
    path.mkdir(exist_ok=True)
    (path / "token").write_text(token)
    peers = f"--peer={port_of(at)}"
    with supervised(
        Root(path),
        "--listen-gossip=127.0.0.1:0",
        *LOCAL[1:],
        f"--join-with=token:{path / 'token'}",
        peers,
        *options,
    ) as host:
        yield host


def test_a_host_with_a_token_joins_once(
    pair: tuple[Supervised, Supervised], tmp_path: Path
) -> None:
    first, second = pair
    token = token_of(first, "--note", "for web-3")
    with joining(tmp_path / "h3", token, first) as third:
        third.until("it is in the ring", lambda: third.ask("ring status")["counts"]["alive"] == 3)
        cached = KeyCache(third.root.keys).list()
        assert [str(each.key) for each in cached] == [str(KEY.key)]
    second.until(
        "the use is known there",
        lambda: "was used 1 of 1 times" in stead(second, "ring", "token", "list").stdout,
    )
    assert "for web-3" in stead(second, "ring", "token", "list").stdout
    assert re.search(r"sent the ring key to \S+: join token", journal(first))
    secret = token.strip().rpartition(".")[2]
    for host in pair:
        assert secret not in journal(host) + stead(host, "ring", "records", "--reveal").stdout

    command = [
        STEAD,
        "sup",
        "run",
        "--root",
        str(tmp_path / "h4"),
        "--join-with=token",
        f"--peer={port_of(second)}",
        *LOCAL,
    ]
    assert secret not in said(command, {"STEAD_JOIN_TOKEN": token}, "rejected the proof")
    second.until(
        "the reason is in the member's journal", lambda: "was used 1 of 1 times" in journal(second)
    )


def test_a_restart_needs_no_token(pair: tuple[Supervised, Supervised], tmp_path: Path) -> None:
    token = token_of(pair[0])
    with joining(tmp_path / "h3", token, pair[0]):
        pass
    (tmp_path / "h3" / "token").unlink()
    options = (f"--join-with=token:{tmp_path / 'h3' / 'token'}", f"--peer={port_of(pair[0])}")
    with supervised(Root(tmp_path / "h3"), *LOCAL, *options) as again:
        assert again.ask("ring status")["ring"] == "prod"


def test_members_that_are_asked_at_the_same_time_admit_no_host_too_many(tmp_path: Path) -> None:
    """Twelve hosts ask two members, with a token for five; each asks twice, as if its answer had
    been lost. News may take their usual time, which a busy machine needs.
    """
    with two_members(tmp_path, "--network=lan") as pair:
        ask_at_the_same_time(pair)


def ask_at_the_same_time(pair: tuple[Supervised, Supervised]) -> None:
    token = JoinToken.parse(token_of(pair[0], "--uses", "5"), thing="token")
    pair[1].until(
        "both know the token",
        lambda: (
            tokens.abbreviate_id(token.signing_key.id)
            in stead(pair[1], "ring", "token", "list").stdout
        ),
    )
    members = [parse_peer(port_of(each)) for each in pair]

    async def prove(binding: bytes) -> dict[str, Any]:
        return {"kind": "token", **token.prove(binding)}

    async def ask(host: Applicant, number: int) -> str:
        while True:
            try:
                return (await host.request_key(members[number % 2])).text()
            except UnavailableError:  # too many connections at once
                await asyncio.sleep(0.1)
            except DeniedError:
                return ""

    async def ask_twice(number: int) -> set[str]:
        host = Applicant(
            ring="prod", fingerprint=token.fingerprint, prove=prove, key=PrivateKey.generate()
        )
        return set(await asyncio.gather(ask(host, number), ask(host, number)))

    async def main() -> list[set[str]]:
        return await asyncio.gather(*map(ask_twice, range(12)))

    answers = asyncio.run(main())
    assert [answers.count(each) for each in ({KEY.text()}, {""})] == [5, 7]


def test_a_host_that_has_the_old_key_does_not_get_the_new_one(tmp_path: Path) -> None:
    """While a key is replaced by hand, and after `remove --exclude`."""
    with two_members(tmp_path) as pair:
        exclude(pair)


def exclude(pair: tuple[Supervised, Supervised]) -> None:
    first, _ = pair
    token = token_of(first)
    fingerprint = first.ask("ring token list")["fingerprint"]
    new = generate_ring_key("prod", "20260201000000")
    for each in pair:
        KeyCache(each.root.keys).store(new)
        each.kill_supervisor()
    answer = ask_once(token, first)
    assert "does not admit hosts" in answer
    first.until("it says why", lambda: "is being replaced manually" in journal(first))
    assert "new hosts cannot join until" in stead(first, "ring", "token", "create").stderr
    first.until("both are alive", lambda: first.ask("ring status")["counts"]["alive"] == 2)
    done = stead(first, "ring", "key", "remove", KEY.key.revision, "--exclude")
    assert "revoked all join tokens and join rules" in done.stderr, done.stderr
    assert first.ask("ring token list")["rows"] == []
    assert first.ask("ring token list")["fingerprint"] != fingerprint
    assert "does not admit hosts" in ask_once(token, first)
    assert ask_once(token_of(first), first) == new.text()


def ask_once(text: str, at: Supervised) -> str:
    """The key, or the error."""
    token = JoinToken.parse(text, thing="token")

    async def prove(binding: bytes) -> dict[str, Any]:
        return {"kind": "token", **token.prove(binding)}

    host = Applicant(
        ring="prod", fingerprint=token.fingerprint, prove=prove, key=PrivateKey.generate()
    )
    try:
        return asyncio.run(host.request_key(parse_peer(port_of(at)))).text()
    except SteadError as error:
        return str(error)


def test_a_ring_without_tokens_does_not_answer_new_hosts(
    pair: tuple[Supervised, Supervised], tmp_path: Path
) -> None:
    """Also after `revoke --all`, which changes the fingerprint."""
    before = json.loads(stead(pair[0], "ring", "token", "list", "--json").stdout)["fingerprint"]
    token = token_of(pair[0])
    assert stead(pair[0], "ring", "token", "revoke", "--all").returncode == 0
    after = json.loads(stead(pair[0], "ring", "token", "list", "--json").stdout)
    assert (after["rows"], after["fingerprint"] == before) == ([], False)
    command = [
        STEAD,
        "sup",
        "run",
        "--root",
        str(tmp_path),
        "--join-with=token",
        f"--peer={port_of(pair[0])}",
        *LOCAL,
    ]
    said(command, {"STEAD_JOIN_TOKEN": token}, "does not admit hosts to ring prod")


def test_wrong_options_end_the_command(tmp_path: Path) -> None:
    (tmp_path / "token").write_text("secret")
    for options, code, word in (
        (["--join-with=magic"], 2, "is not a supported join method"),
        (
            ["--join-with=aws-sts:role"],
            2,
            "--join-with aws-sts:role: is not a supported join method",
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
        done = subprocess.run(
            [STEAD, "sup", "run", "--root", str(tmp_path), *options],
            capture_output=True,
            text=True,
            timeout=60,
            check=False,
        )
        assert (done.returncode, word in done.stderr) == (code, True), done.stderr
        assert "secret" not in done.stderr
