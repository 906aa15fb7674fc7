"""Helpers for browser tests of the supervisor's web UI."""

from __future__ import annotations

import threading
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from playwright.async_api import Page, expect

from tests.support.browser import browser_page

TIMEOUT_MS = 60_000


class NotFoundHandler(BaseHTTPRequestHandler):
    """A request handler that responds with 404, like a depot that has no packages."""

    def do_GET(self) -> None:
        self.send_error(404)

    def log_message(self, *_: object) -> None:
        pass


@contextmanager
def empty_depot() -> Iterator[str]:
    """Run a stub depot without packages, and yield its URL."""
    with ThreadingHTTPServer(("127.0.0.1", 0), NotFoundHandler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield f"http://127.0.0.1:{server.server_port}"
        server.shutdown()


@asynccontextmanager
async def signed_in(port: int, token: str) -> AsyncIterator[Page]:
    """Yield a phone-sized browser page that is signed in to the web UI on `port`."""
    async with browser_page(f"http://127.0.0.1:{port}", width=390) as page:
        page.set_default_timeout(TIMEOUT_MS)
        await page.goto("/")
        await page.get_by_label("Token").fill(token)
        await page.get_by_role("button", name="Sign in").click()
        await expect(page.get_by_role("heading", name="Hosts").first).to_be_visible(
            timeout=TIMEOUT_MS
        )
        yield page
