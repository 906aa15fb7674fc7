"""Lists: their pages, their order, and names that are not plain. `order` is an origin with packages
made for them.
"""

from __future__ import annotations

from typing import Final

from tests.support.depot.api_table.row import ALL, MORE, Row
from tests.support.depot.artifacts import RELEASE

# newest first: by the first number with points, then by the text after it, where no text is the
# newest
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
PAGED: Final = [str(20260101000000 + number) for number in range(101)]
GIVEN: Final = (
    "origin order",
    "channel order many",
    *(
        f"package order/{name}/{version}"
        for name, versions in VERSIONS.items()
        for version in versions.split()
    ),
    *(f"package order/page/1.0/{release} many" for release in PAGED),
    "package order/Upper_Case/1.0+git~a",
    "origin another",
    "package another/page",
)
NEWEST: Final = " ".join(reversed(PAGED))
NAMES: Final = "Upper_Case beta dev erlang java julia long magick openssl page"


def of(first: int, last: int) -> str:
    return " ".join(list(reversed(PAGED))[first:last])


LISTS: Final = (
    *(
        Row(f"GET /depot/pkgs/order/{name}/versions", ALL, shows={"version": versions})
        for name, versions in VERSIONS.items()
    ),
    *(
        Row(
            f"GET /depot/pkgs/order/{name}/latest", ALL, says=f'"version": ?"{versions.split()[0]}"'
        )
        for name, versions in VERSIONS.items()
    ),
    *(
        Row(
            f"GET /depot/channels/order/unstable/pkgs/{name}/latest",
            ALL,
            says=f'"version": ?"{versions.split()[0]}"',
        )
        for name, versions in VERSIONS.items()
    ),
    Row("GET /depot/pkgs/order/page", MORE, span="0 49 101", shows={"release": of(0, 50)}),
    Row(
        "GET /depot/pkgs/order/page?range=10", MORE, span="10 59 101", shows={"release": of(10, 60)}
    ),
    Row(
        "GET /depot/pkgs/order/page?range=50",
        MORE,
        span="50 99 101",
        shows={"release": of(50, 100)},
    ),
    Row(
        "GET /depot/pkgs/order/page?range=100",
        ALL,
        span="100 100 101",
        shows={"release": of(100, 101)},
    ),
    Row("GET /depot/pkgs/order/page?range=101", ALL, span="101 101 101", counts="0 0 0 0 0 0 0"),
    Row("GET /depot/pkgs/order/page?range=-1", ALL, span="0 100 101", shows={"release": NEWEST}),
    Row("GET /depot/pkgs/order/page/1.0", MORE, span="0 49 101"),
    Row(
        "GET /depot/pkgs/order/page/versions",
        ALL,
        shows={"version": "1.0", "release_count": "101", "latest": PAGED[-1]},
    ),
    Row(
        "GET /depot/pkgs/order?distinct=true",
        ALL,
        span="0 9 10",
        shows={"name": NAMES, "version": " ".join(["None"] * 10)},
    ),
    Row("GET /depot/pkgs/order?distinct=true&range=9", ALL, span="9 9 10", shows={"name": "page"}),
    Row(
        "GET /depot/pkgs/search/page",
        MORE,
        span="0 49 102",
        shows={"origin": "another order", "release": f"{RELEASE} {PAGED[0]}"},
    ),
    Row(
        "GET /depot/pkgs/search/page?range=100",
        ALL,
        span="100 101 102",
        shows={"release": " ".join(PAGED[-2:])},
    ),
    Row(
        "GET /depot/pkgs/search/page?distinct=true",
        ALL,
        span="0 1 2",
        shows={"origin": "another order", "version": "None None"},
    ),
    Row(
        "GET /depot/pkgs/search/order%2Fpa?distinct=true",
        ALL,
        span="0 0 1",
        shows={"origin": "order"},
    ),
    Row(
        "GET /depot/pkgs/search/upper?distinct=true",
        ALL,
        span="0 0 1",
        shows={"name": "Upper_Case"},
    ),
    Row(
        "GET /depot/pkgs/search/UPPER?distinct=true",
        ALL,
        span="0 0 1",
        shows={"name": "Upper_Case"},
    ),
    Row("GET /depot/pkgs/search/age", ALL, span="0 0 0"),
    Row(
        "GET /depot/channels/order/many/pkgs",
        MORE,
        span="0 49 101",
        shows={"release": " ".join(PAGED[:50])},
    ),
    Row(
        "GET /depot/channels/order/many/pkgs?range=50",
        MORE,
        span="50 99 101",
        shows={"release": " ".join(PAGED[50:100])},
    ),
    Row(
        "GET /depot/channels/order/many/pkgs/page?range=100",
        ALL,
        span="100 100 101",
        shows={"release": PAGED[-1]},
    ),
    Row(
        "GET /depot/channels/order/unstable/pkgs/_latest?target=x86_64-linux",
        ALL,
        shows={"name": NAMES},
    ),
    Row("GET /depot/order/pkgs", ALL, span="0 9 10", shows={"name": NAMES}),
    Row("GET /depot/pkgs/order/Upper_Case/1.0%2Bgit~a/latest", ALL, says='"version": ?"1.0.git~a"'),
    Row("GET /depot/pkgs/order/Upper_Case/1.0+git%7Ea/latest", ALL, says='"version": ?"1.0.git~a"'),
    Row("GET /depot/pkgs/order/upper_case/latest", "404 404 404 404 404 404 404"),
    Row("GET /depot/pkgs/order/1.0/page", ALL, span="0 0 0"),
    Row(f"GET /depot/pkgs/order/page/{PAGED[0]}/1.0", "404 404 404 404 404 404 404"),
    Row("GET /depot/channels/order", ALL, shows={"name": "many stable unstable"}),
)

TWICE: Final = (  # what has been done already
    Row("DELETE /depot/channels/acme/none", "401 401 401 401 404 404 404", scope="promote"),
    Row("DELETE /settings/acme/none", "401 403 403 403 404 404 404", scope="admin"),
    Row(
        f"PATCH /depot/pkgs/acme/none/{RELEASE}/{RELEASE}/private",
        "401 403 403 403 404 404 404",
        scope="admin",
    ),
)
