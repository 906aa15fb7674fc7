"""Tests for the depot client, using a simulated depot with fault injection.

A "record" is a release's JSON metadata. A `.part` file holds an incomplete download. An error's
`thing` is its subject, and its `next` is the suggested next step. The simulator records each
request as (method, path, headers).
"""

import asyncio
import hashlib
import random
from collections.abc import AsyncIterator
from dataclasses import replace
from pathlib import Path

import pytest
import pytest_asyncio
from hypothesis import given
from hypothesis import strategies as st

from depot import routes
from depot.client import responses
from depot.client.api import Depot
from depot.client.download import DownloadLimits
from depot.client.requests import ClientSettings, DepotRequest
from depot.client.retry import Backoff, is_too_slow
from depot.client.transport import Transport
from hart.ident import Ident
from hart.keys.cache import KeyName
from steadlib.errors import (
    ConflictError,
    DeniedError,
    FormatError,
    InputError,
    LimitError,
    NotFoundError,
    SteadError,
    StorageError,
    TrustError,
    UnavailableError,
    UsageError,
)
from tests.support.depot.simulator import RELEASE, TARGET, Simulator, ident, key_of, make_package

FAST_SETTINGS = ClientSettings(
    connect_s=2,
    read_s=0.3,
    request_s=2,
    upload_s=0.5,
    backoff=Backoff(tries=3, connect_tries=2),
    download_limits=DownloadLimits(window_s=0.05, rate_min=1000),
)
APP = ident("acme/app/1.0")


@pytest_asyncio.fixture
async def simulator() -> AsyncIterator[Simulator]:
    async with Simulator() as server:
        yield server


class ClientFactory:
    """A factory for clients that record their retry delays instead of sleeping."""

    def __init__(self, simulator: Simulator) -> None:
        self.simulator = simulator
        self.retry_delays: list[float] = []

    def client(
        self,
        *,
        token: str | None = None,
        pace: ClientSettings = FAST_SETTINGS,
        url: str | None = None,
    ) -> Depot:
        async def sleep(wait_s: float) -> None:
            self.retry_delays.append(wait_s)

        return Depot(
            url or self.simulator.url, token=token, pace=pace, chance=random.Random(7), sleep=sleep
        )


def build_artifact(directory: Path, name: str = "acme/app/1.0", **options: object) -> Path:
    return make_package(directory, name, **options)  # type: ignore[arg-type]


# --- Retries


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


def test_transfer_rate_is_checked_only_after_a_full_window() -> None:
    """A brief stall must not abort a download."""
    assert not is_too_slow(size=0, elapsed_s=59.0, rate_min=1000, window_s=60)
    assert is_too_slow(size=59_999, elapsed_s=60.0, rate_min=1000, window_s=60)
    assert not is_too_slow(size=60_000, elapsed_s=60.0, rate_min=1000, window_s=60)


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


JSON = st.recursive(
    st.none() | st.booleans() | st.integers() | st.text(max_size=5),
    lambda inner: (
        st.lists(inner, max_size=3)
        | st.dictionaries(st.sampled_from(["ident", "data", "name", "target"]), inner, max_size=3)
    ),
    max_leaves=8,
)


@given(JSON)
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


# --- Requests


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
async def test_requests_send_user_agent_token_and_identity_encoding(simulator: Simulator) -> None:
    async with ClientFactory(simulator).client(token="secret-token") as depot:
        await depot.channels_with(APP, target=TARGET)
    (_, _, headers) = simulator.requests[0]
    assert headers["User-Agent"].startswith("stead/")
    assert f"({TARGET}; linux)" in headers["User-Agent"]
    assert headers["Accept-Encoding"] == "identity"
    assert headers["Authorization"] == "Bearer secret-token"


@pytest.mark.asyncio
async def test_record_for_a_different_package_is_rejected(
    simulator: Simulator, tmp_path: Path
) -> None:
    simulator.add(build_artifact(tmp_path))
    simulator.faults.reported_ident = "evil/app/1.0/20260101000000"
    async with ClientFactory(simulator).client() as depot:
        with pytest.raises(TrustError, match="evil/app"):
            await depot.latest(Ident.parse("acme/app"), channel="stable", target=TARGET)


