"""Tests for fetching sources and verifying their checksums.

A pin is a location with its expected SHA-256 hash. Any further pins of a source are alternates,
such as mirrors. `[].append` discards progress messages, and a fetcher with no content (`{}`) proves
that nothing is downloaded. An error's `next` is the suggested next step.
"""

from __future__ import annotations

import hashlib
import shlex
import shutil
from collections.abc import Callable, Mapping
from dataclasses import replace
from pathlib import Path
from unittest.mock import ANY

import pytest

from builder.plan.source import Pin, Scheme, Source, WheelOrSdist
from builder.source.cache import SourceCache
from builder.source.fetch import fetch_source, load_fetcher
from builder.source.scheme import FetchContext, FetchedFile, Fetcher
from steadlib.errors import (
    DeniedError,
    NotFoundError,
    PlanError,
    SteadError,
    TrustError,
    UnavailableError,
)
from tests.support.errors import raises_error

GOOD_HASH = hashlib.sha256(b"good").hexdigest()
EVIL_HASH = hashlib.sha256(b"evil").hexdigest()


def make_context(tmp_path: Path) -> FetchContext:
    (tmp_path / "plan").mkdir(exist_ok=True)
    return FetchContext(plan_dir=tmp_path / "plan", cache=tmp_path / "src", environ={})


def make_fake_fetch(content: Mapping[str, bytes | SteadError]) -> Fetcher:
    """Return a fake fetch function that maps each location to its content or an error."""

    def fetch(pin: Pin, into: Path, _context: FetchContext, /) -> FetchedFile:
        response = content[pin.locator]
        if isinstance(response, SteadError):
            raise response
        (into / "f").write_bytes(response)
        return FetchedFile(into / "f", "fetched.tgz")

    return fetch


def pin(locator: str, sha256: str | None, scheme: Scheme = Scheme.URL) -> Pin:
    return Pin(scheme=scheme, locator=locator, sha256=sha256)


def make_fetcher(content: Mapping[str, bytes | SteadError]) -> Callable[[Scheme], Fetcher]:
    return lambda _: make_fake_fetch(content)


@pytest.mark.parametrize("scheme", Scheme)
def test_each_type_of_source_has_a_module_that_fetches_it(scheme: Scheme) -> None:
    assert (load_fetcher(scheme).__module__, load_fetcher(scheme).__name__) == (
        f"builder.source.{scheme}",
        "fetch",
    )


def test_matching_content_is_accepted_and_cached(tmp_path: Path) -> None:
    source = Source(pins=(pin("https://e.org/a-1.0.tgz", GOOD_HASH),))
    fetched = fetch_source(
        source,
        make_context(tmp_path),
        [].append,
        get_fetcher=make_fetcher({"https://e.org/a-1.0.tgz": b"good"}),
    )
    assert (fetched.path.read_bytes(), fetched.filename) == (b"good", "a-1.0.tgz")
    cached = fetch_source(source, make_context(tmp_path), [].append, get_fetcher=make_fetcher({}))
    assert (cached.path, cached.filename) == (fetched.path, fetched.filename)


def test_checksum_mismatch_reports_both_hashes(tmp_path: Path) -> None:
    """A mismatch is treated as an attack, so it raises TrustError."""
    source = Source(pins=(pin("https://e.org/a", GOOD_HASH),))
    with pytest.raises(TrustError) as caught:
        fetch_source(
            source,
            make_context(tmp_path),
            [].append,
            get_fetcher=make_fetcher({"https://e.org/a": b"evil"}),
        )
    assert GOOD_HASH in caught.value.cause
    assert EVIL_HASH in caught.value.cause


def test_missing_checksum_error_suggests_the_actual_hash(tmp_path: Path) -> None:
    """The downloaded file stays in the cache."""
    source = Source(pins=(pin("https://e.org/a", None),))
    with pytest.raises(PlanError) as caught:
        fetch_source(
            source,
            make_context(tmp_path),
            [].append,
            get_fetcher=make_fetcher({"https://e.org/a": b"good"}),
        )
    assert f'sha256 = "{GOOD_HASH}"' in caught.value.next
    assert SourceCache(tmp_path / "src").find(GOOD_HASH) is not None


