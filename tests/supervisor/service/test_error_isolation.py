"""Tests for error boundaries, which log one service's error and let other services continue."""

from __future__ import annotations

import json
from pathlib import Path
from types import SimpleNamespace
from typing import Any

from supervisor.base.journal.writer import Journal
from supervisor.holder.protocol import holder_unavailable
from supervisor.service.error_isolation import ErrorBoundary, LoopErrorBoundary


def test_repeated_error_is_logged_once_until_it_clears(tmp_path: Path) -> None:
    """Loops run every second and would otherwise flood the journal."""
    host: Any = SimpleNamespace(journal=Journal(tmp_path / "journal"))
    boundary, processed = LoopErrorBoundary(host, "its lease"), []
    for should_fail in (True, True, False, True):
        for name in ("web", "api"):
            with boundary.guard(name):
                if should_fail and name == "web":
                    raise KeyError("planted")
                processed.append(name)
    entries = [json.loads(line) for line in (tmp_path / "journal").read_text().splitlines()]
    # The first and the fourth iteration are logged. `because` is an entry's message.
    assert [entry["subject"] for entry in entries] == ["web", "web"]
    assert "internal error in its lease: KeyError: 'planted'" in entries[0]["because"]
    assert processed.count("api") == 4


def test_configuration_values_are_redacted_from_errors(tmp_path: Path) -> None:
    host: Any = SimpleNamespace(
        journal=Journal(tmp_path / "journal"), changed=SimpleNamespace(notify_all=lambda: None)
    )
    boundary = ErrorBoundary(host, "web", lambda text: text.replace("planted", "***"))
    with boundary.guard("its work"):
        int("planted")
    assert "invalid literal for int() with base 10: '***'" in boundary.recent_error
    assert "planted'" not in (tmp_path / "journal").read_text()


def test_lost_holder_connection_is_not_an_internal_error(tmp_path: Path) -> None:
    """The holder is the parent process that starts services for the supervisor."""
    host: Any = SimpleNamespace(
        journal=Journal(tmp_path / "journal"), changed=SimpleNamespace(notify_all=lambda: None)
    )
    boundary = ErrorBoundary(host, "web")
    # The argument is an arbitrary label for the guarded work.
    with boundary.guard("the names of its copies"):
        raise holder_unavailable("closed the connection")
    assert boundary.recent_error == "the names of its copies: holder: closed the connection"
