"""Pins and alternates: which bytes are taken, which are refused."""

from __future__ import annotations

import hashlib
import shlex
import shutil
from collections.abc import Callable, Mapping
from dataclasses import replace
from pathlib import Path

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

GOOD = hashlib.sha256(b"good").hexdigest()
EVIL = hashlib.sha256(b"evil").hexdigest()


def around(tmp_path: Path) -> FetchContext:
    (tmp_path / "plan").mkdir(exist_ok=True)
    return FetchContext(plan_dir=tmp_path / "plan", cache=tmp_path / "src", environ={})


def serving(content: Mapping[str, bytes | SteadError]) -> Fetcher:
    """A source of bytes in memory: what a locator has, or why not."""

    def fetch(pin: Pin, into: Path, _around: FetchContext, /) -> FetchedFile:
        found = content[pin.locator]
        if isinstance(found, SteadError):
            raise found
        (into / "f").write_bytes(found)
        return FetchedFile(into / "f", "fetched.tgz")

    return fetch


def pin(locator: str, sha256: str | None, scheme: Scheme = Scheme.URL) -> Pin:
    return Pin(scheme=scheme, locator=locator, sha256=sha256)


def fetcher(content: Mapping[str, bytes | SteadError]) -> Callable[[Scheme], Fetcher]:
    return lambda _: serving(content)


@pytest.mark.parametrize("scheme", Scheme)
def test_each_type_of_source_has_a_module_that_fetches_it(scheme: Scheme) -> None:
    assert (load_fetcher(scheme).__module__, load_fetcher(scheme).__name__) == (
        f"builder.source.{scheme}",
        "fetch",
    )


def test_bytes_that_match_their_pin_are_taken(tmp_path: Path) -> None:
    """And are in the cache for the next time, which needs no network."""
    source = Source(pins=(pin("https://e.org/a-1.0.tgz", GOOD),))
    got = fetch_source(
        source,
        around(tmp_path),
        [].append,
        get_fetcher=fetcher({"https://e.org/a-1.0.tgz": b"good"}),
    )
    assert (got.path.read_bytes(), got.filename) == (b"good", "a-1.0.tgz")
    again = fetch_source(source, around(tmp_path), [].append, get_fetcher=fetcher({}))
    assert (again.path, again.filename) == (got.path, got.filename)


def test_wrong_bytes_are_refused_with_both_hashes(tmp_path: Path) -> None:
    """Treated as an attack: exit code 4."""
    source = Source(pins=(pin("https://e.org/a", GOOD),))
    with pytest.raises(TrustError) as caught:
        fetch_source(
            source, around(tmp_path), [].append, get_fetcher=fetcher({"https://e.org/a": b"evil"})
        )
    assert GOOD in caught.value.cause
    assert EVIL in caught.value.cause


def test_a_missing_pin_is_refused_with_the_value_to_paste(tmp_path: Path) -> None:
    """The bytes that were fetched wait in the cache."""
    source = Source(pins=(pin("https://e.org/a", None),))
    with pytest.raises(PlanError) as caught:
        fetch_source(
            source, around(tmp_path), [].append, get_fetcher=fetcher({"https://e.org/a": b"good"})
        )
    assert f'sha256 = "{GOOD}"' in caught.value.next
    assert SourceCache(tmp_path / "src").find(GOOD) is not None


def test_alternates_are_tried_in_order(tmp_path: Path) -> None:
    """An unreachable or wrong place does not end the build while another has the right bytes; the
    name stays the first one's.
    """
    content = {
        "https://a/x.tgz": UnavailableError("a", "is down"),
        "https://b/y.tgz": b"evil",
        "https://c/z.tgz": b"good",
    }
    source = Source(pins=tuple(pin(locator, GOOD) for locator in content))
    said: list[str] = []
    got = fetch_source(source, around(tmp_path), said.append, get_fetcher=fetcher(content))
    assert (got.pin.locator, got.filename) == ("https://c/z.tgz", "x.tgz")
    assert [line for line in said if line.endswith("fetching")] == [
        f"{locator}: fetching" for locator in content
    ]


def test_when_nothing_worked_every_failure_is_listed(tmp_path: Path) -> None:
    """Under the gravest family: wrong bytes before missing ones before silence."""
    content = {
        "https://a/": UnavailableError("a", "is down"),
        "https://b/": b"evil",
        "https://c/": NotFoundError("c", "is gone"),
    }
    source = Source(pins=tuple(pin(locator, GOOD) for locator in content))
    with pytest.raises(TrustError) as caught:
        fetch_source(source, around(tmp_path), [].append, get_fetcher=fetcher(content))
    for word in ("is down", EVIL, "is gone"):
        assert word in caught.value.cause