@pytest.mark.asyncio
async def test_upload_rejected_midway_leaks_no_socket(tmp_path: Path) -> None:
    """The server responds after the first byte of the body and never reads the rest."""

    async def refuse(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.readuntil(b"\r\n\r\n")
        await reader.readexactly(1)
        client_sockets.extend(transport.connections.sockets)
        writer.write(b"HTTP/1.1 413 Too Large\r\nContent-Length: 0\r\nConnection: close\r\n\r\n")
        await finished.wait()
        writer.transport.abort()

    client_sockets = []
    finished = asyncio.Event()
    server = await asyncio.start_server(refuse, "127.0.0.1", 0)
    large = tmp_path / "large"
    with large.open("wb") as file:
        file.truncate(50_000_000)  # Larger than the socket buffers.
    request = DepotRequest(
        subject="it",
        route=routes.CHANNEL_LATEST,
        path_params={"origin": "acme", "channel": "stable", "name": "app"},
        query={},
    )
    transport = Transport(
        f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}",
        {},
        proxy=None,
        pace=ClientSettings(),
        chance=random.Random(1),
        sleep=asyncio.sleep,
        retrying=lambda _error, _wait_s: None,
    )
    transport.connections.open()
    try:
        with pytest.raises(LimitError):
            await transport.send_file(request, large, lambda _sent, _size: None)
    finally:
        await transport.connections.close()
        finished.set()
        server.close()
    (client_socket,) = client_sockets
    assert client_socket.fileno() == -1, "the socket is still open"


