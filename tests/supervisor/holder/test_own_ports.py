"""Two copies of a program that opens its port itself listen there at the same time, and no other
program can.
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
from tests.support.supervisor.real_holder import Stand, eventually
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


def command(language: str, folder: Path) -> list[str]:
    """The program, with its arguments but the last one, which is the port."""
    program = shutil.which(language)
    if program is None:
        pytest.skip(f"needs {language}")
    match language:
        case "java":
            (folder / "Web.java").write_text(PROGRAMS[language])
            return [program, str(folder / "Web.java")]
        case "go":
            (folder / "web.go").write_text(PROGRAMS[language])
            subprocess.run([program, "build", "-o", folder / "web", folder / "web.go"], check=True)
            return [str(folder / "web")]
        case _:
            return [program, "-c" if language == "python3" else "-e", PROGRAMS[language]]


def copy(
    stand: Stand, language: str, folder: Path, port: int, word: str, **others: object
) -> StartRequest:
    env = {**os.environ, "STAND": stand.token, "WORD": word, **reuseport_filter.PLAIN_TCP}
    return stand.request(*command(language, folder), str(port), env=env, own_ports="web", **others)


async def answer(port: int, source: str = "") -> str:
    """The word of the copy that answers; empty: none does."""
    try:
        reader, writer = await asyncio.open_connection(
            "127.0.0.1", port, local_addr=(source, 0) if source else None
        )
    except ConnectionRefusedError:
        return ""
    writer.write(b"GET / HTTP/1.0\r\n\r\n")
    async with asyncio.timeout(20):
        said = await reader.read()
    writer.close()
    return said.rpartition(b"\r\n")[2].decode()


async def until_answered(port: int, word: str, source: str = "") -> None:
    response = None

    async def has_expected_response() -> bool:
        nonlocal response
        response = await answer(port, source)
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


async def choose(stand: Stand, service: str, place: int) -> None:
    with ExitStack() as closing:
        sockets = await asyncio.to_thread(
            holder_sockets.fetch_sockets_by_address, stand.socket, service
        )
        reuseport_filter.route_connections(
            [closing.enter_context(each) for each in sockets.values()], place
        )


@pytest.mark.parametrize("language", PROGRAMS)
async def test_the_next_copy_opens_the_same_port(
    stand: Stand, tmp_path: Path, language: str
) -> None:
    """It gets the requests when it was chosen, and probes before."""
    stand.launch()
    client, port = await stand.client(), free_port()
    await client.start("web", copy(stand, language, tmp_path, port, "one"))
    await until_answered(port, "one")
    await choose(stand, "web", 0)
    await client.start("web._next", copy(stand, language, tmp_path, port, "two"))
    await until_answered(port, "two", reuseport_filter.PROBE_SOURCE_ADDRESS)
    assert {await answer(port) for _ in range(20)} == {"one"}
    await choose(stand, "web", 1)
    assert {await answer(port) for _ in range(20)} == {"two"}


async def test_a_port_of_another_program_stays_in_use(stand: Stand, tmp_path: Path) -> None:
    """Also if that is a service that shares its ports with its own copies."""
    stand.launch()
    client, port = await stand.client(), free_port()
    await client.start("web", copy(stand, "python3", tmp_path, port, "one"))
    await until_answered(port, "one")
    await client.start(
        "shop", replace(copy(stand, "python3", tmp_path, port, "two"), own_ports="shop")
    )
    await eventually(
        lambda: "Address already in use" in stand.log("web").read_text(), "it says why"
    )
    assert await answer(port) == "one"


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


async def test_two_services_that_bind_before_either_listens_do_not_share_a_port(stand, tmp_path):
    stand.launch()
    client, port = await stand.client(), str(free_port())
    files = {name: tmp_path / f"{name}.result" for name in ("web", "shop")}
    for name, other in (("web", "shop"), ("shop", "web")):
        argv = [sys.executable, "-c", BINDS_THEN_LISTENS, port, str(files[name]), str(files[other])]
        await client.start(name, stand.request(*argv, own_ports=name))
        await eventually(files[name].exists, f"{name} has bound the port")
    await eventually(lambda: all(file.read_text() for file in files.values()), "both have tried")
    assert sorted(file.read_text() for file in files.values()) == ["listening", "refused"]


async def test_the_next_holder_shares_the_ports_too(stand: Stand, tmp_path: Path) -> None:
    """After an upgrade, and after a crash."""
    stand.launch()
    client, port = await stand.client(), free_port()
    await client.start("web", copy(stand, "python3", tmp_path, port, "one"))
    await until_answered(port, "one")
    await client.upgrade_holder(sys.executable)
    async for _ in client.events():  # until the connection ends with that image
        pass
    await stand.client()
    await choose(stand, "web", 0)
    stand.kill_holder()
    stand.launch()
    client = await stand.client()
    await choose(stand, "web", 0)
    await client.start("web._next", copy(stand, "python3", tmp_path, port, "two"))
    await until_answered(port, "two", reuseport_filter.PROBE_SOURCE_ADDRESS)
    assert await answer(port) == "one"
