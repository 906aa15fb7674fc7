"""Tests for sharing a port between the old and new instance of a service that binds it itself.

The holder, the parent process of all services, intercepts bind(2) to enable SO_REUSEPORT. Each test
server responds with the value of $WORD, which identifies the instance. `own_ports` names the
service whose instances may share ports, and `web._next` is the new instance of `web`.
"""

from __future__ import annotations

import asyncio
import os
import shutil
import socket
import subprocess
import sys
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path

import pytest

from supervisor.holder.client import holder_sockets
from supervisor.holder.protocol import StartRequest
from supervisor.service.run import reuseport_filter
from tests.support.supervisor.real_holder import HolderHarness, eventually
from tests.support.waiting import until_async

pytestmark = [pytest.mark.slow, pytest.mark.asyncio]

PROGRAMS = {
    "python3": """
import http.server, os, sys
class Web(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.end_headers()
        self.wfile.write(os.environ["WORD"].encode())
http.server.ThreadingHTTPServer(("", int(sys.argv[1])), Web).serve_forever()""",
    "node": (
        "require('http').createServer((_, answer) => "
        "answer.end(process.env.WORD)).listen(process.argv[1])"
    ),
    "java": """
        public class Web { public static void main(String[] argv) throws Exception {
            var server = com.sun.net.httpserver.HttpServer.create(new java.net.InetSocketAddress(Integer.parseInt(argv[0])), 0);
            server.createContext("/", call -> {
                var word = System.getenv("WORD").getBytes(); call.sendResponseHeaders(200, word.length);
                call.getResponseBody().write(word); call.close(); });
            server.start(); } }""",  # noqa: E501
    "go": """
        package main
        import ("fmt"; "net/http"; "os")
        func main() {
            http.HandleFunc("/", func(w http.ResponseWriter, r *http.Request) { fmt.Fprint(w, os.Getenv("WORD")) })
            panic(http.ListenAndServe(":" + os.Args[1], nil)) }""",  # noqa: E501
}


def build_command(language: str, directory: Path) -> list[str]:
    """Return the command that runs the test server, without the final port argument."""
    program = shutil.which(language)
    if program is None:
        pytest.skip(f"needs {language}")
    match language:
        case "java":
            (directory / "Web.java").write_text(PROGRAMS[language])
            return [program, str(directory / "Web.java")]
        case "go":
            (directory / "web.go").write_text(PROGRAMS[language])
            subprocess.run(
                [program, "build", "-o", directory / "web", directory / "web.go"], check=True
            )
            return [str(directory / "web")]
        case _:
            return [program, "-c" if language == "python3" else "-e", PROGRAMS[language]]


def make_server_request(
    harness: HolderHarness,
    language: str,
    directory: Path,
    port: int,
    word: str,
    **overrides: object,
) -> StartRequest:
    env = {**os.environ, "STAND": harness.token, "WORD": word, **reuseport_filter.PLAIN_TCP}
    return harness.request(
        *build_command(language, directory), str(port), env=env, own_ports="web", **overrides
    )


async def fetch_body(port: int, source: str = "") -> str:
    """Return the response body, or an empty string if the connection is refused."""
    try:
        reader, writer = await asyncio.open_connection(
            "127.0.0.1", port, local_addr=(source, 0) if source else None
        )
    except ConnectionRefusedError:
        return ""
    writer.write(b"GET / HTTP/1.0\r\n\r\n")
    async with asyncio.timeout(20):
        response = await reader.read()
    writer.close()
    return response.rpartition(b"\r\n")[2].decode()


async def wait_for_response(port: int, word: str, source: str = "") -> None:
    response = None

    async def has_expected_response() -> bool:
        nonlocal response
        response = await fetch_body(port, source)
        return response == word

    await until_async(
        f"port {port} responds with {word!r}",
        has_expected_response,
        within_s=120,
        interval_s=0.05,
        details=lambda: response,
    )


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as free:
        return int(free.getsockname()[1])


