"""Tests for what all requests of the depot client share: retries, tokens, URLs and proxies.

A depot is a package server. These tests use one behind a proxy, which injects the failures in
`simulator.faults` and logs each request as (method, path, headers). Most tests request an origin,
which is a publisher's namespace. An error's `thing` is its subject, and its `next` is the suggested
next step.
"""

import random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from depot.client.api import Depot
from depot.client.retry import Backoff
from steadlib.errors import (
    ConflictError,
    DeniedError,
    FormatError,
    InputError,
    LimitError,
    NotFoundError,
    SteadError,
    StorageError,
    UnavailableError,
    UsageError,
)
from tests.support.depot.client_factory import APP, FAST_SETTINGS, IMPATIENT_SETTINGS, ClientFactory
from tests.support.depot.install_host import simulator
from tests.support.depot.simulator import TARGET, Simulator
from tests.support.errors import raises_error

__all__ = ["simulator"]  # Fixtures.


# --- Error statuses and retries


@given(st.integers(min_value=1, max_value=5), st.integers())
def test_backoff_is_exponential_with_jitter_and_a_cap(failures: int, seed: int) -> None:
    wait_s = Backoff(first_s=1.0, max_s=6.0).wait_s(failures, random.Random(seed))
    assert wait_s is not None
    ceiling = min(6.0, 2.0 ** (failures - 1))
    assert ceiling / 2 <= wait_s <= ceiling


def test_attempts_are_limited_with_a_lower_limit_for_refused_connections() -> None:
    """A delay of None tells the caller to give up."""
    backoff, rng = Backoff(tries=3, connect_tries=2), random.Random(0)
    assert [backoff.wait_s(failures, rng) is None for failures in (1, 2, 3)] == [False, False, True]
    assert backoff.wait_s(2, rng, refused=True) is None


PERMANENT_ERRORS = [
    (401, DeniedError, "STEAD_TOKEN"),
    (403, DeniedError, ""),
    (404, NotFoundError, ""),
    (409, ConflictError, ""),
    (413, LimitError, ""),
    (422, FormatError, ""),
    (501, InputError, ""),
    (507, StorageError, ""),
]


@pytest.mark.asyncio
@pytest.mark.parametrize(("status", "error_type", "advice"), PERMANENT_ERRORS)
async def test_permanent_error_status_raises_the_matching_exception_without_retry(
    simulator: Simulator, status: int, error_type: type[SteadError], advice: str
) -> None:
    # Queue more failures than the client has attempts.
    simulator.faults.statuses = [status] * 9
    factory = ClientFactory(simulator)
    async with factory.client() as depot:
        with pytest.raises(error_type) as caught:
            await depot.origin("acme")
    assert advice in caught.value.next
    assert len(simulator.requests) == 1
    assert factory.retry_delays == []


@pytest.mark.asyncio
async def test_server_errors_are_retried(simulator: Simulator) -> None:
    simulator.add_origins("acme")
    simulator.faults.statuses = [503, 500]
    factory = ClientFactory(simulator)
    async with factory.client() as depot:
        # ada owns every origin of the simulator.
        assert (await depot.origin("acme")).owner == "ada"
    assert len(factory.retry_delays) == 2


@pytest.mark.asyncio
async def test_persistent_503_raises_unavailable_error_after_all_attempts(
    simulator: Simulator,
) -> None:
    simulator.faults.statuses = [503] * 9
    async with ClientFactory(simulator).client() as depot:
        with pytest.raises(UnavailableError):
            await depot.origin("acme")
    assert len(simulator.requests) == FAST_SETTINGS.backoff.tries


@pytest.mark.slow
@pytest.mark.asyncio
async def test_unresponsive_depot_times_out(simulator: Simulator) -> None:
    simulator.faults.hang_times = 9
    async with ClientFactory(simulator).client(pace=IMPATIENT_SETTINGS) as depot:
        with pytest.raises(UnavailableError, match=r"the request to .* timed out"):
            await depot.origin("acme")


@pytest.mark.asyncio
async def test_origin_creation_is_not_retried_after_an_ambiguous_failure(
    simulator: Simulator,
) -> None:
    """A retry could not tell whether the first attempt or another user created the origin."""
    simulator.faults.statuses = [503]
    async with ClientFactory(simulator).client() as depot:
        with pytest.raises(UnavailableError):
            await depot.create_origin("acme")
    assert len(simulator.requests) == 1


@pytest.mark.asyncio
async def test_refused_connection_reports_the_url_and_how_to_start_a_depot(
    unused_tcp_port: int,
) -> None:
    url = f"http://127.0.0.1:{unused_tcp_port}"
    factory = ClientFactory(Simulator())
    async with factory.client(url=url) as depot:
        with pytest.raises(UnavailableError) as caught:
            await depot.create_origin("acme")
    assert url in caught.value.thing
    assert "stead depot serve" in caught.value.next
    # A refused connection is tried twice (`connect_tries`), with one delay in between.
    assert len(factory.retry_delays) == 1


# --- Unsafe responses


