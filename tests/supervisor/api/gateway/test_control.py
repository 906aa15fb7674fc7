"""`POST /v1/control`: which requests are carried out."""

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
from supervisor.api.gateway.access import AccessControl
from supervisor.api.gateway.control import require_private_connection
from supervisor.api.gateway.server import Gateway
from supervisor.base.control.client import encode_frame
from supervisor.base.control.messages import OperatorRole
from supervisor.model.spec.spec import ServiceGroup
from supervisor.ring.remote_commands.client import GatewayAddress, run_on_host
from supervisor.ring.remote_commands.operators import TOKEN_FORMAT
from tests.support.gateway.control_client import operator
from tests.support.gateway.running_gateway import served, url
from tests.support.supervisor.real_supervisor import lay_package


async def ask(made: Gateway, token: str, command: str, **fields: Any) -> Any:
    """As `stead --on URL` does."""
    environ, request = {"STEAD_SUP_TOKEN": token}, {"command": command, **fields}
    return await asyncio.to_thread(
        run_on_host, url(made, ""), request, Path("none"), environ, print, print
    )


@pytest.mark.asyncio
async def test_a_command_of_an_operator_is_carried_out(tmp_path: Path) -> None:
    async with served(tmp_path) as (found, made):
        token = operator(found)
        assert [row["name"] for row in (await ask(made, token, "ring members"))["rows"]] == ["h1"]
        with pytest.raises(
            DeniedError, match="has the role view, but stop requires the role operate"
        ):
            await ask(made, token, "stop", name="web")


@pytest.mark.asyncio
@pytest.mark.parametrize("installed", [False, True])
async def test_only_an_administrator_sees_values_that_no_schema_declares(
    tmp_path: Path, installed: bool
) -> None:
    """By each way to them, for a package without a schema and for one that this host does not
    have.
    """
    async with served(tmp_path) as (found, made):
        for version, word in enumerate(("first", "second"), start=1):
            found.ring.put(
                "group/db.default/config",
                encode({"text": f'password = "hunter-{word}"\n[log]\nlevel = "{word}"\n'}),
            )
            assert found.group_configs.current_version(ServiceGroup("db", "default")) == version
        requests: list[tuple[str, dict[str, Any]]] = [
            ("config show", {"target": "db.default"}),
            ("config show", {"target": "db.default", "why": "password"}),
            ("config show", {"target": "db.default", "why": "log"}),
            ("config diff", {"group": "db.default"}),
        ]
        if installed:
            lay_package(found.root, "t/db/1.0/20260101000000")
            requests += [
                ("config show", {"target": "t/db"}),
                ("config show", {"target": "t/db", "why": "log.level"}),
            ]
        for role in OperatorRole:
            token = operator(found, role)
            for command, fields in requests:
                answer = await ask(made, token, command, **fields, unprivileged=False)
                assert "log" in str(answer)
                assert ("second" in str(answer)) is (role is OperatorRole.ADMINISTER), answer
                assert "why" in fields or ("administer" in (answer["notice"] or "")) is (
                    role is not OperatorRole.ADMINISTER
                )


@pytest.mark.asyncio
async def test_without_a_token_in_the_ring_nothing_is_accepted(tmp_path: Path) -> None:
    async with served(tmp_path) as (_, made):
        with pytest.raises(DeniedError, match="unknown to this ring") as caught:
            await ask(made, TOKEN_FORMAT.mint(bytes(10), bytes(32)), "status")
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
async def test_other_requests_get_a_problem(
    tmp_path: Path, method: str, body: bytes, status: int
) -> None:
    async with served(tmp_path) as (found, made), aiohttp.ClientSession() as session:
        headers = {"Authorization": f"Bearer {operator(found)}"}
        async with session.request(
            method, url(made, "/v1/control"), data=body, headers=headers
        ) as response:
            assert (response.status, response.content_type) == (status, "application/problem+json")


@pytest.mark.parametrize(
    ("remote", "secure", "allowed"),
    [("127.0.0.1", False, True), ("192.0.2.1", True, True), ("192.0.2.1", False, False)],
)
def test_a_token_comes_by_tls_or_from_this_host(remote: str, secure: bool, allowed: bool) -> None:
    request = cast(web.BaseRequest, SimpleNamespace(remote=remote, secure=secure))
    if allowed:
        require_private_connection(request)
    else:
        with pytest.raises(DeniedError, match="not encrypted"):
            require_private_connection(request)


@pytest.mark.parametrize("token", ["", "other"])
def test_where_only_operators_are_answered_each_request_needs_their_token(token: str) -> None:
    access = AccessControl(
        token,
        requires_loopback_host=False,
        operators_only=True,
        is_operator=lambda given: given == "ann",
    )
    access.check("GET", {"Authorization": "Bearer ann"})
    for given in ("", "Bearer ", "Bearer bob"):
        with pytest.raises(DeniedError):
            access.check("GET", {"Authorization": given})


@pytest.mark.parametrize(
    ("text", "url_"),
    [
        ("https://web-1", "https://web-1:9631"),
        ("http://127.0.0.1:1/", "http://127.0.0.1:1"),
        ("https://[::1]:2", "https://[::1]:2"),
    ],
)
def test_a_gateway_has_a_url(text: str, url_: str) -> None:
    assert GatewayAddress.parse(text).url == url_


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
def test_other_urls_get_no_token(text: str) -> None:
    with pytest.raises(SteadError):
        GatewayAddress.parse(text)


class CutOff(BaseHTTPRequestHandler):
    """A gateway that is lost after the first line of a log."""

    asked = 0

    def do_POST(self) -> None:
        type(self).asked += 1
        self.rfile.read(int(self.headers["Content-Length"]))
        self.send_response(200)
        self.end_headers()
        self.wfile.write(encode_frame({"part": "a line"}))


def test_a_log_whose_connection_is_lost_is_not_shown_twice() -> None:
    lines = list[str]()
    with HTTPServer(("127.0.0.1", 0), CutOff) as gateway:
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
    assert (lines, CutOff.asked) == (["a line"], 1)


def test_a_port_where_nothing_listens_is_named() -> None:
    with pytest.raises(UnavailableError, match="no supervisor is listening at this address"):
        run_on_host(
            "http://127.0.0.1:1",
            {"command": "status"},
            Path("none"),
            {"STEAD_SUP_TOKEN": "x"},
            print,
            print,
        )