def test_a_scheme_that_only_tells_the_hash_is_enough_for_the_message(tmp_path: Path) -> None:
    """pip refuses before it keeps a file; the person still gets the value."""

    def tells(_pin: Pin, _into: Path, _around: FetchContext, /) -> FetchedFile:
        return FetchedFile(None, "x.whl", GOOD)

    with pytest.raises(PlanError, match=r"has no sha256") as caught:
        fetch_source(
            Source(pins=(pin("x==1", None, Scheme.PYPI),)),
            around(tmp_path),
            [].append,
            get_fetcher=lambda _: tells,
        )
    assert GOOD in caught.value.next


def test_files_of_the_plans_folder_need_no_pin_and_cannot_leave_it(tmp_path: Path) -> None:
    """Links out of the folder are refused too."""
    here = around(tmp_path)
    (here.plan_dir / "app.py").write_bytes(b"good")
    (here.plan_dir / "out").symlink_to(tmp_path / "secret")
    (tmp_path / "secret").write_text("x")
    assert (
        fetch_source(Source(pins=(pin("app.py", None, Scheme.FILE),)), here, [].append).sha256
        == GOOD
    )
    with pytest.raises(TrustError):
        fetch_source(Source(pins=(pin("app.py", EVIL, Scheme.FILE),)), here, [].append)
    with pytest.raises(SteadError, match="outside the plan directory"):
        fetch_source(Source(pins=(pin("out", None, Scheme.FILE),)), here, [].append)
    with pytest.raises(NotFoundError):
        fetch_source(Source(pins=(pin("nothing", None, Scheme.FILE),)), here, [].append)


def test_a_failed_fetch_leaves_no_temporary_directory(tmp_path: Path) -> None:
    """Only hashes below the cache."""
    with pytest.raises(TrustError):
        fetch_source(
            Source(pins=(pin("x", GOOD),)),
            around(tmp_path),
            [].append,
            get_fetcher=fetcher({"x": b"evil"}),
        )
    assert [entry.name for entry in (tmp_path / "src").iterdir()] == ["sha256"]


def test_a_file_in_the_cache_under_its_own_name_is_used(tmp_path: Path) -> None:
    """Habitat keeps downloads there, and sites without internet access put files there. The plan's
    checksum decides.
    """
    place = tmp_path / "src/a-1.0.tgz"
    place.parent.mkdir()
    source = Source(pins=(pin("https://e.org/a", GOOD),), filename="a-1.0.tgz")
    place.write_bytes(b"good")
    got = fetch_source(source, around(tmp_path), [].append, get_fetcher=fetcher({}))
    assert (got.path.read_bytes(), got.filename, place.exists()) == (b"good", "a-1.0.tgz", True)
    place.write_bytes(b"evil")
    other = Source(
        pins=(pin("https://e.org/a", hashlib.sha256(b"other").hexdigest()),), filename="a-1.0.tgz"
    )
    with pytest.raises(TrustError):
        fetch_source(
            other, around(tmp_path), [].append, get_fetcher=fetcher({"https://e.org/a": b"evil"})
        )


def test_a_file_of_a_host_is_refused_with_the_way_to_use_it(tmp_path: Path) -> None:
    with pytest.raises(DeniedError) as caught:
        fetch_source(
            Source(pins=(pin("file:///srv/my%20files/a.tgz", GOOD),)), around(tmp_path), [].append
        )
    assert str(tmp_path / "src") in caught.value.next


def fetch_from(tmp_path, content, *pins):
    source = Source(pins=pins)
    return fetch_source(source, around(tmp_path), [].append, get_fetcher=fetcher(content))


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
    old_pin = pin("one", GOOD, scheme)
    fetch_from(tmp_path, {"one": b"good"}, old_pin)
    for _ in range(2):
        with pytest.raises(TrustError):
            fetch_from(tmp_path, {"one": b"evil", "two": b"evil"}, replace(old_pin, **change))


def test_a_cached_alternate_does_not_replace_a_first_location_with_other_content(tmp_path):
    fetch_from(tmp_path, {"old": b"evil"}, pin("old", EVIL))
    pins = (pin("new", GOOD), pin("old", EVIL))
    assert fetch_from(tmp_path, {"new": UnavailableError("new", "is down")}, *pins).sha256 == EVIL
    assert fetch_from(tmp_path, {"new": b"good"}, *pins).sha256 == GOOD


def test_a_cached_alternate_with_the_same_content_needs_no_download(tmp_path):
    fetch_from(tmp_path, {"mirror": b"good"}, pin("mirror", GOOD))
    assert fetch_from(tmp_path, {}, pin("dead", GOOD), pin("mirror", GOOD)).sha256 == GOOD


def test_the_error_for_a_dead_location_shows_how_to_use_the_cached_file(tmp_path):
    fetch_from(tmp_path, {"one": b"good"}, pin("one", GOOD))
    with pytest.raises(NotFoundError) as caught:
        fetch_from(tmp_path, {"two": NotFoundError("two", "is gone")}, pin("two", GOOD))
    shutil.copyfile(*shlex.split(caught.value.next)[-2:])
    assert fetch_from(tmp_path, {}, pin("two", GOOD)).sha256 == GOOD
