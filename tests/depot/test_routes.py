"""Tests for depot.routes: URL patterns, status codes, error documents and pagination."""

from __future__ import annotations

import pytest

from depot import routes
from depot.routes import Route
from steadlib import errors
from steadlib.errors import (
    DeniedError,
    FormatError,
    SteadError,
    StorageError,
    TrustError,
    UnavailableError,
    UsageError,
)


def test_every_route_is_listed_once() -> None:
    """The server registers only the routes in ROUTES."""
    defined_routes = [value for value in vars(routes).values() if isinstance(value, Route)]
    assert sorted(defined_routes, key=repr) == sorted(routes.ROUTES, key=repr)
    assert len(set(routes.ROUTES)) == len(routes.ROUTES)


def test_no_route_shadows_a_later_route() -> None:
    """The first match wins, so literal segments must come before variable ones."""

    def shadows(first: Route, second: Route) -> bool:
        first_segments, second_segments = first.pattern.split("/"), second.pattern.split("/")
        matches = len(first_segments) == len(second_segments) and all(
            a == b or a.startswith("{")
            for a, b in zip(first_segments, second_segments, strict=True)
        )
        return matches and first.method == second.method and first.pattern != second.pattern

    for index, route in enumerate(routes.ROUTES):
        for later in routes.ROUTES[index + 1 :]:
            assert not shadows(route, later), (route, later)


def test_origin_names_that_collide_with_routes_are_reserved() -> None:
    """For example, the search route would shadow the packages of an origin named `search`."""
    reserved = set[str]()
    for index, route in enumerate(routes.ROUTES):
        segments = route.pattern.split("/")
        for earlier in routes.ROUTES[:index]:
            pairs = list(zip(earlier.pattern.split("/"), segments, strict=False))
            matches = (
                len(segments) == earlier.pattern.count("/") + 1 and earlier.method == route.method
            )
            # If both routes can match the same path, collect each literal segment of the earlier
            # route that stands where the later route has its origin.
            if matches and all("{" in first + second or first == second for first, second in pairs):
                reserved |= {
                    first
                    for first, second in pairs
                    if second == "{origin}" != first and "{" not in first
                }
    assert reserved == routes.TAKEN_ORIGINS


def test_path_parameters_are_percent_encoded() -> None:
    """A version may contain any printable character, including a slash."""
    path = routes.DOWNLOAD.path(
        origin="core", name="x", version="1 ../?#%2f", release="20260101000000"
    )
    assert path == "/depot/pkgs/core/x/1%20..%2F%3F%23%252f/20260101000000/download"


@pytest.mark.parametrize(
    ("url", "expected"),
    [
        ("http://depot", "http://depot/v1"),
        ("http://depot:9636/", "http://depot:9636/v1"),
        ("https://depot/bldr/v1/", "https://depot/bldr/v1"),
        ("http://[::1]:80", "http://[::1]:80/v1"),
    ],
)
def test_base_url_defaults_to_the_v1_path(url: str, expected: str) -> None:
    """This matches Habitat's client."""
    assert routes.base_url(url) == expected


@pytest.mark.parametrize(
    "url",
    [
        "ftp://depot",
        "depot",
        "http://",
        "http://u:p@depot",
        "http://depot?x=1",
        "http://[::1",
        "http://a b",
        "http://\x1b[31m/",
    ],
)
def test_invalid_depot_url_is_rejected(url: str) -> None:
    """A URL with a password is invalid because the password would appear in logs."""
    with pytest.raises(UsageError):
        routes.base_url(url)


def test_every_error_class_maps_to_a_status() -> None:
    for name, error_type in vars(errors).items():
        if (
            isinstance(error_type, type)
            and issubclass(error_type, SteadError)
            and name not in ("SteadError", "BuildError", "ServiceError")
        ):
            assert routes.status_of(error_type("it", "is wrong")) in {
                400,
                403,
                404,
                409,
                413,
                422,
                503,
                507,
            }, name


def test_explicit_status_overrides_the_default_of_the_error_class() -> None:
    """One class can stand for several statuses, such as 401 and 403."""
    assert routes.status_of(DeniedError("it", "no", status=401)) == 401


