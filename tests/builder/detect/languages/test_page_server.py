"""The server of a bundle, as a browser meets it."""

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
def serving() -> Iterator[str]:
    server = ThreadingHTTPServer(("127.0.0.1", 0), SiteHandler)
    thread = threading.Thread(target=server.serve_forever, kwargs={"poll_interval": 0.01})
    thread.start()
    try:
        yield f"http://127.0.0.1:{server.server_port}"
    finally:
        server.shutdown()
        thread.join()
        server.server_close()


def answer(address: str, accept: str = "*/*") -> tuple[int, str]:
    try:
        with urlopen(Request(address, headers={"Accept": accept}), timeout=DEADLINE_S) as found:
            return found.status, found.read().decode()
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
def test_the_page_answers_its_own_routes() -> None:
    """After a reload and from a bookmark; a missing script is no page."""
    with serving() as address:
        assert answer(f"{address}/orders/7?all=1") == (200, "index.html")
        assert answer(f"{address}/users/a.smith", "text/html") == (200, "index.html")
        assert answer(f"{address}/about?b") == (200, "about.html")
        assert answer(f"{address}/assets/a.js") == (200, "assets/a.js")
        assert answer(f"{address}/assets/") == (200, "index.html")
        assert answer(f"{address}/assets/b.js")[0] == 404


def test_a_site_with_a_page_for_errors_has_no_routes(site: Path) -> None:
    """Generators of static pages write one."""
    (site / "404.html").write_text("nothing here")
    with serving() as address:
        assert answer(f"{address}/orders/7") == (404, "nothing here")
        assert answer(f"{address}/assets/") == (404, "nothing here")
        assert answer(f"{address}/") == (200, "index.html")