STATUSES = [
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
@pytest.mark.parametrize(("status", "error_type", "advice"), STATUSES)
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
    simulator.channels["acme"] = set()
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
    async with ClientFactory(simulator).client() as depot:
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


@pytest.mark.asyncio
async def test_a_redirect_is_not_followed(simulator: Simulator) -> None:
    """The token must reach only the configured depot.

    The redirect points back to the simulator, which would record a second request.
    """
    simulator.faults.location = f"{simulator.url}/elsewhere"
    async with ClientFactory(simulator).client(token="t") as depot:
        with pytest.raises(FormatError, match="redirects"):
            await depot.origin("acme")
    assert len(simulator.requests) == 1


@pytest.mark.asyncio
async def test_compressed_response_is_rejected(simulator: Simulator) -> None:
    """The response could be a decompression bomb."""
    simulator.channels["acme"] = set()
    simulator.faults.encoding = "gzip"
    async with ClientFactory(simulator).client() as depot:
        with pytest.raises(FormatError, match="compressed"):
            await depot.origin("acme")


@pytest.mark.asyncio
async def test_oversized_json_response_is_rejected(simulator: Simulator) -> None:
    simulator.channels["acme"] = set()
    simulator.faults.body = b" " * (5 * 1024 * 1024)
    async with ClientFactory(simulator).client() as depot:
        with pytest.raises(LimitError):
            await depot.origin("acme")


@pytest.mark.asyncio
async def test_generic_proxy_variables_are_ignored(
    simulator: Simulator, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A proxy that was configured for another program must not see the token."""
    for name in ("http_proxy", "HTTP_PROXY", "all_proxy"):
        monkeypatch.setenv(name, "http://127.0.0.1:1")
    simulator.channels["acme"] = set()
    async with ClientFactory(simulator).client() as depot:
        assert (await depot.origin("acme")).name == "acme"


@pytest.mark.parametrize(
    "url", ["ftp://host", "host:9636", "http://user:pw@host", "http://host:99999", "http://"]
)
def test_invalid_url_raises_usage_error(url: str) -> None:
    with pytest.raises(UsageError):
        Depot(url)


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
        with pytest.raises(UnavailableError, match="STEAD_PROXY"):
            await depot.origin("acme")
    assert simulator.requests == []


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


# --- lists


@pytest.mark.asyncio
async def test_search_reads_every_page(simulator: Simulator) -> None:
    for number in range(120):
        simulator.add_bytes(b"x", ident(f"acme/tool{number:03}/1.0"), needs=())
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
    for number in range(120):
        simulator.add_bytes(b"x", ident(f"acme/tool{number:03}/1.0"), needs=())
    simulator.faults.circular_pages = True
    async with ClientFactory(simulator).client() as depot:
        with pytest.raises(FormatError, match="does not advance"):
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


# --- download


async def fetch(depot: Depot, cache_dir: Path, release: Ident = APP) -> Path:
    return await depot.download(release, target=TARGET, into=cache_dir)


def list_files(directory: Path) -> list[str]:
    return sorted(path.name for path in directory.iterdir())


@pytest.mark.asyncio
async def test_download_is_named_after_the_ident_and_reports_progress(
    simulator: Simulator, tmp_path: Path
) -> None:
    stored = simulator.add(build_artifact(tmp_path / "made"))
    cache_dir = tmp_path / "cache"
    progress_calls: list[tuple[int, int | None]] = []
    async with ClientFactory(simulator).client() as depot:
        path = await depot.download(
            APP,
            target=TARGET,
            into=cache_dir,
            progress=lambda done, total, /: progress_calls.append((done, total)),
        )
    assert path.read_bytes() == stored.data
    assert list_files(cache_dir) == [APP.archive_name(TARGET)]
    assert path.stat().st_mode & 0o777 == 0o644
    assert progress_calls[-1] == (len(stored.data), len(stored.data))


@pytest.mark.asyncio
async def test_cached_file_is_not_downloaded_again(simulator: Simulator, tmp_path: Path) -> None:
    simulator.add(build_artifact(tmp_path / "made"))
    async with ClientFactory(simulator).client() as depot:
        await fetch(depot, tmp_path / "cache")
        await fetch(depot, tmp_path / "cache")
    assert len(simulator.find_requests("/download")) == 1


@pytest.mark.asyncio
async def test_interrupted_download_resumes_with_range_requests(
    simulator: Simulator, tmp_path: Path
) -> None:
    stored = simulator.add(build_artifact(tmp_path / "made"))
    # Abort the first two responses after 100 bytes each.
    simulator.faults.cut_at, simulator.faults.cut_times = 100, 2
    async with ClientFactory(simulator).client() as depot:
        path = await fetch(depot, tmp_path / "cache")
    assert path.read_bytes() == stored.data
    assert simulator.list_download_ranges() == [None, "bytes=100-", "bytes=200-"]


@pytest.mark.asyncio
async def test_later_download_resumes_from_the_part_file(
    simulator: Simulator, tmp_path: Path
) -> None:
    stored = simulator.add(build_artifact(tmp_path / "made"))
    cache_dir = tmp_path / "cache"
    # All three attempts are aborted after 50 bytes, which leaves 150 bytes in the part file.
    simulator.faults.cut_at, simulator.faults.cut_times = 50, 3
    async with ClientFactory(simulator).client() as depot:
        with pytest.raises(UnavailableError, match=r"closed the connection|cut"):
            await fetch(depot, cache_dir)
        assert list_files(cache_dir) == [f".{APP.archive_name(TARGET)}.part"]
        path = await fetch(depot, cache_dir)
    assert path.read_bytes() == stored.data
    assert simulator.requests[-1][2]["Range"] == "bytes=150-"


@pytest.mark.asyncio
async def test_complete_part_file_is_not_downloaded_again(
    simulator: Simulator, tmp_path: Path
) -> None:
    """A process that is killed just before the rename leaves such a file."""
    stored = simulator.add(build_artifact(tmp_path / "made"))
    cache_dir = tmp_path / "cache"
    cache_dir.mkdir()
    (cache_dir / f".{APP.archive_name(TARGET)}.part").write_bytes(stored.data)
    async with ClientFactory(simulator).client() as depot:
        assert (await fetch(depot, cache_dir)).read_bytes() == stored.data
    assert simulator.find_requests("/download") == []


@pytest.mark.asyncio
@pytest.mark.parametrize(
    "part_content", [b"rubbish", bytes(10_000_000)], ids=["short", "longer than the file"]
)
@pytest.mark.parametrize("no_range", [False, True])
async def test_corrupt_part_file_is_discarded(
    simulator: Simulator, tmp_path: Path, part_content: bytes, no_range: bool
) -> None:
    stored = simulator.add(build_artifact(tmp_path / "made"))
    simulator.faults.no_range = no_range
    cache_dir = tmp_path / "cache"
    cache_dir.mkdir()
    (cache_dir / f".{APP.archive_name(TARGET)}.part").write_bytes(part_content)
    async with ClientFactory(simulator).client() as depot:
        assert (await fetch(depot, cache_dir)).read_bytes() == stored.data
    assert list_files(cache_dir) == [APP.archive_name(TARGET)]


@pytest.mark.asyncio
async def test_download_restarts_if_the_depot_does_not_support_ranges(
    simulator: Simulator, tmp_path: Path
) -> None:
    """Habitat's Builder supports neither Range nor Content-Length."""
    stored = simulator.add(build_artifact(tmp_path / "made"))
    simulator.faults.no_range = True
    simulator.faults.cut_at, simulator.faults.cut_times = 60, 1
    async with ClientFactory(simulator).client() as depot:
        assert (await fetch(depot, tmp_path / "cache")).read_bytes() == stored.data
    # The second response has the whole file, so no third request is needed.
    assert simulator.list_download_ranges() == [None, "bytes=60-"]


@pytest.mark.asyncio
async def test_download_with_a_wrong_checksum_is_rejected_and_deleted(
    simulator: Simulator, tmp_path: Path
) -> None:
    simulator.add(build_artifact(tmp_path / "made"))
    simulator.faults.flip_bit = True
    async with ClientFactory(simulator).client() as depot:
        with pytest.raises(TrustError, match="checksum"):
            await fetch(depot, tmp_path / "cache")
    assert list_files(tmp_path / "cache") == []


@pytest.mark.asyncio
async def test_endless_download_stops_at_the_size_limit_and_is_deleted(
    simulator: Simulator, tmp_path: Path
) -> None:
    simulator.add(build_artifact(tmp_path / "made"))
    simulator.faults.endless = True
    pace = ClientSettings(
        read_s=1, backoff=FAST_SETTINGS.backoff, download_limits=DownloadLimits(size=1_000_000)
    )
    async with ClientFactory(simulator).client(pace=pace) as depot:
        with pytest.raises(LimitError):
            await fetch(depot, tmp_path / "cache")
    assert list_files(tmp_path / "cache") == []


@pytest.mark.asyncio
async def test_endless_download_stops_at_the_size_in_the_record(
    simulator: Simulator, tmp_path: Path
) -> None:
    stored = simulator.add(build_artifact(tmp_path / "made"))
    simulator.faults.endless, simulator.faults.size = True, len(stored.data)
    async with ClientFactory(simulator).client() as depot:
        with pytest.raises(LimitError, match=str(len(stored.data))):
            await fetch(depot, tmp_path / "cache")


@pytest.mark.asyncio
async def test_content_length_that_differs_from_the_record_is_rejected(
    simulator: Simulator, tmp_path: Path
) -> None:
    simulator.add(build_artifact(tmp_path / "made"))
    # The record claims this size, but the response has the file's real length.
    simulator.faults.size = 10**6
    async with ClientFactory(simulator).client() as depot:
        with pytest.raises(TrustError, match="1000000"):
            await fetch(depot, tmp_path / "cache")


@pytest.mark.asyncio
async def test_content_length_over_the_limit_is_rejected(
    simulator: Simulator, tmp_path: Path
) -> None:
    simulator.add(build_artifact(tmp_path / "made"))
    async with ClientFactory(simulator).client(
        pace=ClientSettings(download_limits=DownloadLimits(size=10))
    ) as depot:
        with pytest.raises(LimitError):
            await fetch(depot, tmp_path / "cache")
    assert list_files(tmp_path / "cache") == []


@pytest.mark.asyncio
async def test_download_below_the_minimum_rate_is_aborted(
    simulator: Simulator, tmp_path: Path
) -> None:
    simulator.add(build_artifact(tmp_path / "made"))
    simulator.faults.trickle = True
    async with ClientFactory(simulator).client() as depot:
        with pytest.raises(UnavailableError, match="slower"):
            await fetch(depot, tmp_path / "cache")


@pytest.mark.slow
@pytest.mark.asyncio
@pytest.mark.parametrize("head", [b"HTTP/1.1 102 Processing\r\n\r\n", b"x"])
async def test_download_times_out_if_the_headers_never_complete(
    simulator: Simulator, tmp_path: Path, head: bytes
) -> None:
    """Neither 1xx responses nor slowly arriving header bytes extend the deadline."""
    simulator.add(build_artifact(tmp_path / "made"))
    simulator.faults.endless_headers = head
    async with (
        asyncio.timeout(20),
        ClientFactory(simulator).client(pace=replace(FAST_SETTINGS, request_s=0.3)) as depot,
    ):
        with pytest.raises(UnavailableError, match="did not respond"):
            await fetch(depot, tmp_path / "cache")


@pytest.mark.asyncio
async def test_response_for_a_different_origin_is_rejected(simulator: Simulator) -> None:
    simulator.channels["acme"] = set()
    simulator.faults.body = b'{"name": "evil", "owner_account": "eve"}'
    async with ClientFactory(simulator).client() as depot:
        with pytest.raises(TrustError, match="evil"):
            await depot.origin("acme")


@pytest.mark.asyncio
async def test_path_traversal_in_the_filename_header_is_rejected(
    simulator: Simulator, tmp_path: Path
) -> None:
    simulator.add(build_artifact(tmp_path / "made"))
    simulator.faults.file_name = "../../etc/passwd"
    async with ClientFactory(simulator).client() as depot:
        with pytest.raises(TrustError, match="a different file"):
            await fetch(depot, tmp_path / "cache")
    assert list_files(tmp_path / "cache") == []


@pytest.mark.asyncio
async def test_compressed_download_is_rejected(simulator: Simulator, tmp_path: Path) -> None:
    """The body could be a decompression bomb."""
    simulator.add(build_artifact(tmp_path / "made"))
    async with ClientFactory(simulator).client() as depot:
        record = await depot.package(APP, target=TARGET)
        assert record is not None
        simulator.faults.encoding = "br"
        with pytest.raises(FormatError, match="compressed"):
            await depot.download_record(record, into=tmp_path / "cache")


@pytest.mark.asyncio
async def test_download_restarts_if_the_range_has_a_wrong_offset(
    simulator: Simulator, tmp_path: Path
) -> None:
    stored = simulator.add(build_artifact(tmp_path / "made"))
    simulator.faults.wrong_range = True
    simulator.faults.cut_at, simulator.faults.cut_times = 40, 1
    async with ClientFactory(simulator).client() as depot:
        assert (await fetch(depot, tmp_path / "cache")).read_bytes() == stored.data
    assert simulator.list_download_ranges() == [None, "bytes=40-", None]


@pytest.mark.slow
@pytest.mark.asyncio
async def test_concurrent_downloads_of_a_file_share_one_request(
    simulator: Simulator, tmp_path: Path
) -> None:
    data = random.Random(1).randbytes(2_000_000)
    simulator.add_bytes(data, APP, ())
    async with ClientFactory(simulator).client() as depot:
        paths = await asyncio.gather(*(fetch(depot, tmp_path / "cache") for _ in range(8)))
    assert {hashlib.sha256(path.read_bytes()).digest() for path in paths} == {
        hashlib.sha256(data).digest()
    }
    assert len(simulator.find_requests("/download")) == 1
    assert list_files(tmp_path / "cache") == [APP.archive_name(TARGET)]


@pytest.mark.asyncio
async def test_cancelled_download_can_be_resumed(simulator: Simulator, tmp_path: Path) -> None:
    """Cancellation keeps the part file and releases its lock."""
    data = random.Random(2).randbytes(500_000)
    simulator.add_bytes(data, APP, needs=())
    simulator.faults.cut_at, simulator.faults.cut_times = 300_000, 1
    started = asyncio.Event()

    async def sleep(_wait_s: float) -> None:
        started.set()
        await asyncio.Event().wait()

    async with Depot(simulator.url, pace=FAST_SETTINGS, sleep=sleep) as depot:
        task = asyncio.ensure_future(fetch(depot, tmp_path / "cache"))
        await started.wait()
        task.cancel()
        with pytest.raises(asyncio.CancelledError):
            await task
        assert (await fetch(depot, tmp_path / "cache")).read_bytes() == data
    assert simulator.requests[-1][2]["Range"] == "bytes=300000-"


@pytest.mark.asyncio
async def test_part_file_symlink_is_not_followed(simulator: Simulator, tmp_path: Path) -> None:
    simulator.add(build_artifact(tmp_path / "made"))
    victim = tmp_path / "victim"
    victim.write_text("precious")
    cache_dir = tmp_path / "cache"
    cache_dir.mkdir()
    (cache_dir / f".{APP.archive_name(TARGET)}.part").symlink_to(victim)
    async with ClientFactory(simulator).client() as depot:
        with pytest.raises(StorageError):
            await fetch(depot, cache_dir)
    assert victim.read_text() == "precious"


@pytest.mark.asyncio
async def test_missing_record_or_file_raises_not_found_error(
    simulator: Simulator, tmp_path: Path
) -> None:
    async with ClientFactory(simulator).client() as depot:
        with pytest.raises(NotFoundError, match="no such release"):
            await fetch(depot, tmp_path / "cache")
        simulator.add(build_artifact(tmp_path / "made"))
        # The release now has a record, but its download returns 404.
        simulator.faults.lost = {str(APP)}
        with pytest.raises(NotFoundError):
            await fetch(depot, tmp_path / "cache")
    assert list_files(tmp_path / "cache") == []


# --- publish


@pytest.mark.asyncio
async def test_an_upload_is_streamed_with_its_length_and_promoted(
    simulator: Simulator, tmp_path: Path
) -> None:
    """The client creates the missing channel and reports progress up to the full size."""
    path = build_artifact(tmp_path)
    progress_calls: list[tuple[int, int | None]] = []
    async with ClientFactory(simulator).client() as depot:
        result = await depot.upload(
            path,
            channel="next",
            progress=lambda so_far, total, /: progress_calls.append((so_far, total)),
        )
        assert result.new
        names = {channel.name for channel in await depot.channels(APP, TARGET)}
    assert names == {"unstable", "next"}
    assert simulator.packages[str(APP)].data == path.read_bytes()
    size = path.stat().st_size
    assert progress_calls[-1] == (size, size)
    upload_headers = next(
        headers
        for method, url_path, headers in simulator.requests
        if method == "POST" and "checksum=" in url_path
    )
    assert upload_headers["Content-Length"] == str(size)


@pytest.mark.asyncio
async def test_upload_is_idempotent(simulator: Simulator, tmp_path: Path) -> None:
    path = build_artifact(tmp_path)
    async with ClientFactory(simulator).client() as depot:
        assert (await depot.upload(path)).new
        assert not (await depot.upload(path)).new


@pytest.mark.asyncio
async def test_upload_of_different_content_for_a_release_is_a_conflict(
    simulator: Simulator, tmp_path: Path
) -> None:
    simulator.add_bytes(b"other", APP, needs=())
    async with ClientFactory(simulator).client() as depot:
        with pytest.raises(ConflictError, match="releases are immutable"):
            await depot.upload(build_artifact(tmp_path))


@pytest.mark.asyncio
async def test_upload_restarts_from_the_beginning_after_503(
    simulator: Simulator, tmp_path: Path
) -> None:
    path = build_artifact(tmp_path)
    simulator.faults.statuses = [503]
    async with ClientFactory(simulator).client() as depot:
        assert (await depot.upload(path)).new
    assert simulator.packages[str(APP)].data == path.read_bytes()


@pytest.mark.slow
@pytest.mark.asyncio
async def test_upload_without_a_response_times_out(simulator: Simulator, tmp_path: Path) -> None:
    simulator.faults.hang_times = 9
    async with ClientFactory(simulator).client() as depot:
        with pytest.raises(UnavailableError):
            await depot.upload(
                build_artifact(tmp_path, files={"big": random.Random(3).randbytes(3_000_000)})
            )


# --- keys


@pytest.mark.asyncio
async def test_public_key_round_trip(simulator: Simulator) -> None:
    """Uploading a key twice is allowed, but a different key with the same name is a conflict."""
    key = key_of("acme")
    simulator.channels["acme"] = set()
    async with ClientFactory(simulator).client() as depot:
        # The result says whether the key was new to the depot.
        assert await depot.upload_public_key(key.public.text())
        assert not await depot.upload_public_key(key.public.text())
        assert await depot.public_keys("acme") == [KeyName("acme", RELEASE)]
        assert await depot.public_key(KeyName("acme", RELEASE)) == key.public.text()
        with pytest.raises(ConflictError, match="a different key"):
            await depot.upload_public_key(key_of("acme", seed=1).public.text())


@pytest.mark.asyncio
async def test_a_secret_key_is_never_sent(simulator: Simulator) -> None:
    async with ClientFactory(simulator).client() as depot:
        with pytest.raises(UsageError):
            await depot.upload_public_key(key_of("acme").text())
    assert simulator.requests == []