@pytest.mark.parametrize(
    ("status", "error_type", "is_retryable"),
    [
        (400, FormatError, False),
        (401, DeniedError, False),
        (403, DeniedError, False),
        (404, errors.NotFoundError, False),
        (409, errors.ConflictError, False),
        (413, errors.LimitError, False),
        (422, FormatError, False),
        (424, errors.ConflictError, False),
        (408, UnavailableError, True),
        (429, UnavailableError, True),
        (500, UnavailableError, True),
        (501, errors.InputError, False),
        (503, UnavailableError, True),
        (507, StorageError, False),
    ],
)
def test_status_maps_to_an_error_class_and_retry_policy(
    status: int, error_type: type[SteadError], *, is_retryable: bool
) -> None:
    """408, 429 and 5xx are retryable, except 501 (unsupported target) and 507 (full disk)."""
    error = routes.error_of(status, "package core/x")
    assert type(error) is error_type
    assert routes.status_of(error) == status
    # The client retries only UnavailableError.
    assert isinstance(error, UnavailableError) is is_retryable


def test_problem_document_includes_subject_cause_and_suggestion() -> None:
    """The format is defined by RFC 9457."""
    body = routes.problem(TrustError("upload of acme/web", "is not signed", next="sign it"))
    assert (body["status"], body["title"], body["next"]) == (422, "TrustError", "sign it")
    assert routes.problem_text(body) == "upload of acme/web: is not signed"


def test_denial_suggests_a_token_command_built_from_validated_fields() -> None:
    """The client builds the command itself, so that a depot cannot inject shell code."""
    # The error describes the account and scope that a sufficient token would have.
    error = access_error({"account": "alice", "scope": "promote:acme/rc.1"})
    assert routes.needed_token(routes.problem(error)).endswith(
        "stead depot token create --account alice --scope promote:acme/rc.1"
    )
    # Incomplete, unsafe or malformed fields produce no suggestion.
    for needs in (
        {},
        {"account": "a"},
        {"account": "$(reboot)", "scope": "admin"},
        {"account": "a", "scope": "admin; reboot"},
        [1],
        "x",
    ):
        assert routes.needed_token(routes.problem(access_error(needs))) == ""


def test_suggestion_for_an_existing_member_is_a_role_change() -> None:
    # The account ci needs the maintainer role in alice's origin. As a non-member, it is invited.
    needs = {
        "account": "alice",
        "scope": "admin",
        "origin": "acme",
        "member": "ci",
        "role": "maintainer",
    }
    assert "stead origin invite acme ci --role maintainer --join" in routes.needed_token(
        routes.problem(access_error(needs))
    )
    # `has` is the role that the account already has.
    needs["has"] = "member"
    assert "stead origin role acme ci maintainer" in routes.needed_token(
        routes.problem(access_error(needs))
    )


def access_error(needs: object) -> DeniedError:
    return DeniedError("access denied", "no", status=403, needs=needs)


def test_target_is_parsed_from_the_user_agent() -> None:
    assert routes.target_of_user_agent("hab/1.6.1/20260101 (x86_64-linux; 6.1.0)") == "x86_64-linux"
    assert (
        routes.target_of_user_agent(routes.user_agent("0.1", "x86_64-linux-kernel2", "2.6"))
        == "x86_64-linux-kernel2"
    )
    assert routes.target_of_user_agent("curl/8.0") is None


def test_an_etag_is_the_checksum() -> None:
    """A client can then tie a download to the checksum in the package's metadata."""
    assert routes.etag("ab" * 32) == f'"{"ab" * 32}"'


def test_times_are_naive_iso_with_six_digits_of_microseconds() -> None:
    """Habitat's client cannot parse a timestamp with a time zone."""
    assert routes.timestamp(1_577_836_800_000_000) == "2020-01-01T00:00:00.000000"
    assert routes.timestamp(1_577_836_800_123_456) == "2020-01-01T00:00:00.123456"


@pytest.mark.parametrize(
    ("start", "count", "total", "end", "status", "next_start"),
    [
        (0, 50, 120, 49, 206, 50),
        (50, 50, 120, 99, 206, 100),
        (100, 20, 120, 119, 200, None),
        (0, 0, 0, 0, 200, None),
        (500, 0, 120, 120, 200, None),
        (0, 50, 50, 49, 200, None),
    ],
)
def test_page_reports_its_range_and_whether_more_pages_follow(
    start: int, count: int, total: int, end: int, status: int, next_start: int | None
) -> None:
    """`range_end` is the index of the last row, or `total` for an empty page.

    The status is 206 if more rows remain.
    """
    body = routes.page(list(range(count)), start=start, total=total)
    assert (body["range_end"], routes.page_status(body), routes.next_start(body)) == (
        end,
        status,
        next_start,
    )
