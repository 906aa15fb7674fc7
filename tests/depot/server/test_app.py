"""Tests for the HTTP behavior that all of the depot's routes share, using real sockets."""

from __future__ import annotations

import asyncio
import hashlib
from base64 import b32decode
from contextlib import suppress
from pathlib import Path

import pytest

from depot import routes
from depot.server import access, tokens
from depot.server.accounts_and_login import admin
from depot.server.admin_messages import ListTokens
from depot.server.app import HANDLERS, HEAD_ROUTES
from depot.server.request import check_transfer_rate
from depot.server.store import now_us
from steadlib import limits
from steadlib.errors import UnavailableError
from tests.support.depot.artifacts import artifact, ident
from tests.support.depot.running_depot import RunningDepot, ident_params, running_depot

pytestmark = pytest.mark.asyncio


async def send_raw(depot: RunningDepot, data: bytes, *, then_close: bool = False) -> bytes:
    """Send raw bytes and return the first chunk of the response, or b"" after a reset."""
    reader, writer = await asyncio.open_connection("127.0.0.1", depot.port)
    try:
        writer.write(data)
        if then_close:
            writer.write_eof()
        try:
            async with asyncio.timeout(60):
                return await reader.read(65536)
        except ConnectionResetError:
            return b""
    finally:
        writer.close()
        with suppress(ConnectionError):
            await writer.wait_closed()


async def test_minimum_transfer_rate_applies_only_after_the_grace_period() -> None:
    check_transfer_rate(received=0, elapsed_s=limits.UPLOAD_GRACE_S)
    check_transfer_rate(received=limits.UPLOAD_RATE_MIN, elapsed_s=limits.UPLOAD_GRACE_S + 1)
    with pytest.raises(UnavailableError) as caught:
        check_transfer_rate(
            received=limits.UPLOAD_RATE_MIN - 1, elapsed_s=limits.UPLOAD_GRACE_S + 1
        )
    assert routes.status_of(caught.value) == 408


async def test_every_route_has_a_handler() -> None:
    assert set(HANDLERS) == set(routes.ROUTES)


async def test_an_unknown_path_is_404_and_a_wrong_method_405(tmp_path: Path) -> None:
    async with running_depot(tmp_path) as depot:
        for method, path, status, text in (
            ("GET", "/nowhere", 404, "/v1/nowhere: does not exist"),
            ("DELETE", "/status", 405, "/v1/status: does not support DELETE, only GET, HEAD"),
            ("GET", "/depot/origins", 405, "/v1/depot/origins: does not support GET, only POST"),
            ("PROPFIND", "/status", 405, "/v1/status: does not support PROPFIND, only GET, HEAD"),
        ):
            response = await depot.request(path, method=method)
            assert (response.status, response.data.decode()) == (status, text), (method, path)
        assert (await depot.request(routes.STATUS, method="DELETE")).headers["Allow"] == "GET, HEAD"
        assert await depot.get("/v2/status") == 404


async def test_head_is_supported_for_status_and_downloads(tmp_path: Path) -> None:
    async with running_depot(tmp_path) as depot:
        assert (await depot.request(routes.STATUS, method="HEAD")).status == 200
        assert routes.DOWNLOAD in HEAD_ROUTES
        assert (await depot.request("/depot/origins/acme", method="HEAD")).status == 405


async def test_invalid_token_returns_401_even_on_public_routes(tmp_path: Path) -> None:
    """The response does not reveal what is wrong with the token."""
    async with running_depot(tmp_path) as depot:
        good, revoked = await depot.token(), await depot.token()
        await tokens.revoke(depot.store, revoked)
        mistyped = good[:-1] + ("a" if good[-1] != "a" else "b")
        # These two have valid checksums, so the depot must look them up to reject them.
        unknown = access.build_token(bytes(10), secret=bytes(32))
        good_id = b32decode(access.parse_token(good).public_id, casefold=True)
        wrong_secret = access.build_token(good_id, secret=bytes(32))
        for header in (
            "",
            "Bearer",
            "Bearer x",
            f"Basic {good}",
            f"Bearer {mistyped}",
            f"Bearer {unknown}",
            f"Bearer {wrong_secret}",
            f"Bearer {revoked}",
            f"Bearer {good} {good}",
        ):
            response = await depot.request(routes.STATUS, headers={"Authorization": header})
            assert (response.status, response.headers["WWW-Authenticate"]) == (401, "Bearer"), (
                header
            )
            assert response.data.startswith(
                b"access denied: the token is unknown, expired or revoked"
            ), header
        assert (await depot.request(routes.STATUS, token=good)).status == 200


