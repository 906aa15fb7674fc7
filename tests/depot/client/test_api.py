"""Tests for the depot client's queries and its validation of their results.

A depot is a package server. These tests use one behind a proxy, which injects the failures in
`simulator.faults` and logs each request as (method, path, headers). A record is a release's JSON
metadata, an origin is a publisher's namespace, and a channel is a named set of releases, such as
`stable`. An error's `thing` is its subject.
"""

from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from depot.client import responses
from hart.ident import Ident
from steadlib.errors import FormatError, UsageError
from tests.support.depot.client_factory import APP, ClientFactory, build_artifact
from tests.support.depot.install_host import simulator
from tests.support.depot.simulator import TARGET, Simulator, ident
from tests.support.errors import raises_error

__all__ = ["simulator"]  # Fixtures.


# --- Packages and origins


@pytest.mark.asyncio
async def test_latest_returns_the_newest_release_in_the_channel_or_none(
    simulator: Simulator, tmp_path: Path
) -> None:
    simulator.add(build_artifact(tmp_path), "stable")
    simulator.add(build_artifact(tmp_path, "acme/app/2.0"), "next")
    async with ClientFactory(simulator).client() as depot:
        stable = await depot.latest(Ident.parse("acme/app"), channel="stable", target=TARGET)
        assert stable is not None
        assert stable.ident == APP
        assert (
            await depot.latest(Ident.parse("acme/app/2.0"), channel="stable", target=TARGET) is None
        )
        assert (
            await depot.latest(Ident.parse("acme/other"), channel="stable", target=TARGET) is None
        )
        full = await depot.package(ident("acme/app/2.0"), target=TARGET)
        assert full is not None
        assert full.channels == ("next", "unstable")


@pytest.mark.asyncio
async def test_record_for_a_different_package_is_rejected(
    simulator: Simulator, tmp_path: Path
) -> None:
    simulator.add(build_artifact(tmp_path))
    simulator.faults.reported_ident = "evil/app/1.0/20260101000000"
    async with ClientFactory(simulator).client() as depot:
        with raises_error("trust", reason="other_package"):
            await depot.latest(Ident.parse("acme/app"), channel="stable", target=TARGET)


@pytest.mark.asyncio
async def test_response_for_a_different_origin_is_rejected(simulator: Simulator) -> None:
    simulator.add_origins("acme")
    simulator.faults.body = b'{"name": "evil", "owner_account": "eve"}'
    async with ClientFactory(simulator).client() as depot:
        with raises_error("trust", thing="origin acme"):
            await depot.origin("acme")


# --- Searches and channels


@pytest.mark.asyncio
async def test_search_reads_every_page(simulator: Simulator) -> None:
    simulator.add_records(*(ident(f"acme/tool{number:03}/1.0") for number in range(120)))
    async with ClientFactory(simulator).client() as depot:
        assert len(await depot.search("tool")) == 120
        # A page has 50 rows.
        assert len(simulator.find_requests("/search/")) == 3
        assert len(await depot.search("tool", limit=10)) == 10


@pytest.mark.asyncio
@pytest.mark.parametrize("text", [" ", "..", "\udcff", "x" * 600])
async def test_invalid_search_term_is_rejected_before_any_request(
    simulator: Simulator, text: str
) -> None:
    """The error message truncates a long term."""
    async with ClientFactory(simulator).client() as depot:
        with pytest.raises(UsageError) as caught:
            await depot.search(text)
    assert len(str(caught.value)) < 300
    assert simulator.requests == []


@pytest.mark.asyncio
async def test_pagination_that_does_not_advance_is_an_error(simulator: Simulator) -> None:
    simulator.add_records(*(ident(f"acme/tool{number:03}/1.0") for number in range(120)))
    simulator.faults.circular_pages = True
    async with ClientFactory(simulator).client() as depot:
        with raises_error("format", thing="search for 'tool'"):
            await depot.search("tool")


@pytest.mark.asyncio
@pytest.mark.parametrize("channel", ["", ".", "..", "a/b", "a b", "-x"])
async def test_invalid_channel_name_is_rejected_before_any_request(
    simulator: Simulator, channel: str
) -> None:
    """Such a name could change the request path."""
    async with ClientFactory(simulator).client() as depot:
        with pytest.raises(UsageError):
            await depot.promote(APP, channel, TARGET)
    assert simulator.requests == []


# --- Response parsing


@given(st.binary(max_size=200))
def test_arbitrary_bytes_raise_format_error(raw: bytes) -> None:
    for parse in (
        responses.package,
        responses.page,
        responses.channels,
        responses.origin,
        responses.revisions,
    ):
        with pytest.raises(FormatError):
            # The second argument names the response in error messages.
            parse(raw, "answer")


JSON_VALUES = st.recursive(
    st.none() | st.booleans() | st.integers() | st.text(max_size=5),
    lambda inner: (
        st.lists(inner, max_size=3)
        | st.dictionaries(st.sampled_from(["ident", "data", "name", "target"]), inner, max_size=3)
    ),
    max_leaves=8,
)


@given(JSON_VALUES)
def test_arbitrary_json_parses_or_raises_format_error_naming_the_request(value: object) -> None:
    import json

    for parse in (
        responses.package,
        responses.page,
        responses.channels,
        responses.origin,
        responses.revisions,
    ):
        try:
            parse(json.dumps(value).encode(), "answer")
            thing = "answer"
        except FormatError as error:
            thing = error.thing
        assert thing == "answer"


def test_deeply_nested_json_raises_format_error() -> None:
    with pytest.raises(FormatError):
        responses.package(b"[" * 200_000, "answer")
