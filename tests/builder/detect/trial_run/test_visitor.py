"""Tests for the crawler that exercises a web application during a trial run.

The crawler follows links and submits forms, so that Stead can observe which files the application
writes.
"""

from __future__ import annotations

import subprocess
import sys
from http.server import BaseHTTPRequestHandler
from urllib.parse import parse_qs

from builder.detect.trial_run import start
from tests.support.builder.page_server import serve_pages

HOME_PAGE = '<a href="/about">About</a> <a href="/logout">Sign out</a> <a href="http://other.example/">Elsewhere</a>'
REGISTER_FORM = """<form action="/register" method="post"><input type="hidden" name="token" value="t1"><input name="email" type="email">
<input name="password" type="password"><select name="plan"><option value="free"><option value="big"></select><input type="submit"></form>"""  # noqa: E501
UPLOAD_FORM = (
    '<form method="post" enctype="multipart/form-data"><textarea name="text"></textarea><input '
    'type="file" name="picture"></form>'
)


def test_links_are_followed_and_forms_are_sent_once() -> None:
    """The crawler enters realistic values, follows redirects, and avoids logout links."""
    visited_paths, submissions = list[str](), list[tuple[str, str]]()

    class Site(BaseHTTPRequestHandler):
        def respond(self, text: str, status: int = 200, **headers: str) -> None:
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
            visited_paths.append(self.path)
            self.respond(
                {"/": HOME_PAGE, "/about": REGISTER_FORM, "/own": UPLOAD_FORM + REGISTER_FORM}.get(
                    self.path, ""
                )
            )

        def do_POST(self) -> None:
            submissions.append(
                (self.path, self.rfile.read(int(self.headers["Content-Length"])).decode())
            )
            if self.path == "/register":
                self.respond("", 303, Location="/own")
            else:
                self.respond("")

        def log_message(self, *_: object) -> None: ...

    with serve_pages(Site) as port:
        subprocess.run(
            [sys.executable, "-I", start.VISITOR_SCRIPT, str(port), "30"], check=True, timeout=60
        )
    assert visited_paths == ["/", "/about", "/own"]
    (register, values), (upload, text) = submissions
    assert (register, upload) == ("/register", "/own")
    # The hidden field keeps its value, and the others get the crawler's built-in sample values.
    assert parse_qs(values) == {
        "token": ["t1"],
        "email": ["ann@example.com"],
        "password": ["Example-0123"],
        "plan": ["free"],
    }
    assert 'name="text"\r\n\r\nexample' in text
    assert 'name="picture"; filename="example.txt"' in text
