"""`stead depot …`: tokens with and without a running server, the check of all data, addresses."""

from __future__ import annotations

import asyncio
import json
import socket
import sqlite3
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest
from click.testing import CliRunner

from depot import routes
from depot.cli import server
from depot.cli.local_depot import run_admin_request
from depot.cli.storage import verify
from depot.cli.tokens import token_create, token_list, token_revoke
from depot.server import access, admin_socket, tokens
from depot.server.admin_messages import CreateToken, ListTokens, RevokeToken, Tokens
from depot.server.admin_socket import send_request, serve_admin_socket
from depot.server.store import open_store
from steadlib.errors import (
    ConflictError,
    FormatError,
    NotFoundError,
    SteadError,
    TrustError,
    UnavailableError,
    UsageError,
)
from tests.support.depot.artifacts import artifact, ident
from tests.support.depot.running_depot import parts, running_depot
from tests.support.depot.server_commands import run


@pytest.fixture
def data(tmp_path: Path) -> Iterator[tuple[str, str]]:
    return ("--data", str(tmp_path / "depot"))


def test_the_data_directory_is_below_the_root_unless_named(monkeypatch: pytest.MonkeyPatch) -> None:
    """`<root>/depot`."""
    monkeypatch.setenv("STEAD_ROOT", "/r")
    assert server.resolve_data_directory(None, None) == Path("/r/depot")
    assert server.resolve_data_directory("/other", None) == Path("/other/depot")
    assert server.resolve_data_directory("/other", "/data") == Path("/data")


def test_a_token_is_made_shown_once_listed_and_revoked(data: tuple[str, str]) -> None:
    """With no server running; nothing needs to exist before."""
    made = run(
        token_create, "--account", "alice", "--scope", "publish:acme", "--expires", "1d", *data
    )
    assert access.parse_token(made["token"]) is not None
    (row,) = run(token_list, *data)
    assert (row["id"], row["account"], row["scopes"], row["state"]) == (
        made["id"],
        "alice",
        ["publish:acme"],
        "valid",
    )
    assert made["token"] not in json.dumps(row)
    assert run(token_revoke, made["id"], *data) == {"id": made["id"]}
    assert run(token_list, *data)[0]["state"] == "revoked"


def test_a_token_is_printed_alone_on_stdout(data: tuple[str, str]) -> None:
    """So that a shell can take it into a variable; the rest goes to stderr."""
    done = CliRunner().invoke(token_create, ["--account", "alice", *data], catch_exceptions=False)
    assert access.parse_token(done.stdout.strip()) is not None
    assert "alice" in done.stderr


@pytest.mark.parametrize("as_json", [True, False])
def test_a_token_without_scope_says_what_it_may_do(data: tuple[str, str], *, as_json: bool) -> None:
    """And how to restrict it; on stderr, so that scripts read what they always did."""
    args = ["--account", "alice", *data, *(["--json"] if as_json else [])]
    done = CliRunner().invoke(token_create, args, catch_exceptions=False)
    token = json.loads(done.stdout)["token"] if as_json else done.stdout.strip()
    assert access.parse_token(token) is not None
    assert "has all permissions of account alice" in done.stderr
    assert "--scope publish:ORIGIN" in done.stderr
    restricted = CliRunner().invoke(
        token_create, [*args, "--scope", "admin"], catch_exceptions=False
    )
    assert "has all permissions" not in restricted.stderr


@pytest.mark.asyncio
async def test_a_token_for_an_origin_of_another_account_is_made_with_a_warning(
    tmp_path: Path, data: tuple[str, str], capsys: pytest.CaptureFixture[str]
) -> None:
    """Publishing needs the account's role, too; the command in the warning gives it."""
    async with running_depot(tmp_path / "depot") as depot, serve_admin_socket(depot.store):
        await depot.store.write(
            lambda writer: writer.add_origin("acme", writer.ensure_account("alice").id),
            by="alice",
        )

        async def create(account: str) -> str:
            args = [
                "--account",
                account,
                "--scope",
                "publish:acme",
                "--scope",
                "promote:acme/stable",
                *data,
            ]
            await asyncio.to_thread(token_create.main, args, standalone_mode=False)
            return capsys.readouterr().err

        said = await create("ci")
        assert (
            "the owner, alice, can grant it with: stead origin invite acme ci --role maintainer "
            "--join" in said
        )
        assert "warning" not in await create("alice")


