"""Tests for the static file server that Stead packages with front-end applications."""

from __future__ import annotations

import threading
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import ThreadingHTTPServer
from pathlib import Path
from urllib.error import HTTPError
from urllib.request import Request, urlopen

import pytest

from builder.detect.languages.page_server import SiteHandler
from tests.support.waiting import DEADLINE_S


@contextmanager
def run_server() -> Iterator[str]:
    server = ThreadingHTTPServer(("127.0.0.1", 0), SiteHandler)
    thread = threading.Thread(target=server.serve_forever, kwargs={"poll_interval": 0.01})
    thread.start()
    try:
        yield f"http://127.0.0.1:{server.server_port}"
    finally:
        server.shutdown()
        thread.join()
        server.server_close()


def fetch(url: str, accept: str = "*/*") -> tuple[int, str]:
    try:
        with urlopen(Request(url, headers={"Accept": accept}), timeout=DEADLINE_S) as response:
            return response.status, response.read().decode()
    except HTTPError as error:
        with error:
            return error.code, error.read().decode()


@pytest.fixture
def site(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.chdir(tmp_path)
    for name in ("index.html", "about.html", "assets/a.js"):
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_text(name)
    return tmp_path


@pytest.mark.usefixtures("site")
def test_client_side_routes_fall_back_to_index_html() -> None:
    """Reloads and bookmarks must work, but a missing script must still return 404."""
    with run_server() as url:
        assert fetch(f"{url}/orders/7?all=1") == (200, "index.html")
        assert fetch(f"{url}/users/a.smith", "text/html") == (200, "index.html")
        assert fetch(f"{url}/about?b") == (200, "about.html")
        assert fetch(f"{url}/assets/a.js") == (200, "assets/a.js")
        assert fetch(f"{url}/assets/") == (200, "index.html")
        assert fetch(f"{url}/assets/b.js")[0] == 404


def test_custom_404_page_disables_the_fallback(site: Path) -> None:
    """Static site generators write a 404.html, and their sites have no client-side routes."""
    (site / "404.html").write_text("nothing here")
    with run_server() as url:
        assert fetch(f"{url}/orders/7") == (404, "nothing here")
        assert fetch(f"{url}/assets/") == (404, "nothing here")
        assert fetch(f"{url}/") == (200, "index.html")
