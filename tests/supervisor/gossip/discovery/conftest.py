"""Fixtures for the peer discovery tests."""

from __future__ import annotations

import pytest

from steadlib.http import resolver


@pytest.fixture(autouse=True)
def reset_pending_lookups(monkeypatch: pytest.MonkeyPatch) -> None:
    """Forget DNS lookups that earlier tests left pending, since their threads cannot be killed."""
    monkeypatch.setattr(resolver, "_pending_lookups", {})
