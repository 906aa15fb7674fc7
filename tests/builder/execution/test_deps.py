"""Dependencies of a build, as installed packages."""

from __future__ import annotations

import threading
from dataclasses import replace
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import pytest

from builder.execution.deps import resolve
from hart.ident import Ident
from steadlib.errors import ConflictError, PlanError, SteadError
from tests.support.builder.workshop import Workshop


def test_two_releases_of_one_package_in_a_run_closure_are_refused(tmp_path: Path) -> None:
    """A process that loads both would be neither; for the steps alone two are harmless."""
    workshop = Workshop(tmp_path)

    def make(name: str, release: str, deps: str = "", build_deps: str = "") -> None:
        plan = (
            f"[package]\nname = '{name}'\nversion = '1'\ndeps = [{deps}]\n"
            f"build_deps = [{build_deps}]\n"
        )
        workshop.install(workshop.build(workshop.plan(plan, name=name), release=release))

    make("lib", "20260101000001")
    make("a", "20260101000002", "'acme/lib'")
    make("lib", "20260101000003")
    make("b", "20260101000004", "'acme/lib'")
    with pytest.raises(ConflictError, match="acme/lib: conflicting releases are required"):
        make("top", "20260101000005", "'acme/a', 'acme/b'")
    make("top", "20260101000006", "'acme/a'", "'acme/b'")


def test_a_package_that_depends_on_itself_by_its_origin_from_outside_is_refused(
    tmp_path: Path,
) -> None:
    """The plan names no origin, so only the build can see it."""
    workshop = Workshop(tmp_path)
    with pytest.raises(PlanError, match="is this package itself"):
        workshop.build(
            workshop.plan("[package]\nname = 'top'\nversion = '1'\ndeps = ['acme/top']\n")
        )


def test_dependencies_come_through_the_proxy_of_the_environment(tmp_path: Path) -> None:
    """As `pkg install` asks the depot. The token does not travel unencrypted without a word."""
    asked, notes = list[str](), list[str]()

    class Proxy(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            asked.append(self.path)
            self.send_response(404)
            self.send_header("Content-Length", "0")
            self.end_headers()

        def log_message(self, *_: object) -> None:
            pass

    workshop = Workshop(tmp_path)
    with HTTPServer(("127.0.0.1", 0), Proxy) as proxy:
        threading.Thread(target=proxy.serve_forever, daemon=True).start()
        options = replace(
            workshop.options,
            depot_url="http://depot.invalid",
            token="secret",
            proxy=f"http://127.0.0.1:{proxy.server_port}",
        )
        with pytest.raises(SteadError, match="there is no depot"):
            resolve([], [Ident.parse("acme/lib")], options, "x86_64-linux", notes.append)
        proxy.shutdown()
    assert {path.partition("/v1")[0] for path in asked} == {"http://depot.invalid"}
    assert "the token is sent unencrypted to depot.invalid; use https" in notes
