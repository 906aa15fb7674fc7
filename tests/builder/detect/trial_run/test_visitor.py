"""The visitor of the first start: what a program writes at its first use."""

from __future__ import annotations

import subprocess
import sys
from http.server import BaseHTTPRequestHandler
from urllib.parse import parse_qs

from builder.detect.trial_run import start
from tests.support.builder.page_server import pages

FIRST = '<a href="/about">About</a> <a href="/logout">Sign out</a> <a href="http://other.example/">Elsewhere</a>'
REGISTER = """<form action="/register" method="post"><input type="hidden" name="token" value="t1"><input name="email" type="email">
<input name="password" type="password"><select name="plan"><option value="free"><option value="big"></select><input type="submit"></form>"""  # noqa: E501
UPLOAD = (
    '<form method="post" enctype="multipart/form-data"><textarea name="text"></textarea><input '
    'type="file" name="picture"></form>'
)


def test_links_are_followed_and_forms_are_sent_once() -> None:
    """With the values of a person. The pages behind them are used too; nothing signs out."""
    asked, sent = list[str](), list[tuple[str, str]]()

    class Site(BaseHTTPRequestHandler):
        def answer(self, text: str, status: int = 200, **headers: str) -> None:
            self.send_response(status)
            for name, value in {
                "Content-Type": "text/html",
                "Content-Length": str(len(text)),
                **headers,
            }.items():
                self.send_header(name, value)
            self.end_headers()
            self.wfile.write(text.encode())

        def do_GET(self) -> None:
            asked.append(self.path)
            self.answer(
                {"/": FIRST, "/about": REGISTER, "/own": UPLOAD + REGISTER}.get(self.path, "")
            )

        def do_POST(self) -> None:
            sent.append((self.path, self.rfile.read(int(self.headers["Content-Length"])).decode()))
            if self.path == "/register":
                self.answer("", 303, Location="/own")
            else:
                self.answer("")

        def log_message(self, *_: object) -> None: ...

    with pages(Site) as port:
        subprocess.run(
            [sys.executable, "-I", start.VISITOR_SCRIPT, str(port), "30"], check=True, timeout=60
        )
    assert asked == ["/", "/about", "/own"]
    (register, values), (upload, text) = sent
    assert (register, upload) == ("/register", "/own")
    assert parse_qs(values) == {
        "token": ["t1"],
        "email": ["ann@example.com"],
        "password": ["Example-0123"],
        "plan": ["free"],
    }
    assert 'name="text"\r\n\r\nexample' in text
    assert 'name="picture"; filename="example.txt"' in text
