"""Tests of authentication, roles and error handling in the gateway's `POST /v1/control` API."""

from __future__ import annotations

import asyncio
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from threading import Thread
from types import SimpleNamespace
from typing import Any, cast

import aiohttp
import pytest
from aiohttp import web

from steadlib.errors import DeniedError, SteadError, UnavailableError
from steadlib.wire import encode
from supervisor.base.control.client import encode_frame
from supervisor.base.control.messages import OperatorRole
from supervisor.features.gateway.access import AccessControl
from supervisor.features.gateway.control import require_private_connection
from supervisor.features.gateway.server import Gateway
from supervisor.model.spec.spec import ServiceGroup
from supervisor.ring.remote_commands.client import GatewayAddress, run_on_host
from supervisor.ring.remote_commands.operators import TOKEN_FORMAT
from tests.support.gateway.control_client import create_operator_token
from tests.support.gateway.running_gateway import serve_gateway, url
from tests.support.supervisor.real_supervisor import install_package


async def send_command(gateway: Gateway, token: str, command: str, **fields: Any) -> Any:
    """Send a command the way `stead --on URL` does."""
    environ, request = {"STEAD_SUP_TOKEN": token}, {"command": command, **fields}
    return await asyncio.to_thread(
        run_on_host, url(gateway, ""), request, Path("none"), environ, print, print
    )


@pytest.mark.asyncio
async def test_command_runs_only_if_the_operator_has_the_required_role(tmp_path: Path) -> None:
    async with serve_gateway(tmp_path) as (host, gateway):
        token = create_operator_token(host)
        assert [
            row["name"] for row in (await send_command(gateway, token, "ring members"))["rows"]
        ] == ["h1"]
        with pytest.raises(
            DeniedError, match="has the role view, but stop requires the role operate"
        ):
            await send_command(gateway, token, "stop", name="web")


@pytest.mark.asyncio
@pytest.mark.parametrize("installed", [False, True])
async def test_only_an_administrator_sees_values_that_no_schema_declares(
    tmp_path: Path, installed: bool
) -> None:
    """This applies both to a package without a schema and to one that is not installed."""
    async with serve_gateway(tmp_path) as (host, gateway):
        for version, word in enumerate(("first", "second"), start=1):
            host.ring.put(
                "group/db.default/config",
                encode({"text": f'password = "hunter-{word}"\n[log]\nlevel = "{word}"\n'}),
            )
            assert host.group_configs.current_version(ServiceGroup("db", "default")) == version
        requests: list[tuple[str, dict[str, Any]]] = [
            ("config show", {"target": "db.default"}),
            ("config show", {"target": "db.default", "why": "password"}),
            ("config show", {"target": "db.default", "why": "log"}),
            ("config diff", {"group": "db.default"}),
        ]
        if installed:
            install_package(host.root, "t/db/1.0/20260101000000")
            requests += [
                ("config show", {"target": "t/db"}),
                ("config show", {"target": "t/db", "why": "log.level"}),
            ]
        for role in OperatorRole:
            token = create_operator_token(host, role)
            for command, fields in requests:
                # The token's role decides, even though the request claims to be privileged.
                response = await send_command(gateway, token, command, **fields, unprivileged=False)
                assert "log" in str(response)
                assert ("second" in str(response)) is (role is OperatorRole.ADMINISTER), response
                if "why" not in fields:
                    names_required_role = "administer" in (response["notice"] or "")
                    assert names_required_role is (role is not OperatorRole.ADMINISTER)


@pytest.mark.asyncio
async def test_unknown_token_is_rejected(tmp_path: Path) -> None:
    async with serve_gateway(tmp_path) as (_, gateway):
        with pytest.raises(DeniedError, match="unknown to this ring") as caught:
            await send_command(gateway, TOKEN_FORMAT.mint(bytes(10), bytes(32)), "status")
        assert "stead sup token create" in caught.value.next


