"""Crawl a web application to make it write its persistent data.

Usage: python3 visitor.py PORT SECONDS

The crawler follows links and submits each form once with sample values. It stays on the program's
own port, avoids URLs that sign out or delete anything, and discards the responses. Whatever the
program writes in the meantime is considered its data.

This script runs standalone in the sandbox and must work on any Python installation.
"""

# ruff: noqa: S310  all addresses are the program's own

from __future__ import annotations

import re
import sys
import time
from collections.abc import Callable
from html.parser import HTMLParser
from http.client import HTTPException, HTTPMessage
from http.cookiejar import CookieJar
from typing import IO
from urllib.error import HTTPError
from urllib.parse import urlencode, urljoin, urlsplit
from urllib.request import (
    HTTPCookieProcessor,
    HTTPRedirectHandler,
    OpenerDirector,
    ProxyHandler,
    Request,
    build_opener,
)

PAGES_MAX = 12
FORMS_MAX = 8
PAGE_BYTES_MAX = 1_000_000  # In bytes.
RESPONSE_TIMEOUT_S = 5.0
BOUNDARY = "stead-example"
DESTRUCTIVE_URL = re.compile(
    r"(?i)(?:log|sign)[-_ ]?(?:out|off)|delete|remove|destroy|unregister|shut-?down|restart"
)
SAMPLES_BY_TYPE = {
    "email": "ann@example.com",
    "password": "Example-0123",
    "url": "http://example.com/",
    "number": "1",
    "range": "1",
    "tel": "0123456789",
    "date": "2026-01-31",
    "time": "12:00",
    "datetime-local": "2026-01-31T12:00",
    "month": "2026-01",
    "color": "#336699",
}
SAMPLES_BY_NAME = {
    "mail": SAMPLES_BY_TYPE["email"],
    "pass": SAMPLES_BY_TYPE["password"],
    "url": SAMPLES_BY_TYPE["url"],
    "link": SAMPLES_BY_TYPE["url"],
    "target": SAMPLES_BY_TYPE["url"],
}
SAMPLE_TEXT = "example"
BUTTON_TYPES = frozenset({"submit", "button", "reset", "image"})


def choose_sample_value(name: str, kind: str) -> str:
    """Return a plausible value for a form field with the given name and type."""
    if kind in {"checkbox", "radio"}:
        return "on"
    if kind == "hidden":
        return ""
    if kind in SAMPLES_BY_TYPE:
        return SAMPLES_BY_TYPE[kind]
    for word, value in SAMPLES_BY_NAME.items():
        if word in name.lower():
            return value
    return SAMPLE_TEXT


class Form:
    """An HTML form with a sample value for every field."""

    def __init__(self, page: str, attributes: dict[str, str]) -> None:
        self.address = urljoin(page, attributes.get("action", ""))
        self.is_post = attributes.get("method", "").lower() == "post"
        self.has_files = attributes.get("enctype", "").lower() == "multipart/form-data"
        self.values: dict[str, str] = {}
        self.files: list[str] = []

    @property
    def key(self) -> tuple[str, ...]:
        """A key that identifies the same form across different pages."""
        return (urlsplit(self.address).path, *sorted({*self.values, *self.files}))

    def add(self, tag: str, attributes: dict[str, str]) -> None:
        """Add a field. If several fields share a name, as radio buttons do, the first one wins."""
        name = attributes.get("name", "")
        kind = attributes.get("type", "text").lower()
        if (
            not name
            or name in self.values
            or (tag == "input" and kind in BUTTON_TYPES)
            or "disabled" in attributes
        ):
            return
        if kind == "file":
            self.files.append(name)
        elif tag == "select":
            self.values[name] = ""  # The value is filled in when the first <option> is parsed.
        elif tag == "button":
            self.values[name] = attributes.get("value", "")
        else:
            self.values[name] = attributes.get("value") or choose_sample_value(name, kind)

    def build_request(self) -> Request:
        """Return the request that a browser would send to submit the form."""
        if not self.is_post:
            return Request(f"{self.address.partition('?')[0]}?{urlencode(self.values)}")
        if not self.has_files:
            return Request(self.address, urlencode(self.values).encode())
        head = f"--{BOUNDARY}\r\nContent-Disposition: form-data; name="
        parts = [f'{head}"{name}"\r\n\r\n{value}\r\n' for name, value in self.values.items()]
        parts += [
            f'{head}"{name}"; filename="example.txt"\r\nContent-Type: text/plain\r\n\r\n'
            f"{SAMPLE_TEXT}\r\n"
            for name in self.files
        ]
        body = "".join([*parts, f"--{BOUNDARY}--\r\n"]).encode()
        return Request(
            self.address, body, {"Content-Type": f"multipart/form-data; boundary={BOUNDARY}"}
        )


