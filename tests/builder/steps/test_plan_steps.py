"""Tests for source verification and secret handling in the steps of a plan.toml build.

A `Workshop` builds and installs packages in a temporary Stead root directory.
"""

from __future__ import annotations

import hashlib
from pathlib import Path

import pytest

from builder.execution import process
from builder.execution.reporter import Reporter
from builder.plan.source import Pin, Scheme, Source
from builder.source.fetch import CachedSource
from builder.source.tool import extract_error
from builder.steps.plan_sources import verify
from steadlib.errors import BuildError
from tests.support.builder.workshop import Workshop
from tests.support.errors import raises_error


def test_a_source_that_changed_in_the_cache_since_it_was_fetched_is_refused(tmp_path: Path) -> None:
    """The source is hashed again just before it is unpacked."""
    sha256 = hashlib.sha256(b"right").hexdigest()
    pin = Pin(scheme=Scheme.NPM, locator="a@1.0.0", sha256=sha256)
    file = tmp_path / "a.tgz"
    source = CachedSource(file, "a.tgz", sha256, pin, Source(pins=(pin,)))
    log = process.Log(tmp_path / "log")
    file.write_bytes(b"right")
    verify([source], Reporter().tee(log))
    file.write_bytes(b"wrong")
    with raises_error("trust", thing="npm a@1.0.0"):
        verify([source], Reporter().tee(log))
    log.close()


def test_steps_do_not_inherit_tokens_from_the_environment(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The build step fails if it finds either token in its environment."""
    workshop = Workshop(tmp_path)
    monkeypatch.setenv("STEAD_TOKEN", "of-the-process")
    plan_dir = workshop.plan(
        "[package]\nname = 'top'\nversion = '1'\n[steps]\nbuild = 'env; ! env | grep of-the'\n"
    )
    built = workshop.build(
        plan_dir, environ={**workshop.options.environ, "HAB_AUTH_TOKEN": "of-the-options"}
    )
    assert built.logs is not None
    assert "pkg_name=top" in (built.logs / "01-build.log").read_text()


def test_url_credentials_are_redacted_from_logs_and_errors(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """Steps and package managers print the URLs that they request."""
    workshop = Workshop(tmp_path)
    url = "https://me:s3cret@example.org/a?token=s3cret"
    plan_dir = workshop.plan(
        f"[package]\nname = 'top'\nversion = '1'\n[steps]\nbuild = 'echo asked {url}; exit 1'\n"
    )
    with pytest.raises(BuildError) as caught:
        workshop.build(plan_dir)
    log = Path(str(caught.value.data["log"])).read_text()
    assert "asked https://example.org/a?token=…" in log
    pin = Pin(scheme=Scheme.URL, locator=url, sha256="0" * 64)
    assert "s3cret" not in (
        f"{capsys.readouterr().err} {caught.value.data} {pin} "
        f"{extract_error(f'error: cannot read {url}')}"
    )
