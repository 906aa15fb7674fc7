"""Tests for detecting credentials and removing them from URLs."""

from __future__ import annotations

import pytest

from builder.plan.private_content import has_credentials, without_credentials


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("git clone https://me:s3cret@example.org/a.git", "git clone https://example.org/a.git"),
        (
            "git clone https://0123456789abcdef0123@example.org/a.git",
            "git clone https://example.org/a.git",
        ),
        ("git clone ssh://git@example.org/a.git", None),
        (
            "https://example.org/a?x=1&access_token=s3cret&y=2",
            "https://example.org/a?x=1&access_token=…&y=2",
        ),
        ("postgres://{{cfg.user}}:{{cfg.password}}@db/shop", None),
        ("https://example.org/?token={{cfg.token}}", None),
        ("https://me:${PASSWORD}@example.org/", None),
        ("https://example.org:8080/@scope/name", None),
    ],
)
def test_credentials_are_removed_from_urls_but_placeholders_are_kept(
    text: str, expected: str | None
) -> None:
    """The manifest embeds the plan, including its templates. `None` means unchanged."""
    assert without_credentials(text) == (text if expected is None else expected)


def test_aws_example_key_is_not_a_credential() -> None:
    """Many applications have this key in a settings file that they need."""
    assert has_credentials(b"key = AKIA" + b"QWERTYUIOP123456")
    assert not has_credentials(b"key = AKIA" + b"IOSFODNN7EXAMPLE")
