"""Expected API responses for list endpoints: pagination, sort order and unusual names.

The test packages belong to an origin named `order`. See row.py for the fields of a `Row`.
"""

from __future__ import annotations

from typing import Final

from tests.support.depot.api_table.row import ALL_OK, ALL_PARTIAL, Row
from tests.support.depot.artifacts import RELEASE

# Versions are listed newest first. They sort by their first dotted number, then by the suffix. A
# version without a suffix is newer than one with a suffix.
VERSIONS: Final = {
    "erlang": "R16B03-1 R16B02-5 R16B R11B-5 R9Z-9 R9B03-1",
    "magick": "19.227-19 19.227-15 19.209-37",
    "java": "7u80 7u79",
    "openssl": "1.0.2r 1.0.2h",
    "julia": "1.7.3 0.0~r131",
    "beta": "2.0 1.2.3 1.2.3-beta2 1.2.3-beta12",
    "dev": "19.1.0.dev-cloud 19.1.0. 17.1.0-dev.cloud",
    "long": "1.10 1.9 1.2",
}
RELEASES: Final = [str(20260101000000 + number) for number in range(101)]
SETUP_STEPS: Final = (
    "origin order",
    "channel order many",
    *(
        f"package order/{name}/{version}"
        for name, versions in VERSIONS.items()
        for version in versions.split()
    ),
    *(f"package order/page/1.0/{release} many" for release in RELEASES),
    "package order/Upper_Case/1.0+git~a",
    "origin another",
    "package another/page",
)
NEWEST_FIRST: Final = " ".join(reversed(RELEASES))
NAMES: Final = "Upper_Case beta dev erlang java julia long magick openssl page"


def slice_newest_first(first: int, last: int) -> str:
    return " ".join(list(reversed(RELEASES))[first:last])


