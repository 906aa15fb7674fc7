"""Tests that generated connection settings suit the bundled PostgreSQL, which has no TLS."""

from __future__ import annotations

import pytest

from builder.detect.configuration.backing_services import (
    detect_required_services,
    render_backup_comment,
)
from tests.support.builder.sample_applications import make_application

URL = "postgresql://{account}:{password}@{host}:{port}/{database}"
EXAMPLE = "DATABASE_URL=postgresql://me:secret@localhost/shop"
GO = {"go.mod": "module shop\n\nrequire github.com/lib/pq v1.10.9\n"}


@pytest.mark.parametrize(
    ("suffix", "files", "variables"),
    [
        (
            ".go",
            {**GO, "main.go": 'os.Getenv("DATABASE_URL")'},
            {"DATABASE_URL": f"{URL}?sslmode=disable"},
        ),
        (
            ".go",
            {".env.example": f"{EXAMPLE}?sslmode=disable"},
            {"DATABASE_URL": f"{URL}?sslmode=disable"},
        ),
        (
            ".go",
            {".env.example": f"{EXAMPLE}?sslmode=require&timezone=UTC"},
            {"DATABASE_URL": f"{URL}?timezone=UTC&sslmode=disable"},
        ),
        (
            ".go",
            {**GO, ".env.example": 'DB_DSN="host=db sslmode=verify-full"'},
            {"DB_DSN": "host={host} port={port} sslmode=disable"},
        ),
        (
            ".go",
            {**GO, ".env.example": "DB_HOST=db"},
            {"DB_HOST": "{host}", "PGSSLMODE": "disable"},
        ),
        (
            ".go",
            {**GO, ".env.example": "DB_HOST=db\nDB_SSL_MODE=require"},
            {"DB_HOST": "{host}", "DB_SSL_MODE": "disable"},
        ),
        # SQLAlchemy passes sslmode on to asyncpg and pg8000, which raise a TypeError.
        (".py", {".env.example": EXAMPLE}, {"DATABASE_URL": URL}),
        (".py", {".env.example": f"{EXAMPLE}?ssl=require"}, {"DATABASE_URL": URL}),
        (
            ".py",
            {".env.example": f"{EXAMPLE}?sslmode=require&channel_binding=require"},
            {"DATABASE_URL": URL},
        ),
        (
            ".js",
            {".env.example": f"{EXAMPLE}?schema=public&sslmode=prefer&sslcert=a.pem"},
            {"DATABASE_URL": f"{URL}?schema=public"},
        ),
        (
            ".js",
            {".env.example": f"{EXAMPLE}?sslmode=disable"},
            {"DATABASE_URL": f"{URL}?sslmode=disable"},
        ),
        (
            ".js",
            {".env.example": f"{EXAMPLE}\nPGSSLMODE=require"},
            {"DATABASE_URL": URL, "PGSSLMODE": "disable"},
        ),
    ],
)
def test_connection_settings_do_not_require_tls(
    suffix: str, files: dict[str, str], variables: dict[str, str]
) -> None:
    """Options that require TLS are removed.

    Go applications also get `sslmode=disable`, because lib/pq requires TLS by default.
    """
    (requirement,) = detect_required_services(make_application(files), [suffix])
    assert requirement.variables == variables


def test_the_release_hook_of_a_go_application_still_suggests_a_dump() -> None:
    assert "pg_dump" in render_backup_comment(
        detect_required_services(make_application({".env.example": EXAMPLE}), [".go"])
    )