def test_without_a_root_no_token_is_made_for_a_new_depot_unsaid(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The depot that runs has other data, and would refuse it. Listing and revoking make none."""
    monkeypatch.delenv("STEAD_ROOT", raising=False)
    monkeypatch.setattr("hart.root.DEFAULT_ROOT", tmp_path)
    runner = CliRunner()
    listed = runner.invoke(token_list, [], catch_exceptions=False)
    assert (listed.exit_code, "there is no depot in" in listed.stderr) == (0, True)
    with pytest.raises(NotFoundError, match="does not exist"):
        run(token_revoke, "nobody")
    assert not (tmp_path / "depot").exists()
    args = ["--account", "alice", "--scope", "admin"]
    assert (
        "STEAD_ROOT is not set" in runner.invoke(token_create, args, catch_exceptions=False).stderr
    )
    assert "STEAD_ROOT" not in runner.invoke(token_create, args, catch_exceptions=False).stderr


@pytest.mark.parametrize(
    "args",
    [
        ("--account", "a b"),
        ("--account", "a", "--scope", "all"),
        ("--account", "a", "--expires", "never"),
    ],
)
def test_a_wrong_wish_for_a_token_makes_nothing(
    data: tuple[str, str], args: tuple[str, ...]
) -> None:
    """Not even the depot's directory."""
    with pytest.raises((UsageError, FormatError)):
        run(token_create, *args, *data)
    assert not Path(data[1]).exists()


def test_revoking_what_is_not_there_is_an_error(data: tuple[str, str]) -> None:
    """A typing mistake must not look like a revocation."""
    with pytest.raises(NotFoundError):
        run(token_revoke, "nobody", *data)


@pytest.mark.asyncio
async def test_tokens_are_made_through_a_running_server(tmp_path: Path) -> None:
    """Its lock is held, so the admin socket does it; the token works at once."""
    async with running_depot(tmp_path / "depot") as depot, serve_admin_socket(depot.store):
        request = CreateToken("bob", ["read"], 60)
        made = await asyncio.to_thread(run_admin_request, tmp_path / "depot", request)
        shown = await depot.ask(routes.PROFILE, token=made.token)
        assert shown.json["name"] == "bob"
        await asyncio.to_thread(run_admin_request, tmp_path / "depot", RevokeToken(made.id))
        assert (await depot.ask(routes.PROFILE, token=made.token)).status == 401
        with pytest.raises(NotFoundError):
            await asyncio.to_thread(run_admin_request, tmp_path / "depot", RevokeToken("nobody"))


@pytest.mark.asyncio
async def test_the_socket_works_below_a_very_long_path(tmp_path: Path) -> None:
    """A socket's path has 108 bytes; directories have not."""
    directory = tmp_path / ("d" * 100) / ("e" * 100)
    store = await asyncio.to_thread(open_store, directory)
    async with serve_admin_socket(store):
        assert (await asyncio.to_thread(send_request, directory, ListTokens())) == Tokens([])
    assert not (directory / "admin.sock").exists()
    await store.close()


@pytest.mark.asyncio
async def test_a_socket_that_was_left_behind_is_taken_over(tmp_path: Path) -> None:
    """Whoever holds the lock owns the path."""
    (tmp_path / "admin.sock").write_text("left by a server that was killed")
    store = await asyncio.to_thread(open_store, tmp_path)
    async with serve_admin_socket(store):
        assert await asyncio.to_thread(send_request, tmp_path, ListTokens()) == Tokens([])
    await store.close()


@pytest.mark.asyncio
@pytest.mark.parametrize(
    "line",
    [
        b"\n",
        b"junk\n",
        b"[]\n",
        b"{}\n",
        b'{"do": "create"}\n',
        b'{"do": "create", "account": 1, "scopes": [], "expires_s": 1}\n',
        b'{"do": "create", "account": "a", "scopes": [], "expires_s": -1}\n',
        b"[" * 10_000 + b"\n",
        b"x" * 100_000 + b"\n",
    ],
)
async def test_a_malformed_admin_request_is_an_error_and_the_socket_goes_on(
    tmp_path: Path, line: bytes
) -> None:
    """Only our own user can send one, but a newer or older stead may."""
    store = await asyncio.to_thread(open_store, tmp_path)
    async with serve_admin_socket(store):
        with closing(socket.socket(socket.AF_UNIX)) as client:
            client.setblocking(False)
            loop = asyncio.get_running_loop()
            await loop.sock_connect(client, str(tmp_path / "admin.sock"))
            await loop.sock_sendall(client, line)
            async with asyncio.timeout(60):
                answer = await loop.sock_recv(client, 10_000)
        assert json.loads(answer)["error"] == "UsageError"
        assert await asyncio.to_thread(send_request, tmp_path, ListTokens()) == Tokens([])
    await store.close()


@pytest.mark.asyncio
async def test_the_socket_answers_its_own_user_and_root_only(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """By the peer's credentials: modes of files are not enough."""
    store = await asyncio.to_thread(open_store, tmp_path)
    monkeypatch.setattr(admin_socket, "is_trusted_peer", lambda _: False)
    async with serve_admin_socket(store):
        with pytest.raises(SteadError, match="the depot's user"):
            await asyncio.to_thread(send_request, tmp_path, ListTokens())
    await store.close()


def test_no_server_means_no_answer(tmp_path: Path) -> None:
    """Told as unavailable, which the command tries again for a while."""
    with pytest.raises(UnavailableError):
        send_request(tmp_path, ListTokens())


def test_one_process_has_the_data_at_a_time(tmp_path: Path) -> None:
    """The second one is told who is in its way."""
    store = open_store(tmp_path)
    with pytest.raises(ConflictError, match="in use"):
        open_store(tmp_path)
    asyncio.run(store.close())
    asyncio.run(open_store(tmp_path).close())


async def fill(directory: Path, workspace: Path) -> list[str]:
    """A depot with two packages; the checksums of their blobs."""
    async with running_depot(directory) as depot:
        token = await depot.acme()
        made = [artifact(workspace, ident(name)) for name in ("web", "db")]
        for one in made:
            assert (await depot.upload(one, token)).status == 201
        assert (await depot.ask(routes.PACKAGE, **parts(made[0].ident))).status == 200
    return [one.checksum for one in made]


def problems(data: tuple[str, str]) -> list[str]:
    """What `depot verify` finds; it must fail exactly when there is something."""
    done = CliRunner().invoke(verify, [*data, "--json"])
    found = [row["thing"] for row in json.loads(done.stdout)["problems"]]
    assert isinstance(done.exception, TrustError) is bool(found)
    return found


def test_a_whole_depot_has_no_problems(tmp_path: Path, data: tuple[str, str]) -> None:
    """Counts and the audit trail's head are shown."""
    asyncio.run(fill(Path(data[1]), tmp_path))
    report = run(verify, *data)
    assert (report["packages"], report["problems"]) == (2, [])
    assert len(report["audit_head"]) == 64


def test_a_missing_and_a_rotten_blob_are_named(tmp_path: Path, data: tuple[str, str]) -> None:
    """Each with its package, one line each."""
    web, db = asyncio.run(fill(Path(data[1]), tmp_path))
    (Path(data[1]) / "blobs" / web[:2] / web).unlink()
    rotten = Path(data[1]) / "blobs" / db[:2] / db
    rotten.write_bytes(rotten.read_bytes()[:-1] + b"!")
    found = problems(data)
    assert [thing.split("/")[1] for thing in found] == ["web", "db"]


@pytest.mark.parametrize(
    "edit",
    [
        "UPDATE audit SET account = 'eve' WHERE seq = 3",
        "DELETE FROM audit WHERE seq = 3",
        "DELETE FROM audit WHERE seq = (SELECT max(seq) FROM audit)",
        "UPDATE audit SET detail = '{}' WHERE action = 'package.publish'",
    ],
)
def test_an_edited_audit_trail_is_found(tmp_path: Path, data: tuple[str, str], edit: str) -> None:
    """Offline, with an ordinary SQL shell."""
    asyncio.run(fill(Path(data[1]), tmp_path))
    with closing(sqlite3.connect(Path(data[1]) / "depot.sqlite")) as connection:
        connection.execute(edit)
        connection.commit()
    assert problems(data) == ["audit trail"]


def test_a_row_that_names_other_bytes_is_found(tmp_path: Path, data: tuple[str, str]) -> None:
    """A key that is gone, a checksum that was exchanged."""
    web, db = asyncio.run(fill(Path(data[1]), tmp_path))
    with closing(sqlite3.connect(Path(data[1]) / "depot.sqlite")) as connection:
        connection.execute("UPDATE packages SET checksum = ? WHERE checksum = ?", (db, web))
        connection.execute("UPDATE packages SET key_name = 'acme-20990101000000' WHERE name = 'db'")
        connection.commit()
    assert len(problems(data)) == 2


@pytest.mark.asyncio
async def test_a_running_depot_can_be_verified(tmp_path: Path) -> None:
    """Beside the server, changing nothing."""
    async with running_depot(tmp_path / "depot") as depot:
        token = await depot.acme()
        assert (await depot.upload(artifact(tmp_path / "w"), token)).status == 201
        report = await asyncio.to_thread(run, verify, "--data", str(tmp_path / "depot"))
        assert (report["packages"], report["problems"]) == (1, [])
        assert (await depot.upload(artifact(tmp_path / "w", ident("db")), token)).status == 201


def test_verifying_what_is_not_there_makes_nothing(data: tuple[str, str]) -> None:
    """A typing mistake must not become an empty, healthy depot."""
    with pytest.raises(NotFoundError, match="does not exist"):
        run(verify, *data)
    assert not Path(data[1]).exists()


@pytest.mark.asyncio
async def test_only_the_digest_of_a_token_is_on_disk(tmp_path: Path) -> None:
    """Whoever steals the files has no token."""
    store = await asyncio.to_thread(open_store, tmp_path)
    made = await tokens.create(store, "alice", [], 60)
    await store.close()
    kept = (tmp_path / "depot.sqlite").read_bytes()
    assert made.id.encode() in kept
    assert made.token.removeprefix("stead_")[16:].encode() not in kept
    assert (tmp_path / "blobs").stat().st_mode & 0o077 == 0