LISTS: Final = (
    *(
        Row(f"GET /depot/pkgs/order/{name}/versions", ALL_OK, first_values={"version": versions})
        for name, versions in VERSIONS.items()
    ),
    *(
        Row(
            f"GET /depot/pkgs/order/{name}/latest",
            ALL_OK,
            body_pattern=f'"version": ?"{versions.split()[0]}"',
        )
        for name, versions in VERSIONS.items()
    ),
    *(
        Row(
            f"GET /depot/channels/order/unstable/pkgs/{name}/latest",
            ALL_OK,
            body_pattern=f'"version": ?"{versions.split()[0]}"',
        )
        for name, versions in VERSIONS.items()
    ),
    Row(
        "GET /depot/pkgs/order/page",
        ALL_PARTIAL,
        page_range="0 49 101",
        first_values={"release": slice_newest_first(0, 50)},
    ),
    Row(
        "GET /depot/pkgs/order/page?range=10",
        ALL_PARTIAL,
        page_range="10 59 101",
        first_values={"release": slice_newest_first(10, 60)},
    ),
    Row(
        "GET /depot/pkgs/order/page?range=50",
        ALL_PARTIAL,
        page_range="50 99 101",
        first_values={"release": slice_newest_first(50, 100)},
    ),
    Row(
        "GET /depot/pkgs/order/page?range=100",
        ALL_OK,
        page_range="100 100 101",
        first_values={"release": slice_newest_first(100, 101)},
    ),
    Row(
        "GET /depot/pkgs/order/page?range=101",
        ALL_OK,
        page_range="101 101 101",
        counts="0 0 0 0 0 0 0",
    ),
    Row(
        "GET /depot/pkgs/order/page?range=-1",
        ALL_OK,
        page_range="0 100 101",
        first_values={"release": NEWEST_FIRST},
    ),
    Row("GET /depot/pkgs/order/page/1.0", ALL_PARTIAL, page_range="0 49 101"),
    Row(
        "GET /depot/pkgs/order/page/versions",
        ALL_OK,
        first_values={"version": "1.0", "release_count": "101", "latest": RELEASES[-1]},
    ),
    Row(
        "GET /depot/pkgs/order?distinct=true",
        ALL_OK,
        page_range="0 9 10",
        first_values={"name": NAMES, "version": " ".join(["None"] * 10)},
    ),
    Row(
        "GET /depot/pkgs/order?distinct=true&range=9",
        ALL_OK,
        page_range="9 9 10",
        first_values={"name": "page"},
    ),
    Row(
        "GET /depot/pkgs/search/page",
        ALL_PARTIAL,
        page_range="0 49 102",
        first_values={"origin": "another order", "release": f"{RELEASE} {RELEASES[0]}"},
    ),
    Row(
        "GET /depot/pkgs/search/page?range=100",
        ALL_OK,
        page_range="100 101 102",
        first_values={"release": " ".join(RELEASES[-2:])},
    ),
    Row(
        "GET /depot/pkgs/search/page?distinct=true",
        ALL_OK,
        page_range="0 1 2",
        first_values={"origin": "another order", "version": "None None"},
    ),
    Row(
        "GET /depot/pkgs/search/order%2Fpa?distinct=true",
        ALL_OK,
        page_range="0 0 1",
        first_values={"origin": "order"},
    ),
    Row(
        "GET /depot/pkgs/search/upper?distinct=true",
        ALL_OK,
        page_range="0 0 1",
        first_values={"name": "Upper_Case"},
    ),
    Row(
        "GET /depot/pkgs/search/UPPER?distinct=true",
        ALL_OK,
        page_range="0 0 1",
        first_values={"name": "Upper_Case"},
    ),
    Row("GET /depot/pkgs/search/age", ALL_OK, page_range="0 0 0"),
    Row(
        "GET /depot/channels/order/many/pkgs",
        ALL_PARTIAL,
        page_range="0 49 101",
        first_values={"release": " ".join(RELEASES[:50])},
    ),
    Row(
        "GET /depot/channels/order/many/pkgs?range=50",
        ALL_PARTIAL,
        page_range="50 99 101",
        first_values={"release": " ".join(RELEASES[50:100])},
    ),
    Row(
        "GET /depot/channels/order/many/pkgs/page?range=100",
        ALL_OK,
        page_range="100 100 101",
        first_values={"release": RELEASES[-1]},
    ),
    Row(
        "GET /depot/channels/order/unstable/pkgs/_latest?target=x86_64-linux",
        ALL_OK,
        first_values={"name": NAMES},
    ),
    Row("GET /depot/order/pkgs", ALL_OK, page_range="0 9 10", first_values={"name": NAMES}),
    Row(
        "GET /depot/pkgs/order/Upper_Case/1.0%2Bgit~a/latest",
        ALL_OK,
        body_pattern='"version": ?"1.0.git~a"',
    ),
    Row(
        "GET /depot/pkgs/order/Upper_Case/1.0+git%7Ea/latest",
        ALL_OK,
        body_pattern='"version": ?"1.0.git~a"',
    ),
    Row("GET /depot/pkgs/order/upper_case/latest", "404 404 404 404 404 404 404"),
    Row("GET /depot/pkgs/order/1.0/page", ALL_OK, page_range="0 0 0"),
    Row(f"GET /depot/pkgs/order/page/{RELEASES[0]}/1.0", "404 404 404 404 404 404 404"),
    Row("GET /depot/channels/order", ALL_OK, first_values={"name": "many stable unstable"}),
)

MISSING_RESOURCES: Final = (  # Requests that change or delete a resource that does not exist.
    Row("DELETE /depot/channels/acme/none", "401 401 401 401 404 404 404", scope="promote"),
    Row("DELETE /settings/acme/none", "401 403 403 403 404 404 404", scope="admin"),
    Row(
        f"PATCH /depot/pkgs/acme/none/{RELEASE}/{RELEASE}/private",
        "401 403 403 403 404 404 404",
        scope="admin",
    ),
)
