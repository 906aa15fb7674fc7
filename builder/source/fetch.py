"""Download the sources of a plan into the cache and verify their checksums.

A source has one or more pins, each of which is a location with its expected checksum. The pins are
tried in order, and if all of them fail, the error lists every failure.

Every source needs a checksum, except for files in the plan's directory. The error for a missing
checksum shows the value to add.

A cached file is used only for a location that has served it before. Otherwise, a plan with a new
URL and the previous version's checksum would package the previous version.
"""

from __future__ import annotations

import shlex
import shutil
import tempfile
from collections.abc import Callable
from dataclasses import replace
from importlib import import_module
from pathlib import Path

from msgspec import Struct

from builder.plan.source import SOURCE_TYPES, Pin, Scheme, Source
from builder.source.cache import SourceCache
from builder.source.scheme import FetchContext, FetchedFile, Fetcher
from steadlib.errors import NotFoundError, PlanError, SteadError, TrustError, UnavailableError
from steadlib.files import make_dirs, translate_os_errors


def load_fetcher(scheme: Scheme) -> Fetcher:
    """Return the `fetch` function of the module that is named after the source type."""
    fetcher: Fetcher = import_module(f"builder.source.{scheme}").fetch
    return fetcher


class CachedSource(Struct, frozen=True):
    """A cached source file, with its file name and the pin that provided it."""

    path: Path
    filename: str
    sha256: str
    pin: Pin
    source: Source


def fetch_source(
    source: Source,
    context: FetchContext,
    report: Callable[[str], None],
    *,
    get_fetcher: Callable[[Scheme], Fetcher] = load_fetcher,
) -> CachedSource:
    """Return a source from the cache, or download it by trying its pins in order.

    Raise TrustError if the checksum is wrong, and PlanError if the plan specifies no checksum.
    """
    cache = SourceCache(context.cache)
    context = replace(context, report=report)
    failures: list[SteadError] = []
    for pin in source.pins:
        if (cached := _find_in_cache(source, pin, cache, context)) is not None:
            report(f"{cached.pin}: cached")
            return cached
        report(f"{pin}: fetching")
        try:
            return fetch_from_pin(source, pin, cache, context, get_fetcher(pin.scheme))
        except SteadError as error:
            report(f"{pin}: {error.cause}")
            if isinstance(error, UnavailableError | NotFoundError):
                error.next = _suggest_cached_file(source, pin, cache) or error.next
            failures.append(error)
    raise combine_failures(failures)


def _find_in_cache(
    source: Source, pin: Pin, cache: SourceCache, context: FetchContext
) -> CachedSource | None:
    """Return the cached file of a pin, or of an alternate with the same checksum, or None."""
    # A Git pin has a commit instead of a checksum, so the checksum is recorded when fetching.
    sha256 = pin.sha256 or cache.get_commit_checksum(pin)
    if sha256 is None or pin.scheme is Scheme.FILE:  # A local file can change at any time.
        return None
    for candidate in source.pins:
        if (
            candidate.scheme is not Scheme.FILE
            and candidate.sha256 == pin.sha256
            and cache.has_location(sha256, _identify_location(candidate, context))
            and (path := cache.find(sha256))
        ):
            filename = choose_file_name(source, cache.get_original_name(sha256))
            return CachedSource(path, filename, sha256, candidate, source)
    filename = choose_file_name(source, cache.get_original_name(sha256))
    path = cache.import_loose_file(filename, sha256)
    return CachedSource(path, filename, sha256, pin, source) if path else None


def _identify_location(pin: Pin, context: FetchContext) -> str:
    """Return a text that contains every setting which selects the file that a pin downloads."""
    target = context.target if pin.scheme is Scheme.DEB else ""
    return f"{pin} {pin.format} {pin.debian_file} {pin.commit} {pin.submodules} {target}"


def _suggest_cached_file(source: Source, pin: Pin, cache: SourceCache) -> str:
    """Explain how to use a cached file in place of an unreachable location, or return ""."""
    if pin.sha256 is None or pin.scheme is Scheme.FILE or not (path := cache.find(pin.sha256)):
        return ""
    filename = choose_file_name(source, cache.get_original_name(pin.sha256))
    return (
        "a file with this sha256 is cached, but it may be another version; if it is the right "
        f"file, run: {shlex.join(['cp', str(path), str(cache.path / filename)])}"
    )


def fetch_from_pin(
    source: Source, pin: Pin, cache: SourceCache, context: FetchContext, fetch: Fetcher
) -> CachedSource:
    """Download a source from one pin and verify its checksum."""
    make_dirs(context.cache)
    with translate_os_errors(context.cache):
        work_dir = Path(tempfile.mkdtemp(prefix=".fetch-", dir=context.cache))
    try:
        fetched = fetch(pin, work_dir, context)
        sha256 = cache_and_verify(pin, fetched, cache, context)
        if pin.scheme is Scheme.GIT:
            cache.record_commit_checksum(pin, sha256)
    finally:
        shutil.rmtree(work_dir, ignore_errors=True)
    return CachedSource(
        cache.path_for(sha256), choose_file_name(source, fetched.filename), sha256, pin, source
    )


def cache_and_verify(
    pin: Pin, fetched: FetchedFile, cache: SourceCache, context: FetchContext
) -> str:
    """Add a downloaded file to the cache, verify it against the pin and return its checksum."""
    # A fetcher may return only a checksum and no file if the pin's checksum is missing or differs.
    actual_sha256 = fetched.sha256
    if fetched.path is not None:
        _, actual_sha256 = cache.add(fetched.path, fetched.filename)
        cache.record_location(actual_sha256, _identify_location(pin, context))
    assert actual_sha256 is not None, fetched
    if pin.sha256 is None and pin.needs_sha256:
        raise PlanError(
            str(pin),
            "has no sha256, so the download cannot be verified",
            next=(
                f'if you trust the downloaded file, add: sha256 = "{actual_sha256}", or run '
                f"{context.pin_command}"
            ),
            sha256=actual_sha256,
        )
    if pin.sha256 is not None and actual_sha256 != pin.sha256:
        raise TrustError(
            str(pin),
            f"checksum mismatch: expected sha256 {pin.sha256}, got {actual_sha256}",
            next="find out why the file has changed before you change the plan's sha256",
            expected=pin.sha256,
            actual=actual_sha256,
        )
    assert fetched.path is not None, "a scheme keeps the bytes when the pin matches"
    return actual_sha256


def combine_failures(failures: list[SteadError]) -> SteadError:
    """Combine the failures into a single error of the most serious class among them."""
    if len(failures) == 1:
        return failures[0]
    error_class: type[SteadError] = UnavailableError
    for candidate_class in (NotFoundError, PlanError, TrustError):  # The most serious is last.
        if any(isinstance(error, candidate_class) for error in failures):
            error_class = candidate_class
    listing = "".join(f"\n  {error.describe()}" for error in failures)
    hint = next(
        (error.next for error in failures if isinstance(error, error_class) and error.next), ""
    )
    return error_class(
        f"source {failures[0].thing}", f"all {len(failures)} locations failed{listing}", next=hint
    )


def choose_file_name(source: Source, fetched_name: str) -> str:
    """Return the file name that the plan sets for a source, or derive it from the first pin.

    Using the first pin keeps the name the same regardless of which alternate was downloaded.
    """
    if source.filename:
        return source.filename
    derive_filename = SOURCE_TYPES[source.pins[0].scheme].filename
    if derive_filename is not None:
        return derive_filename(source.pins[0].locator)
    return fetched_name or "source"