@pytest.mark.asyncio
async def test_a_redirect_is_not_followed(simulator: Simulator) -> None:
    """The token must reach only the configured depot.

    The redirect points back to the simulator, which would record a second request.
    """
    simulator.faults.location = f"{simulator.url}/elsewhere"
    async with ClientFactory(simulator).client(token="t") as depot:
        with raises_error("format", status=302):
            await depot.origin("acme")
    assert len(simulator.requests) == 1


@pytest.mark.asyncio
async def test_compressed_response_is_rejected(simulator: Simulator) -> None:
    """The response could be a decompression bomb."""
    simulator.add_origins("acme")
    simulator.faults.encoding = "gzip"
    async with ClientFactory(simulator).client() as depot:
        with raises_error("format", reason="compressed"):
            await depot.origin("acme")


@pytest.mark.asyncio
async def test_oversized_json_response_is_rejected(simulator: Simulator) -> None:
    simulator.add_origins("acme")
    simulator.faults.body = b" " * (5 * 1024 * 1024)
    async with ClientFactory(simulator).client() as depot:
        with pytest.raises(LimitError):
            await depot.origin("acme")


# --- Headers and tokens


@pytest.mark.asyncio
async def test_requests_send_user_agent_token_and_identity_encoding(simulator: Simulator) -> None:
    async with ClientFactory(simulator).client(token="secret-token") as depot:
        await depot.channels_with(APP, target=TARGET)
    (_, _, headers) = simulator.requests[0]
    assert headers["User-Agent"].startswith("stead/")
    assert f"({TARGET}; linux)" in headers["User-Agent"]
    assert headers["Accept-Encoding"] == "identity"
    assert headers["Authorization"] == "Bearer secret-token"


@pytest.mark.asyncio
@pytest.mark.parametrize("token", ["good", "good\r\n", "\ufeffgood \n"])
async def test_whitespace_and_bom_are_stripped_from_the_token(
    simulator: Simulator, token: str
) -> None:
    """`$(cat token)` keeps a carriage return, and environment files keep trailing spaces."""
    simulator.token = "good"
    async with ClientFactory(simulator).client(token=token) as depot:
        await depot.create_origin("acme")
    assert simulator.requests[-1][2]["Authorization"] == "Bearer good"


@pytest.mark.parametrize("token", ["a b", "a\nb", "ä"])
def test_token_with_invalid_characters_is_rejected(token: str) -> None:
    """This prevents header injection. The error message must not reveal the token."""
    with pytest.raises(UsageError) as caught:
        Depot("http://127.0.0.1", token=token)
    assert token not in str(caught.value)


# --- URLs and proxies


@pytest.mark.parametrize(
    "url", ["ftp://host", "host:9636", "http://user:pw@host", "http://host:99999", "http://"]
)
def test_invalid_url_raises_usage_error(url: str) -> None:
    with pytest.raises(UsageError):
        Depot(url)


@pytest.mark.asyncio
async def test_https_to_a_plain_http_port_raises_format_error(simulator: Simulator) -> None:
    """The cause is a wrong URL, so a TrustError would be misleading."""
    async with ClientFactory(simulator).client(
        url=simulator.url.replace("http:", "https:")
    ) as depot:
        with pytest.raises(FormatError, match="TLS"):
            await depot.origin("acme")


@pytest.mark.asyncio
async def test_wrong_url_prefix_is_reported_as_no_depot(simulator: Simulator) -> None:
    """A real depot never returns 404 for these routes."""
    async with ClientFactory(simulator).client(url=f"{simulator.url}/nope") as depot:
        with pytest.raises(FormatError, match="there is no depot at"):
            await depot.search("app")
        with pytest.raises(FormatError, match="there is no depot at"):
            await depot.channels_with(APP, target=TARGET)


@pytest.mark.asyncio
async def test_generic_proxy_variables_are_ignored(
    simulator: Simulator, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A proxy that was configured for another program must not see the token."""
    for name in ("http_proxy", "HTTP_PROXY", "all_proxy"):
        monkeypatch.setenv(name, "http://127.0.0.1:1")
    simulator.add_origins("acme")
    async with ClientFactory(simulator).client() as depot:
        assert (await depot.origin("acme")).name == "acme"


@pytest.mark.parametrize(
    "proxy", ["socks5://host", "ftp://host", "http://", "http://user:secret@host:99999"]
)
def test_invalid_proxy_error_omits_the_password(proxy: str) -> None:
    with pytest.raises(UsageError) as caught:
        Depot("http://127.0.0.1", proxy=proxy)
    assert "STEAD_PROXY" in str(caught.value)
    assert "secret" not in str(caught.value)


@pytest.mark.parametrize("scheme", ["http://", "", "https://"])
@pytest.mark.asyncio
async def test_configured_proxy_is_used_and_named_when_unreachable(
    scheme: str, simulator: Simulator, unused_tcp_port: int
) -> None:
    async with Depot(
        simulator.url, proxy=f"{scheme}127.0.0.1:{unused_tcp_port}", pace=FAST_SETTINGS
    ) as depot:
        with raises_error("unavailable", thing="proxy in STEAD_PROXY", nobody_there=True):
            await depot.origin("acme")
    assert simulator.requests == []