class Page(HTMLParser):
    """A parser that collects the links and forms of an HTML page."""

    def __init__(self, address: str) -> None:
        super().__init__()
        self.address = address
        self.links: list[str] = []
        self.forms: list[Form] = []
        self.form: Form | None = None
        self.select = ""

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        attributes = {name: value or "" for name, value in attrs}
        if tag == "a" and attributes.get("href"):
            self.links.append(urljoin(self.address, attributes["href"]).partition("#")[0])
        elif tag == "form":
            self.form = Form(self.address, attributes)
            self.forms.append(self.form)
        elif self.form is not None and tag in {"input", "textarea", "select", "button"}:
            self.form.add(tag, attributes)
            self.select = attributes.get("name", "") if tag == "select" else ""
        elif (
            self.form is not None
            and tag == "option"
            and self.select
            and not self.form.values.get(self.select)
        ):
            self.form.values[self.select] = attributes.get("value", "")

    def handle_endtag(self, tag: str) -> None:
        if tag == "form":
            self.form = None


class RestrictedRedirectHandler(HTTPRedirectHandler):
    """A redirect handler that only follows redirects to allowed URLs."""

    def __init__(self, is_allowed: Callable[[str], bool]) -> None:
        self.is_allowed = is_allowed

    def redirect_request(
        self, req: Request, fp: IO[bytes], code: int, msg: str, headers: HTTPMessage, newurl: str
    ) -> Request | None:
        if not self.is_allowed(newurl):
            return None
        return super().redirect_request(req, fp, code, msg, headers, newurl)


class Visitor:
    """A crawler that keeps cookies between requests."""

    def __init__(self, port: int, deadline: float) -> None:
        self.hosts = (f"127.0.0.1:{port}", f"localhost:{port}")
        self.deadline = deadline
        self.opener: OpenerDirector = build_opener(
            ProxyHandler({}),
            HTTPCookieProcessor(CookieJar()),
            RestrictedRedirectHandler(self.is_allowed),
        )
        self.queue = [f"http://{self.hosts[0]}/"]  # The queue of URLs to visit.
        self.visited: set[str] = set()
        self.submitted_forms: set[tuple[str, ...]] = set()

    def visit(self) -> None:
        """Visit pages in the order in which they are discovered."""
        while self.queue and len(self.visited) < PAGES_MAX and time.monotonic() < self.deadline:
            address = self.queue.pop(0)
            if address not in self.visited:
                self.visited.add(address)
                self.read(Request(address))

    def read(self, request: Request) -> None:
        """Fetch a page, queue its links and submit its forms."""
        page = self.fetch_page(request)
        if page is None:
            return
        self.queue += [link for link in page.links if self.is_allowed(link)]
        for form in page.forms:
            if (
                len(self.submitted_forms) < FORMS_MAX
                and form.key not in self.submitted_forms
                and self.is_allowed(form.address)
                and time.monotonic() < self.deadline
            ):
                self.submitted_forms.add(form.key)
                self.read(form.build_request())

    def is_allowed(self, address: str) -> bool:
        """Return whether a URL belongs to the application and looks safe to request."""
        return urlsplit(address).netloc in self.hosts and not DESTRUCTIVE_URL.search(address)

    def fetch_page(self, request: Request) -> Page | None:
        """Send a request and return the parsed page, or None if the request fails."""
        try:
            with self.opener.open(request, timeout=RESPONSE_TIMEOUT_S) as response:
                address = response.geturl()
                content_type = response.headers.get_content_type()
                body = response.read(PAGE_BYTES_MAX)
        except HTTPError as error:
            error.close()
            return None
        except OSError, HTTPException, ValueError:
            return None
        page = Page(address)
        if content_type == "text/html":
            page.feed(body.decode("utf-8", "replace"))
        return page


if __name__ == "__main__":
    Visitor(int(sys.argv[1]), time.monotonic() + float(sys.argv[2])).visit()
