"""Tests for the dedicated Unix user that each isolated service gets."""

import re
from pathlib import Path

from steadlib.linux.service_user import NOBODY, derive_user_name, resolve_service_account


def test_every_service_gets_a_distinct_and_valid_user_name() -> None:
    """User names are lowercase and have at most 32 characters, including the prefix "hab-"."""
    services = ["shop", "Shop", "SHOP", "123", "x" * 28, "x" * 29, "x" * 30]
    names = set(map(derive_user_name, services))
    assert len(names) == len(services)
    assert "hab-shop" in names
    assert all(re.fullmatch(r"[a-z][a-z0-9_-]{0,31}", name) for name in names)


def test_a_service_whose_user_is_missing_has_no_privileges() -> None:
    directory = Path("/hab/svc/never-loaded")
    account = resolve_service_account(
        directory, user=None, group=None, isolate=True, can_switch=True
    )
    # `owner` holds the UID and the GID.
    assert (account.user, account.owner) == ("hab-never-loaded", [NOBODY, NOBODY])