async def test_authentication_is_checked_before_routing(tmp_path: Path) -> None:
    """This matches Habitat Builder."""
    async with running_depot(tmp_path) as depot:
        assert (await depot.request("/nowhere", token="stead_wrong")).status == 401
        assert (
            await depot.request(routes.STATUS, method="PATCH", token="stead_wrong")
        ).status == 401
        assert (await depot.request("/nowhere", token=await depot.token())).status == 404


async def test_a_revoked_token_stops_working_at_once(tmp_path: Path) -> None:
    async with running_depot(tmp_path) as depot:
        token = await depot.token()
        assert (await depot.request(routes.PROFILE, token=token)).status == 200
        await tokens.revoke(depot.store, token)
        assert (await depot.request(routes.PROFILE, token=token)).status == 401


def advance_clock(monkeypatch: pytest.MonkeyPatch, seconds: int) -> None:
    """Move the clock with which the server checks tokens into the future."""
    monkeypatch.setattr("depot.server.app.now_us", lambda: now_us() + seconds * 1_000_000)


async def test_an_expired_token_returns_401(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with running_depot(tmp_path) as depot:
        token = (await tokens.create(depot.store, "alice", [], expires_s=600)).token
        assert (await depot.request(routes.PROFILE, token=token)).status == 200
        advance_clock(monkeypatch, 600)
        assert (await depot.request(routes.PROFILE, token=token)).status == 401


async def test_a_token_in_the_url_is_ignored_and_no_token_is_logged(
    tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    """URLs end up in logs, so tokens are accepted only in headers."""
    async with running_depot(tmp_path) as depot:
        token = await depot.create_acme_origin()
        assert (
            await depot.request(routes.PROFILE, query={"token": token, "access_token": token})
        ).status == 401
        assert (
            await depot.request(
                routes.ORIGIN_CREATE, token=token, query={"token": token}, json={"name": "x"}
            )
        ).status == 201
    logged = capfd.readouterr().err
    assert '"event": "request"' in logged
    assert token not in logged


async def test_last_use_of_a_token_is_recorded_once_per_minute(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Each update costs a database commit."""
    async with running_depot(tmp_path) as depot:
        token = await depot.token()

        async def use_token() -> str | None:
            """Send a request, and return the token's recorded time of last use."""
            assert (await depot.request(routes.PROFILE, token=token)).status == 200
            (row,) = (await admin.execute_request(depot.store, ListTokens())).tokens
            return row.last_used_at

        first_use = await use_token()
        assert first_use is not None
        assert await use_token() == first_use
        advance_clock(monkeypatch, 61)
        assert await use_token() > first_use


async def test_error_is_plain_text_or_problem_json_depending_on_accept(tmp_path: Path) -> None:
    """Habitat's client prints the plain text, while Stead's client requests JSON."""
    async with running_depot(tmp_path) as depot:
        plain = await depot.request(routes.ORIGIN_SHOW, origin="nobody")
        assert (plain.status, plain.data) == (404, b"origin nobody: does not exist")
        response = await depot.request(
            routes.ORIGIN_SHOW,
            origin="nobody",
            headers={"Accept": f"application/json, {routes.PROBLEM_JSON}"},
        )
        assert response.status == 404
        assert response.headers["Content-Type"] == routes.PROBLEM_JSON
        assert routes.problem_text(response.json) == "origin nobody: does not exist"


async def test_the_prefix_is_configurable(tmp_path: Path) -> None:
    """Some depots run behind a proxy under /bldr."""
    async with running_depot(tmp_path, prefix="/bldr/v1") as depot:
        assert (await depot.request(routes.STATUS)).status == 200
        assert await depot.get("/v1/status") == 404


async def test_oversized_compressed_or_malformed_body_is_rejected(tmp_path: Path) -> None:
    async with running_depot(tmp_path) as depot:
        token = await depot.token()
        for body, headers, status in (
            (b"x" * (limits.REQUEST_TEXT_MAX + 1), {}, 413),
            (b"{}", {"Content-Encoding": "gzip"}, 415),
            (b"{", {}, 400),
            (b"[" * 60_000, {}, 400),
            (b"\xff", {}, 400),
            (b"[]", {}, 400),
            (b'{"name": 1}', {}, 400),
        ):
            response = await depot.request(
                routes.ORIGIN_CREATE, token=token, data=body, headers=headers
            )
            assert response.status == status, body[:20]


async def test_expect_100_continue_is_rejected_before_the_body_is_sent(tmp_path: Path) -> None:
    async with running_depot(tmp_path) as depot:
        path = depot.prefix + routes.UPLOAD.path(**ident_params(ident()))
        head = (
            f"POST {path}?checksum={'0' * 64} HTTP/1.1\r\nHost: x\r\nContent-Length: 1000000\r\n"
            "Expect: 100-continue\r\n"
        )
        response = await send_raw(depot, f"{head}Connection: close\r\n\r\n".encode())
        assert response.startswith(b"HTTP/1.1 401 ")
        token = await depot.create_acme_origin()
        response = await send_raw(depot, f"{head}Authorization: Bearer {token}\r\n\r\n".encode())
        assert response.startswith(b"HTTP/1.1 100 ")


async def test_truncated_upload_stores_nothing(tmp_path: Path) -> None:
    async with running_depot(tmp_path) as depot:
        token, package = await depot.create_acme_origin(), artifact(tmp_path / "w")
        path = depot.prefix + routes.UPLOAD.path(**ident_params(package.ident))
        head = (
            f"POST {path}?checksum={package.checksum}&target={package.target} HTTP/1.1\r\n"
            "Host: x\r\n"
            f"Authorization: Bearer {token}\r\n"
        )
        # The first body lacks its last byte, and the second lacks its terminating chunk.
        for framing, body in (
            (f"Content-Length: {len(package.data)}", package.data[:-1]),
            (
                "Transfer-Encoding: chunked",
                f"{len(package.data):x}\r\n".encode() + package.data + b"\r\n",
            ),
        ):
            response = await send_raw(
                depot, f"{head}{framing}\r\n\r\n".encode() + body, then_close=True
            )
            assert b" 201 " not in response
            await depot.wait_for_uploads()
            assert depot.blobs() == []
        assert (await depot.upload(package, token)).status == 201


async def test_an_absolute_url_is_served_as_its_path(tmp_path: Path) -> None:
    """Proxies send absolute URLs. The host part is ignored."""
    async with running_depot(tmp_path) as depot:
        response = await send_raw(
            depot,
            b"GET http://elsewhere/v1/status HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n",
        )
        assert response.startswith(b"HTTP/1.1 200 ")


@pytest.mark.parametrize("route", [routes.UPLOAD, routes.ORIGIN_CREATE])
async def test_trickling_body_times_out_with_408(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, route: routes.Route
) -> None:
    monkeypatch.setattr(limits, "UPLOAD_GRACE_S", 0.2)
    async with running_depot(tmp_path) as depot:
        token = await depot.create_acme_origin()
        path = depot.prefix + route.path(**ident_params(ident())) + f"?checksum={'0' * 64}"
        reader, writer = await asyncio.open_connection("127.0.0.1", depot.port)
        writer.write(
            (
                f"POST {path} HTTP/1.1\r\nHost: x\r\nAuthorization: Bearer {token}\r\n"
                "Content-Length: 60000\r\n\r\n"
            ).encode()
        )
        response = asyncio.ensure_future(reader.readuntil(b"\r\n"))
        async with asyncio.timeout(20):
            while not response.done():
                writer.write(b"x")
                await asyncio.wait([response], timeout=0.05)
        assert (await response).startswith(b"HTTP/1.1 408 ")
        writer.close()
        with suppress(ConnectionError):
            await writer.wait_closed()
        await depot.wait_for_uploads()


async def test_a_connection_that_never_sends_a_request_is_closed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """This protects against Slowloris attacks."""
    monkeypatch.setattr(limits, "HEADER_TIMEOUT_S", 0.1)
    async with running_depot(tmp_path) as depot:
        reader, writer = await asyncio.open_connection("127.0.0.1", depot.port)
        writer.write(b"GET /v1/status HTT")
        async with asyncio.timeout(60):
            with suppress(ConnectionResetError):
                assert await reader.read() == b""
        writer.close()
        with suppress(ConnectionError):
            await writer.wait_closed()


async def test_concurrent_uploads_of_different_packages_all_succeed(tmp_path: Path) -> None:
    async with running_depot(tmp_path) as depot:
        token = await depot.create_acme_origin()
        packages = [
            artifact(tmp_path / "w", ident(f"app{number}"), content=bytes([number]) * 5000)
            for number in range(20)
        ]
        responses = await asyncio.gather(*(depot.upload(package, token) for package in packages))
        assert [response.status for response in responses] == [201] * 20
        assert depot.blobs() == sorted(
            hashlib.blake2b(package.data, digest_size=32).hexdigest() for package in packages
        )