async def route_traffic(harness: HolderHarness, service: str, instance_index: int) -> None:
    """Route new connections to the old instance (index 0) or the new instance (index 1)."""
    with ExitStack() as closing:
        sockets = await asyncio.to_thread(
            holder_sockets.fetch_sockets_by_address, harness.socket, service
        )
        reuseport_filter.route_connections(
            [closing.enter_context(listener) for listener in sockets.values()], instance_index
        )


@pytest.mark.parametrize("language", PROGRAMS)
async def test_new_instance_binds_the_same_port(
    harness: HolderHarness, tmp_path: Path, language: str
) -> None:
    """The new instance receives only probes until traffic is routed to it."""
    harness.launch()
    client, port = await harness.client(), free_port()
    await client.start("web", make_server_request(harness, language, tmp_path, port, "one"))
    await wait_for_response(port, "one")
    await route_traffic(harness, "web", 0)
    await client.start("web._next", make_server_request(harness, language, tmp_path, port, "two"))
    await wait_for_response(port, "two", reuseport_filter.PROBE_SOURCE_ADDRESS)
    assert {await fetch_body(port) for _ in range(20)} == {"one"}
    await route_traffic(harness, "web", 1)
    assert {await fetch_body(port) for _ in range(20)} == {"two"}


async def test_different_service_cannot_share_the_port(
    harness: HolderHarness, tmp_path: Path
) -> None:
    """This applies even if both services share ports among their own instances."""
    harness.launch()
    client, port = await harness.client(), free_port()
    await client.start("web", make_server_request(harness, "python3", tmp_path, port, "one"))
    await wait_for_response(port, "one")
    await client.start(
        "shop",
        replace(make_server_request(harness, "python3", tmp_path, port, "two"), own_ports="shop"),
    )
    await eventually(
        lambda: "Address already in use" in harness.log("web").read_text(),
        "the bind error is logged",
    )
    assert await fetch_body(port) == "one"


BINDS_THEN_LISTENS = """
import pathlib, socket, sys, time
port, mine, other = int(sys.argv[1]), *map(pathlib.Path, sys.argv[2:])
server = socket.socket()
server.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
server.bind(("", port))
mine.touch()
while not other.exists():
    time.sleep(0.01)
try:
    server.listen()
except OSError:
    mine.write_text("refused")
else:
    mine.write_text("listening")
time.sleep(600)
"""


async def test_two_services_that_bind_before_either_listens_do_not_share_a_port(harness, tmp_path):
    harness.launch()
    client, port = await harness.client(), str(free_port())
    files = {name: tmp_path / f"{name}.result" for name in ("web", "shop")}
    for name, other in (("web", "shop"), ("shop", "web")):
        argv = [sys.executable, "-c", BINDS_THEN_LISTENS, port, str(files[name]), str(files[other])]
        await client.start(name, harness.request(*argv, own_ports=name))
        await eventually(files[name].exists, f"{name} has bound the port")
    await eventually(lambda: all(file.read_text() for file in files.values()), "both have tried")
    assert sorted(file.read_text() for file in files.values()) == ["listening", "refused"]


async def test_port_sharing_survives_holder_upgrade_and_crash(
    harness: HolderHarness, tmp_path: Path
) -> None:
    harness.launch()
    client, port = await harness.client(), free_port()
    await client.start("web", make_server_request(harness, "python3", tmp_path, port, "one"))
    await wait_for_response(port, "one")
    await client.upgrade_holder(sys.executable)
    async for _ in client.events():  # The upgrade closes the connection.
        pass
    await harness.client()
    await route_traffic(harness, "web", 0)
    harness.kill_holder()
    harness.launch()
    client = await harness.client()
    await route_traffic(harness, "web", 0)
    await client.start("web._next", make_server_request(harness, "python3", tmp_path, port, "two"))
    await wait_for_response(port, "two", reuseport_filter.PROBE_SOURCE_ADDRESS)
    assert await fetch_body(port) == "one"