@pytest.mark.asyncio
@pytest.mark.parametrize(
    ("method", "body", "status"),
    [
        ("GET", b"", 405),
        ("POST", b"", 400),
        ("POST", b"{}", 400),
        ("POST", encode([1]), 400),
        ("POST", bytes(300_000), 413),
    ],
)
async def test_malformed_request_gets_a_problem_json_response(
    tmp_path: Path, method: str, body: bytes, status: int
) -> None:
    async with serve_gateway(tmp_path) as (host, gateway), aiohttp.ClientSession() as session:
        headers = {"Authorization": f"Bearer {create_operator_token(host)}"}
        async with session.request(
            method, url(gateway, "/v1/control"), data=body, headers=headers
        ) as response:
            assert (response.status, response.content_type) == (status, "application/problem+json")


@pytest.mark.parametrize(
    ("remote", "secure", "allowed"),
    [("127.0.0.1", False, True), ("192.0.2.1", True, True), ("192.0.2.1", False, False)],
)
def test_token_is_accepted_only_over_tls_or_loopback(
    remote: str, secure: bool, allowed: bool
) -> None:
    request = cast(web.BaseRequest, SimpleNamespace(remote=remote, secure=secure))
    if allowed:
        require_private_connection(request)
    else:
        with pytest.raises(DeniedError, match="not encrypted"):
            require_private_connection(request)


@pytest.mark.parametrize("token", ["", "other"])
def test_operators_only_mode_requires_an_operator_token(token: str) -> None:
    access = AccessControl(
        token,
        requires_loopback_host=False,
        operators_only=True,
        is_operator=lambda credential: credential == "ann",
    )
    access.check("GET", {"Authorization": "Bearer ann"})
    for credential in ("", "Bearer ", "Bearer bob"):
        with pytest.raises(DeniedError):
            access.check("GET", {"Authorization": credential})


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("https://web-1", "https://web-1:9631"),
        ("http://127.0.0.1:1/", "http://127.0.0.1:1"),
        ("https://[::1]:2", "https://[::1]:2"),
    ],
)
def test_gateway_url_is_normalized(text: str, expected: str) -> None:
    assert GatewayAddress.parse(text).url == expected


@pytest.mark.parametrize(
    "text",
    [
        "http://web-1",
        "ftp://web-1",
        "https://",
        "https://web-1:x",
        "https://web-1/path",
        "https://[::1",
    ],
)
def test_insecure_or_malformed_gateway_url_is_rejected(text: str) -> None:
    with pytest.raises(SteadError):
        GatewayAddress.parse(text)


class DisconnectingHandler(BaseHTTPRequestHandler):
    """A gateway that closes the connection after the first log line."""

    request_count = 0

    def do_POST(self) -> None:
        type(self).request_count += 1
        self.rfile.read(int(self.headers["Content-Length"]))
        self.send_response(200)
        self.end_headers()
        self.wfile.write(encode_frame({"part": "a line"}))


def test_log_request_is_not_retried_after_the_connection_is_lost() -> None:
    lines = list[str]()
    with HTTPServer(("127.0.0.1", 0), DisconnectingHandler) as gateway:
        Thread(target=gateway.serve_forever, daemon=True).start()
        address = f"http://127.0.0.1:{gateway.server_port}"
        try:
            with pytest.raises(UnavailableError, match="the connection was lost"):
                run_on_host(
                    address,
                    {"command": "logs"},
                    Path("none"),
                    {"STEAD_SUP_TOKEN": "x"},
                    print,
                    lines.append,
                )
        finally:
            gateway.shutdown()
    assert (lines, DisconnectingHandler.request_count) == (["a line"], 1)


def test_refused_connection_reports_that_no_supervisor_is_listening() -> None:
    with pytest.raises(UnavailableError, match="no supervisor is listening at this address"):
        run_on_host(
            "http://127.0.0.1:1",
            {"command": "status"},
            Path("none"),
            {"STEAD_SUP_TOKEN": "x"},
            print,
            print,
        )
