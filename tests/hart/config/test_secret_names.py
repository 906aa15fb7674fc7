"""Tests for recognising secrets by their names.

An internal secret is known only to the application, so Stead can generate its value.
"""

from __future__ import annotations

import pytest

from hart.config.secret_names import is_internal_secret, is_secret


@pytest.mark.parametrize(
    "name",
    [
        "SECRET_KEY",
        "JWT_SECRET",
        "env.SESSION_SECRET",
        "secret_key_base",
        "APP_KEY",
        "NEXTAUTH_SECRET",
        "PASSWORD_SALT",
    ],
)
def test_application_key_is_an_internal_secret(name: str) -> None:
    assert is_internal_secret(name)


@pytest.mark.parametrize(
    "name",
    [
        "AWS_SECRET_ACCESS_KEY",
        "STRIPE_SECRET_KEY",
        "OAUTH_CLIENT_SECRET",
        "API_TOKEN",
        "SMTP_PASSWORD",
        "SMTP_PASS",
    ],
)
def test_third_party_credential_is_secret_but_not_internal(name: str) -> None:
    assert is_secret(name)
    assert not is_internal_secret(name)


def test_url_with_a_password_is_secret() -> None:
    assert is_secret("DATABASE", "postgres://me:word@db/shop")
    assert not is_secret("BASE_URL", "https://example.org")
