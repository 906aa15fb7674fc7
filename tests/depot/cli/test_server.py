"""Tests for depot administration: access tokens, the admin socket and `stead depot verify`.

Admin commands open the data directory directly, or use the admin socket if a server is running.
"""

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
    FormatError,
    NotFoundError,
    TrustError,
    UnavailableError,
    UsageError,
)
from tests.support.depot.artifacts import artifact, ident
from tests.support.depot.running_depot import ident_params, running_depot
from tests.support.depot.server_commands import run
from tests.support.errors import raises_error


@pytest.fixture
def data_option(tmp_path: Path) -> Iterator[tuple[str, str]]:
    return ("--data", str(tmp_path / "depot"))


def test_data_directory_defaults_to_depot_under_the_root(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("STEAD_ROOT", "/r")
    assert server.resolve_data_directory(root=None, data=None) == Path("/r/depot")
    assert server.resolve_data_directory(root="/other", data=None) == Path("/other/depot")
    assert server.resolve_data_directory(root="/other", data="/data") == Path("/data")


def test_token_is_created_listed_and_revoked_without_a_server(data_option: tuple[str, str]) -> None:
    """The secret is shown only when the token is created."""
    created = run(
        token_create,
        "--account",
        "alice",
        "--scope",
        "publish:acme",
        "--expires",
        "1d",
        *data_option,
    )
    assert access.parse_token(created["token"]) is not None
    (row,) = run(token_list, *data_option)
    assert (row["id"], row["account"], row["scopes"], row["state"]) == (
        created["id"],
        "alice",
        ["publish:acme"],
        "valid",
    )
    assert created["token"] not in json.dumps(row)
    assert run(token_revoke, created["id"], *data_option) == {"id": created["id"]}
    assert run(token_list, *data_option)[0]["state"] == "revoked"


def test_a_token_is_printed_alone_on_stdout(data_option: tuple[str, str]) -> None:
    """Other messages go to stderr, so that a shell can capture the token in a variable."""
    result = CliRunner().invoke(
        token_create, ["--account", "alice", *data_option], catch_exceptions=False
    )
    assert access.parse_token(result.stdout.strip()) is not None
    assert "alice" in result.stderr


@pytest.mark.parametrize("as_json", [True, False])
def test_unscoped_token_prints_a_warning(data_option: tuple[str, str], *, as_json: bool) -> None:
    """The warning goes to stderr so that it does not break scripts."""
    args = ["--account", "alice", *data_option, *(["--json"] if as_json else [])]
    result = CliRunner().invoke(token_create, args, catch_exceptions=False)
    token = json.loads(result.stdout)["token"] if as_json else result.stdout.strip()
    assert access.parse_token(token) is not None
    assert "has all permissions of account alice" in result.stderr
    assert "--scope publish:ORIGIN" in result.stderr
    restricted = CliRunner().invoke(
        token_create, [*args, "--scope", "admin"], catch_exceptions=False
    )
    assert "has all permissions" not in restricted.stderr


@pytest.mark.asyncio
async def test_token_scoped_to_an_origin_warns_if_the_account_is_not_a_member(
    tmp_path: Path, data_option: tuple[str, str], capsys: pytest.CaptureFixture[str]
) -> None:
    """Publishing also requires a role, so the warning includes the command that grants it."""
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
                *data_option,
            ]
            await asyncio.to_thread(token_create.main, args, standalone_mode=False)
            return capsys.readouterr().err

        stderr = await create("ci")
        assert (
            "the owner, alice, can grant it with: stead origin invite acme ci --role maintainer "
            "--join" in stderr
        )
        assert "warning" not in await create("alice")


