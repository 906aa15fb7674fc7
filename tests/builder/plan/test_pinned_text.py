"""Tests for inserting checksums and lock files into plan.toml while preserving its formatting."""

from __future__ import annotations

import tomllib

import pytest

from builder.plan.pinned_text import add_hashes, unpinned, use_lock
from builder.plan.source import Scheme

PLAN = """\
[package]
name = "web"   # ours

[[source]]
file = "web.conf"
  [[source]]                      # indented, as some people write it
  url = "https://example.org/web-1.tar.gz"   # the release
  strip = 1
    [[source.alternate]]
    pypi = "web==1"

[steps]
install = "true"
"""


@pytest.mark.parametrize("newline", ["\n", "\r\n"])
def test_checksum_is_inserted_below_each_source_with_matching_indentation(newline: str) -> None:
    text = PLAN.replace("\n", newline)
    unpinned_sources = dict(unpinned(tomllib.loads(text)))
    # Each key is a source's path in the TOML document. The local file needs no checksum.
    assert unpinned_sources == {
        ("source", 1): Scheme.URL,
        ("source", 1, "alternate", 0): Scheme.PYPI,
    }
    # Use "0" and "1" as the checksums.
    changed = add_hashes(
        text,
        {
            path: (scheme, f"{number}")
            for number, (path, scheme) in enumerate(unpinned_sources.items())
        },
    )
    assert changed == text.replace(
        "# the release" + newline, f'# the release{newline}  sha256 = "0"{newline}'
    ).replace('web==1"' + newline, f'web==1"{newline}    sha256 = "1"{newline}')


def test_inline_table_is_not_edited() -> None:
    """Editing unusual syntax could corrupt the plan."""
    assert (
        add_hashes(
            'source = [{url = "https://example.org/a"}]\n', {("source", 0): (Scheme.URL, "a")}
        )
        is None
    )


def test_lock_source_is_added_or_replaced() -> None:
    changed = use_lock(PLAN, old=None, new="pylock.toml")
    assert changed == PLAN.replace("[steps]", '[[source]]\nlock = "pylock.toml"\n\n[steps]')
    assert use_lock(changed, old="pylock.toml", new="uv.lock") == changed.replace(
        "pylock.toml", "uv.lock"
    )
    assert (
        use_lock('[package]\nname = "a"', old=None, new="uv.lock")
        == '[package]\nname = "a"\n\n[[source]]\nlock = "uv.lock"\n'
    )