def test_alternates_are_tried_in_order(tmp_path: Path) -> None:
    """Unreachable and mismatching locations are skipped. The first one sets the file name."""
    content = {
        "https://a/x.tgz": UnavailableError("a", "is down"),
        "https://b/y.tgz": b"evil",
        "https://c/z.tgz": b"good",
    }
    source = Source(pins=tuple(pin(locator, GOOD_HASH) for locator in content))
    messages: list[str] = []
    fetched = fetch_source(
        source, make_context(tmp_path), messages.append, get_fetcher=make_fetcher(content)
    )
    assert (fetched.pin.locator, fetched.filename) == ("https://c/z.tgz", "x.tgz")
    assert [line for line in messages if line.endswith("fetching")] == [
        f"{locator}: fetching" for locator in content
    ]


def test_all_failures_are_listed_if_every_location_fails(tmp_path: Path) -> None:
    """The most severe error determines the type: mismatch, then not found, then unavailable."""
    content = {
        "https://a/": UnavailableError("a", "is down"),
        "https://b/": b"evil",
        "https://c/": NotFoundError("c", "is gone"),
    }
    source = Source(pins=tuple(pin(locator, GOOD_HASH) for locator in content))
    with pytest.raises(TrustError) as caught:
        fetch_source(source, make_context(tmp_path), [].append, get_fetcher=make_fetcher(content))
    for word in ("is down", EVIL_HASH, "is gone"):
        assert word in caught.value.cause


def test_hash_is_suggested_even_if_the_fetcher_returns_no_file(tmp_path: Path) -> None:
    """pip discards a file that it cannot verify, but still reports its hash."""

    def fetch_hash_only(_pin: Pin, _into: Path, _context: FetchContext, /) -> FetchedFile:
        return FetchedFile(path=None, filename="x.whl", sha256=GOOD_HASH)

    with raises_error("plan", thing="pypi x==1", sha256=ANY) as caught:
        fetch_source(
            Source(pins=(pin("x==1", None, Scheme.PYPI),)),
            make_context(tmp_path),
            [].append,
            get_fetcher=lambda _: fetch_hash_only,
        )
    assert GOOD_HASH in caught.value.next


def test_local_files_need_no_checksum_but_must_be_in_the_plan_directory(tmp_path: Path) -> None:
    """Symlinks that point outside the directory are rejected."""
    context = make_context(tmp_path)
    (context.plan_dir / "app.py").write_bytes(b"good")
    (context.plan_dir / "out").symlink_to(tmp_path / "secret")
    (tmp_path / "secret").write_text("x")
    assert (
        fetch_source(Source(pins=(pin("app.py", None, Scheme.FILE),)), context, [].append).sha256
        == GOOD_HASH
    )
    with pytest.raises(TrustError):
        fetch_source(Source(pins=(pin("app.py", EVIL_HASH, Scheme.FILE),)), context, [].append)
    with raises_error("denied", thing="file out"):
        fetch_source(Source(pins=(pin("out", None, Scheme.FILE),)), context, [].append)
    with pytest.raises(NotFoundError):
        fetch_source(Source(pins=(pin("nothing", None, Scheme.FILE),)), context, [].append)


def test_a_failed_fetch_leaves_no_temporary_directory(tmp_path: Path) -> None:
    with pytest.raises(TrustError):
        fetch_source(
            Source(pins=(pin("x", GOOD_HASH),)),
            make_context(tmp_path),
            [].append,
            get_fetcher=make_fetcher({"x": b"evil"}),
        )
    assert [entry.name for entry in (tmp_path / "src").iterdir()] == ["sha256"]