def test_token_creation_warns_when_it_creates_a_depot_in_the_default_root(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The running depot probably uses another directory and would reject the token.

    Listing and revoking tokens never create a depot.
    """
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
    # The depot exists now, so there is no second warning.
    assert "STEAD_ROOT" not in runner.invoke(token_create, args, catch_exceptions=False).stderr


@pytest.mark.parametrize(
    "args",
    [
        ("--account", "a b"),
        ("--account", "a", "--scope", "all"),
        ("--account", "a", "--expires", "never"),
    ],
)
def test_invalid_token_options_do_not_create_the_data_directory(
    data_option: tuple[str, str], args: tuple[str, ...]
) -> None:
    with pytest.raises((UsageError, FormatError)):
        run(token_create, *args, *data_option)
    assert not Path(data_option[1]).exists()


def test_revoking_an_unknown_token_fails(data_option: tuple[str, str]) -> None:
    """A typo must not look like a successful revocation."""
    with pytest.raises(NotFoundError):
        run(token_revoke, "nobody", *data_option)


@pytest.mark.asyncio
async def test_tokens_are_managed_through_the_admin_socket_of_a_running_server(
    tmp_path: Path,
) -> None:
    """The server holds the lock on the data directory. Changes take effect immediately."""
    async with running_depot(tmp_path / "depot") as depot, serve_admin_socket(depot.store):
        request = CreateToken("bob", scopes=["read"], expires_s=60)
        created = await asyncio.to_thread(run_admin_request, tmp_path / "depot", request)
        profile = await depot.request(routes.PROFILE, token=created.token)
        assert profile.json["name"] == "bob"
        await asyncio.to_thread(run_admin_request, tmp_path / "depot", RevokeToken(created.id))
        assert (await depot.request(routes.PROFILE, token=created.token)).status == 401
        with pytest.raises(NotFoundError):
            await asyncio.to_thread(run_admin_request, tmp_path / "depot", RevokeToken("nobody"))


@pytest.mark.asyncio
async def test_admin_socket_works_in_a_directory_with_a_long_path(tmp_path: Path) -> None:
    """Unix socket paths are limited to 108 bytes."""
    directory = tmp_path / ("d" * 100) / ("e" * 100)
    store = await asyncio.to_thread(open_store, directory)
    async with serve_admin_socket(store):
        assert (await asyncio.to_thread(send_request, directory, ListTokens())) == Tokens([])
    assert not (directory / "admin.sock").exists()
    await store.close()


@pytest.mark.asyncio
async def test_stale_admin_socket_is_replaced(tmp_path: Path) -> None:
    """The process that holds the data directory's lock owns the socket path."""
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
async def test_admin_socket_rejects_a_malformed_request_and_keeps_serving(
    tmp_path: Path, line: bytes
) -> None:
    """A different version of Stead could send such a request."""
    store = await asyncio.to_thread(open_store, tmp_path)
    async with serve_admin_socket(store):
        with closing(socket.socket(socket.AF_UNIX)) as client:
            client.setblocking(False)
            loop = asyncio.get_running_loop()
            await loop.sock_connect(client, str(tmp_path / "admin.sock"))
            await loop.sock_sendall(client, line)
            async with asyncio.timeout(60):
                response = await loop.sock_recv(client, 10_000)
        assert json.loads(response)["error"] == "UsageError"
        assert await asyncio.to_thread(send_request, tmp_path, ListTokens()) == Tokens([])
    await store.close()


@pytest.mark.asyncio
async def test_admin_socket_rejects_untrusted_users(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The server checks peer credentials instead of relying on file permissions."""
    store = await asyncio.to_thread(open_store, tmp_path)
    monkeypatch.setattr(admin_socket, "is_trusted_peer", lambda _: False)
    async with serve_admin_socket(store):
        with raises_error("denied", thing="the admin socket"):
            await asyncio.to_thread(send_request, tmp_path, ListTokens())
    await store.close()


def test_admin_request_without_a_server_raises_unavailable_error(tmp_path: Path) -> None:
    """Commands retry this error for a while."""
    with pytest.raises(UnavailableError):
        send_request(tmp_path, ListTokens())


def test_data_directory_cannot_be_opened_twice(tmp_path: Path) -> None:
    store = open_store(tmp_path)
    with raises_error("conflict", lock=True):
        open_store(tmp_path)
    asyncio.run(store.close())
    asyncio.run(open_store(tmp_path).close())


async def populate_depot(directory: Path, workspace: Path) -> list[str]:
    """Create a depot with two packages and return their checksums."""
    async with running_depot(directory) as depot:
        token = await depot.create_acme_origin()
        packages = [artifact(workspace, ident(name)) for name in ("web", "db")]
        for package in packages:
            assert (await depot.upload(package, token)).status == 201
        assert (
            await depot.request(routes.PACKAGE, **ident_params(packages[0].ident))
        ).status == 200
    return [package.checksum for package in packages]


def find_problems(data_option: tuple[str, str]) -> list[str]:
    """Run `depot verify` and return the subject of each problem.

    Assert that the command fails if and only if it finds one.
    """
    result = CliRunner().invoke(verify, [*data_option, "--json"])
    subjects = [row["thing"] for row in json.loads(result.stdout)["problems"]]
    assert isinstance(result.exception, TrustError) is bool(subjects)
    return subjects


def test_verify_passes_for_an_intact_depot(tmp_path: Path, data_option: tuple[str, str]) -> None:
    asyncio.run(populate_depot(Path(data_option[1]), tmp_path))
    report = run(verify, *data_option)
    assert (report["packages"], report["problems"]) == (2, [])
    # The head is the hash of the last audit entry, in hexadecimal.
    assert len(report["audit_head"]) == 64


def test_verify_reports_missing_and_corrupt_blobs(
    tmp_path: Path, data_option: tuple[str, str]
) -> None:
    web, db = asyncio.run(populate_depot(Path(data_option[1]), tmp_path))
    (Path(data_option[1]) / "blobs" / web[:2] / web).unlink()
    corrupt_blob = Path(data_option[1]) / "blobs" / db[:2] / db
    corrupt_blob.write_bytes(corrupt_blob.read_bytes()[:-1] + b"!")
    subjects = find_problems(data_option)
    assert [thing.split("/")[1] for thing in subjects] == ["web", "db"]


@pytest.mark.parametrize(
    "edit",
    [
        "UPDATE audit SET account = 'eve' WHERE seq = 3",
        "DELETE FROM audit WHERE seq = 3",
        "DELETE FROM audit WHERE seq = (SELECT max(seq) FROM audit)",
        "UPDATE audit SET detail = '{}' WHERE action = 'package.publish'",
    ],
)
def test_verify_detects_an_edited_audit_trail(
    tmp_path: Path, data_option: tuple[str, str], edit: str
) -> None:
    asyncio.run(populate_depot(Path(data_option[1]), tmp_path))
    with closing(sqlite3.connect(Path(data_option[1]) / "depot.sqlite")) as connection:
        connection.execute(edit)
        connection.commit()
    assert find_problems(data_option) == ["audit trail"]


def test_verify_detects_a_wrong_checksum_and_an_unknown_key_in_the_catalog(
    tmp_path: Path, data_option: tuple[str, str]
) -> None:
    web, db = asyncio.run(populate_depot(Path(data_option[1]), tmp_path))
    with closing(sqlite3.connect(Path(data_option[1]) / "depot.sqlite")) as connection:
        connection.execute("UPDATE packages SET checksum = ? WHERE checksum = ?", (db, web))
        connection.execute("UPDATE packages SET key_name = 'acme-20990101000000' WHERE name = 'db'")
        connection.commit()
    assert len(find_problems(data_option)) == 2


@pytest.mark.asyncio
async def test_a_running_depot_can_be_verified(tmp_path: Path) -> None:
    async with running_depot(tmp_path / "depot") as depot:
        token = await depot.create_acme_origin()
        assert (await depot.upload(artifact(tmp_path / "w"), token)).status == 201
        report = await asyncio.to_thread(run, verify, "--data", str(tmp_path / "depot"))
        assert (report["packages"], report["problems"]) == (1, [])
        assert (await depot.upload(artifact(tmp_path / "w", ident("db")), token)).status == 201


def test_verify_does_not_create_a_missing_depot(data_option: tuple[str, str]) -> None:
    """A mistyped path must not be reported as an empty, healthy depot."""
    with pytest.raises(NotFoundError, match="does not exist"):
        run(verify, *data_option)
    assert not Path(data_option[1]).exists()


@pytest.mark.asyncio
async def test_only_the_digest_of_a_token_is_on_disk(tmp_path: Path) -> None:
    """Stealing the depot's files must not reveal usable tokens."""
    store = await asyncio.to_thread(open_store, tmp_path)
    created = await tokens.create(store, "alice", [], 60)
    await store.close()
    database_bytes = (tmp_path / "depot.sqlite").read_bytes()
    assert created.id.encode() in database_bytes
    # The secret follows the prefix and the 16-character public ID.
    assert created.token.removeprefix("stead_")[16:].encode() not in database_bytes
    assert (tmp_path / "blobs").stat().st_mode & 0o077 == 0
