"""Small web applications in several languages, and a helper that installs releases of them.

Each application binds its own port, takes a second to start, and exits immediately on SIGTERM. Its
first argument selects a failure mode. It serves a WebSocket at /chat, except for the Java
application, whose server lacks WebSockets and keeps a streaming response open instead.
"""

from __future__ import annotations

import subprocess
from pathlib import Path

from hart.root import Root
from tests.support.supervisor.real_supervisor import install_package

# "crashes" exits at startup, "sick" never becomes ready, and "dies" exits after five seconds.
FAILURE_MODES = ("crashes", "sick", "dies")
READINESS_CHECK = (
    "[ready]\nhttp = 'http://127.0.0.1:{{cfg.port}}/'\ninterval_s = 0.2\ndeadline_s = 30\n"
)
# Maps each language to its source file name, command template and source code.
PROGRAMS = {
    "python": (
        "web.py",
        "python3 {file}",
        """
import http.server, os, sys, threading, time
word, port = sys.argv[1:]
time.sleep(1)
if word == "crashes":
    sys.exit("no such table")
if word == "dies":
    threading.Timer(5, os._exit, [1]).start()
class Web(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    wbufsize = 4096
    def do_POST(self):
        if self.path == "/chat":
            self.wfile.write(b"HTTP/1.1 101 Go on\\r\\nConnection: Upgrade\\r\\nUpgrade: websocket\\r\\n\\r\\n")
            self.wfile.flush()
            return self.rfile.read()
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        self.send_response(500 if word == "sick" else 200)
        self.send_header("Content-Length", "2")
        self.end_headers()
        self.wfile.write(b"ok")
    do_GET = do_POST
    def log_message(self, *_): pass
class Server(http.server.ThreadingHTTPServer):
    request_queue_size = 1000
Server(("", int(port)), Web).serve_forever()
""",  # noqa: E501
    ),
    "node": (
        "web.js",
        "node {file}",
        """
const [word, port] = process.argv.slice(2)
setTimeout(() => {
  if (word === "crashes") throw new Error("no such table")
  const server = require("http").createServer((request, response) => {
    request.resume().on("end", () => { response.statusCode = word === "sick" ? 500 : 200; response.end("ok") })
  })
  server.on("upgrade", (_, socket) => {
    socket.on("error", () => {}).write("HTTP/1.1 101 Go on\\r\\nConnection: Upgrade\\r\\nUpgrade: websocket\\r\\n\\r\\n")
  })
  if (word === "dies") setTimeout(() => process.exit(1), 5000)
  server.requestTimeout = 0
  server.listen(port)
}, 1000)
""",  # noqa: E501
    ),
    "go": (
        "web.go",
        "{file}",
        """
package main

import ("fmt"; "io"; "net/http"; "os"; "time")

func main() {
    time.Sleep(time.Second)
    if os.Args[1] == "crashes" { panic("no such table") }
    http.HandleFunc("/", func(w http.ResponseWriter, r *http.Request) {
        io.Copy(io.Discard, r.Body)
        if os.Args[1] == "sick" { w.WriteHeader(500) }
        fmt.Fprint(w, "ok")
    })
    http.HandleFunc("/chat", func(w http.ResponseWriter, r *http.Request) {
        connection, _, _ := w.(http.Hijacker).Hijack()
        fmt.Fprint(connection, "HTTP/1.1 101 Go on\\r\\nConnection: Upgrade\\r\\nUpgrade: websocket\\r\\n\\r\\n")
        io.Copy(io.Discard, connection)
    })
    if os.Args[1] == "dies" { time.AfterFunc(5*time.Second, func() { os.Exit(1) }) }
    panic(http.ListenAndServe(":"+os.Args[2], nil))
}
""",  # noqa: E501
    ),
    "java": (
        "Web.java",
        (
            "java -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -Dsun.net.httpserver.nodelay=true -cp "
            "{folder} Web"
        ),
        """
public class Web {
    public static void main(String[] argv) throws Exception {
        Thread.sleep(1000);
        if (argv[0].equals("crashes")) throw new IllegalStateException("no such table");
        var server = com.sun.net.httpserver.HttpServer.create(new java.net.InetSocketAddress(Integer.parseInt(argv[1])), 1000);
        server.setExecutor(java.util.concurrent.Executors.newCachedThreadPool());
        server.createContext("/", call -> {
            call.getRequestBody().readAllBytes();
            call.sendResponseHeaders(argv[0].equals("sick") ? 500 : 200, 2);
            call.getResponseBody().write("ok".getBytes());
            call.close();
        });
        server.createContext("/chat", call -> {
            call.sendResponseHeaders(200, 0);
            call.getResponseBody().write('.');
            call.getResponseBody().flush();
        });
        server.start();
        if (argv[0].equals("dies")) { Thread.sleep(5000); System.exit(1); }
    }
}
""",  # noqa: E501
    ),
}


class Application:
    """A compiled sample application, from which numbered releases can be installed."""

    def __init__(self, language: str, directory: Path, port: int, drain_s: float) -> None:
        name, command, text = PROGRAMS[language]
        self._port, self._drain_s, self._release_number, file = port, drain_s, 0, directory / name
        file.write_text(text)
        if language == "go":
            file = directory / "web"
            subprocess.run(["go", "build", "-o", file, directory / name], check=True)
        if language == "java":
            subprocess.run(["javac", "-d", directory, file], check=True)
        self.command = command.format(file=file, folder=directory)

    def install_release(self, root: Root, word: str = "good") -> str:
        """Install the next release with the given failure mode, and return its ident."""
        self._release_number += 1
        ident = f"bench/web/1.{self._release_number}/20260101000000"
        run_hook = (
            f'#!/bin/sh\n# {{{{cfg.colour}}}}\nexec {self.command} {word} "{{{{cfg.port}}}}"\n'
        )
        metafiles = {
            "service.toml": (
                f"overlap = true\n{READINESS_CHECK}[drain]\ntimeout_s = {self._drain_s}\n"
            ),
            "default.toml": f'port = {self._port}\ncolour = "red"\n',
            "EXPORTS": "port=port\n",
        }
        install_package(
            root,
            ident,
            files={"hooks/run": run_hook, "service.py": "", "config/service.json": ""},
            metafiles=metafiles,
        )
        return ident
