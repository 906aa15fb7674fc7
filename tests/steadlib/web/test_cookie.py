"""Tests for setting and removing the web UI's cookies."""

from __future__ import annotations

from types import SimpleNamespace

import pytest
from aiohttp import web

from steadlib.web.cookie import put_cookie, remove_cookie


@pytest.mark.parametrize(
    ("scheme", "forwarded_proto", "is_secure"),
    [
        ("http", "", False),
        ("https", "", True),
        ("http", "https", True),
        ("http", "https, http", True),
        ("https", "http", False),
    ],
)
def test_cookie_is_secure_only_if_the_browser_uses_https(
    scheme: str, forwarded_proto: str, is_secure: bool
) -> None:
    """A browser does not send a Secure cookie over plain HTTP."""
    request = SimpleNamespace(scheme=scheme, headers={"X-Forwarded-Proto": forwarded_proto})
    response = web.Response()
    put_cookie(request, response, "stead_x", "secret", max_age_s=60)
    cookie = response.cookies["stead_x"]
    assert (
        cookie.value,
        cookie["httponly"],
        cookie["samesite"],
        cookie["path"],
        cookie["max-age"],
    ) == (
        "secret",
        True,
        "Lax",
        "/",
        "60",
    )
    assert bool(cookie["secure"]) is is_secure


def test_removal_expires_the_cookie_on_the_same_path() -> None:
    response = web.Response()
    remove_cookie(response, "stead_x")
    cookie = response.cookies["stead_x"]
    assert (cookie.value, cookie["path"], cookie["max-age"]) == ("", "/", "0")
