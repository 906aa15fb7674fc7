"""Tests for resolving a build's dependencies.

A `Workshop` builds and installs packages in a temporary Stead root directory.
"""

from __future__ import annotations

import threading
from dataclasses import replace
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import pytest

from builder.execution.deps import resolve
from hart.ident import Ident
from steadlib.errors import PlanError, SteadError
from tests.support.builder.workshop import Workshop
from tests.support.errors import raises_error


def test_conflicting_releases_are_rejected_in_runtime_dependencies_only(tmp_path: Path) -> None:
    """A process cannot safely load two releases of a library, but build tools may differ."""
    workshop = Workshop(tmp_path)

    def build_and_install(name: str, release: str, deps: str = "", build_deps: str = "") -> None:
        plan = (
            f"[package]\nname = '{name}'\nversion = '1'\ndeps = [{deps}]\n"
            f"build_deps = [{build_deps}]\n"
        )
        workshop.install(workshop.build(workshop.plan(plan, name=name), release=release))

    # Packages a and b are built against different releases of lib.
    build_and_install("lib", "20260101000001")
    build_and_install("a", "20260101000002", deps="'acme/lib'")
    build_and_install("lib", "20260101000003")
    build_and_install("b", "20260101000004", deps="'acme/lib'")
    with raises_error("conflict", thing="dependency acme/lib"):
        build_and_install("top", "20260101000005", deps="'acme/a', 'acme/b'")
    build_and_install("top", "20260101000006", deps="'acme/a'", build_deps="'acme/b'")


def test_self_dependency_is_rejected_when_the_origin_comes_from_an_option(
    tmp_path: Path,
) -> None:
    """The plan names no origin, so the cycle cannot be detected until the build."""
    workshop = Workshop(tmp_path)
    with pytest.raises(PlanError, match="is this package itself"):
        workshop.build(
            workshop.plan("[package]\nname = 'top'\nversion = '1'\ndeps = ['acme/top']\n")
        )


def test_depot_requests_use_the_proxy_and_warn_about_an_unencrypted_token(tmp_path: Path) -> None:
    requested_urls, notes = list[str](), list[str]()

    class Proxy(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            requested_urls.append(self.path)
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
    assert {path.partition("/v1")[0] for path in requested_urls} == {"http://depot.invalid"}
    assert "the token is sent unencrypted to depot.invalid; use https" in notes