def test_file_placed_in_the_cache_by_name_is_used_if_its_checksum_matches(tmp_path: Path) -> None:
    """Habitat stores downloads this way, and offline sites seed the cache the same way."""
    seeded_file = tmp_path / "src/a-1.0.tgz"
    seeded_file.parent.mkdir()
    source = Source(pins=(pin("https://e.org/a", GOOD_HASH),), filename="a-1.0.tgz")
    seeded_file.write_bytes(b"good")
    fetched = fetch_source(source, make_context(tmp_path), [].append, get_fetcher=make_fetcher({}))
    assert (fetched.path.read_bytes(), fetched.filename, seeded_file.exists()) == (
        b"good",
        "a-1.0.tgz",
        True,
    )
    seeded_file.write_bytes(b"evil")
    other = Source(
        pins=(pin("https://e.org/a", hashlib.sha256(b"other").hexdigest()),), filename="a-1.0.tgz"
    )
    with pytest.raises(TrustError):
        fetch_source(
            other,
            make_context(tmp_path),
            [].append,
            get_fetcher=make_fetcher({"https://e.org/a": b"evil"}),
        )


def test_file_url_is_rejected_with_a_hint_to_use_the_cache(tmp_path: Path) -> None:
    with pytest.raises(DeniedError) as caught:
        fetch_source(
            Source(pins=(pin("file:///srv/my%20files/a.tgz", GOOD_HASH),)),
            make_context(tmp_path),
            [].append,
        )
    assert str(tmp_path / "src") in caught.value.next


def fetch_from(tmp_path, content, *pins):
    source = Source(pins=pins)
    return fetch_source(
        source, make_context(tmp_path), [].append, get_fetcher=make_fetcher(content)
    )


@pytest.mark.parametrize(
    ("scheme", "change"),
    [
        (Scheme.URL, {"locator": "two"}),
        (Scheme.FILE, {}),
        (Scheme.GIT, {"commit": "2" * 40}),
        (Scheme.GIT, {"submodules": True}),
        (Scheme.DEBIAN, {"debian_file": "other.tar.gz"}),
        (Scheme.PYPI, {"format": WheelOrSdist.SDIST}),
    ],
)
def test_a_new_location_with_the_old_checksum_is_refused(tmp_path, scheme, change):
    """A machine with an empty cache refuses the plan, so every machine must."""
    old_pin = pin("one", GOOD_HASH, scheme)
    fetch_from(tmp_path, {"one": b"good"}, old_pin)
    for _ in range(2):
        with pytest.raises(TrustError):
            fetch_from(tmp_path, {"one": b"evil", "two": b"evil"}, replace(old_pin, **change))


def test_a_cached_alternate_does_not_replace_a_first_location_with_other_content(tmp_path):
    """The cached alternate is used only while the first location is unreachable."""
    fetch_from(tmp_path, {"old": b"evil"}, pin("old", EVIL_HASH))
    pins = (pin("new", GOOD_HASH), pin("old", EVIL_HASH))
    assert (
        fetch_from(tmp_path, {"new": UnavailableError("new", "is down")}, *pins).sha256 == EVIL_HASH
    )
    assert fetch_from(tmp_path, {"new": b"good"}, *pins).sha256 == GOOD_HASH


def test_a_cached_alternate_with_the_same_content_needs_no_download(tmp_path):
    fetch_from(tmp_path, {"mirror": b"good"}, pin("mirror", GOOD_HASH))
    assert (
        fetch_from(tmp_path, {}, pin("dead", GOOD_HASH), pin("mirror", GOOD_HASH)).sha256
        == GOOD_HASH
    )


def test_the_error_for_a_dead_location_shows_how_to_use_the_cached_file(tmp_path):
    fetch_from(tmp_path, {"one": b"good"}, pin("one", GOOD_HASH))
    with pytest.raises(NotFoundError) as caught:
        fetch_from(tmp_path, {"two": NotFoundError("two", "is gone")}, pin("two", GOOD_HASH))
    # Perform the copy command that the error suggests.
    shutil.copyfile(*shlex.split(caught.value.next)[-2:])
    assert fetch_from(tmp_path, {}, pin("two", GOOD_HASH)).sha256 == GOOD_HASH
