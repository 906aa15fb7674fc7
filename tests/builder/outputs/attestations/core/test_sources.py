"""Tests for how a plan's sources are identified in the SBOM and provenance.

A `Pin` is one location of a source with its checksum. A source can have alternate pins.
"""

from __future__ import annotations

import pytest

from builder.outputs.attestations.core.sources import build_component, build_resource, find_used_pin
from builder.plan.source import Pin, Scheme, Source

SHA = "a" * 64
COMMIT = "b" * 40


@pytest.mark.parametrize(
    ("scheme", "locator", "purl"),
    [
        (Scheme.PYPI, "uvicorn[standard]==0.30", "pkg:pypi/uvicorn@0.30"),
        (Scheme.NPM, "@a/b@1.0", "pkg:npm/%40a/b@1.0"),
        (Scheme.DEBIAN, "redis=5:7.0.15-1", "pkg:deb/debian/redis@5:7.0.15-1?arch=source"),
        (
            Scheme.DEB,
            "redis-server=5:7.0.15-1 redis-tools",
            "pkg:deb/debian/redis-server@5:7.0.15-1",
        ),
        (Scheme.URL, "https://github.com/a/b/archive/refs/tags/v1.2.tar.gz", "pkg:github/a/b@v1.2"),
        (
            Scheme.URL,
            "https://user:secret@example.org/redis-7.2.4.tar.gz?token=secret",
            f"pkg:generic/redis@7.2.4?checksum=sha256:{SHA}&download_url=https://example.org/redis-7.2.4.tar.gz",
        ),
        (Scheme.FILE, "patch.diff", ""),
    ],
)
def test_source_maps_to_a_package_url_without_credentials(
    scheme: Scheme, locator: str, purl: str
) -> None:
    assert (
        build_component(Pin(scheme=scheme, locator=locator, sha256=SHA), filename=None).purl == purl
    )


def test_git_source_is_identified_by_commit() -> None:
    github, other = (
        Pin(scheme=Scheme.GIT, locator=url, sha256=None, commit=COMMIT)
        for url in ("https://github.com/a/b.git", "https://x@example.org/c/d.git")
    )
    assert build_component(github, filename=None).purl == f"pkg:github/a/b@{COMMIT}"
    assert (
        build_component(other, filename=None).purl
        == f"pkg:generic/d@{COMMIT}?vcs_url=git%2Bhttps://example.org/c/d.git%40{COMMIT}"
    )
    assert build_resource(other, filename=None).digests == {"gitCommit": COMMIT}


def test_fetched_alternate_is_selected_by_checksum() -> None:
    first, second = (
        Pin(scheme=Scheme.URL, locator=f"https://{digit}.org/x-1.tar", sha256=digit * 64)
        for digit in "12"
    )
    # The callback returns the checksums of the downloaded files. It is not called if all pins have
    # the same checksum.
    assert find_used_pin(Source(pins=(first, second)), lambda: {"2" * 64}) is second
    assert (
        find_used_pin(Source(pins=(first, first)), lambda: pytest.fail("nothing to compare"))
        is first
    )
