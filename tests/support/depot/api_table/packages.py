"""Expected API responses for packages, their visibility and their settings.

The origin `shop` has a public package (`web`), a private one (`vault`) and a hidden one (`cellar`).
All three are in the channels `unstable` and `shelf`.

Each `Row` has a request and seven status codes, one per role from anonymous to owner. See row.py.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Final

from tests.support.depot.api_table.row import ALL_OK, MEMBER_ONLY_COUNTS, Row
from tests.support.depot.artifacts import RELEASE

PRIVATE = "404 404 200 200 200 200 200"
ONE_ITEM = "1 1 1 1 1 1 1"
NO_ITEMS = "0 0 0 0 0 0 0"
IDENT_FIELDS = "origin name version release"
PACKAGE_FIELDS = (
    "id owner_id name ident ident_array checksum manifest config target deps tdeps build_deps "
    "build_tdeps exposes visibility created_at updated_at origin package_type channels is_a_service"
)
SETTINGS_FIELDS = "id origin name visibility owner_id hidden created_at updated_at"
NO_CACHE = {"Cache-Control": "private, no-cache, no-store", "Content-Type": "application/json"}
# Habitat's Builder allows caching for a year, but Stead's record changes when a release is yanked.
REVALIDATED = {"Cache-Control": "public, no-cache"}
VERSION_RELEASE = f"1.0/{RELEASE}"

SETUP_STEPS: Final = (
    "team shop",
    "channel shop shelf",
    *(
        f"settings shop {name} {visibility}"
        for name, visibility in (("web", "public"), ("vault", "private"), ("cellar", "hidden"))
    ),
    *(f"package shop/{name} shelf" for name in ("web", "vault", "cellar")),
)

# Anyone can read the public package. Only members can read the private and hidden ones.
READS: Final = tuple(
    replace(row, scope=row.scope or scope)
    for name, statuses, counts, scope in (
        ("web", ALL_OK, ONE_ITEM, ""),
        ("vault", PRIVATE, MEMBER_ONLY_COUNTS, "read"),
        ("cellar", PRIVATE, MEMBER_ONLY_COUNTS, "read"),
    )
    for row in (
        Row(
            f"GET /depot/pkgs/shop/{name}",
            ALL_OK,
            f"{IDENT_FIELDS} channels platforms",
            counts=counts,
        ),
        Row(
            f"GET /depot/pkgs/shop/{name}?distinct=true",
            ALL_OK,
            f"{IDENT_FIELDS} channels platforms",
            counts=counts,
        ),
        Row(
            f"GET /depot/pkgs/shop/{name}/1.0",
            ALL_OK,
            f"{IDENT_FIELDS} channels platforms",
            counts=counts,
        ),
        Row(
            f"GET /depot/pkgs/shop/{name}/versions",
            ALL_OK,
            "origin name version release_count latest platforms visibility",
            counts=counts,
        ),
        Row(f"GET /depot/pkgs/search/{name}", ALL_OK, IDENT_FIELDS, counts=counts),
        Row(f"GET /depot/pkgs/search/{name}?distinct=true", ALL_OK, IDENT_FIELDS, counts=counts),
        Row(
            f"GET /depot/pkgs/shop/{name}/latest",
            statuses,
            f"{PACKAGE_FIELDS} size",
            headers=NO_CACHE,
        ),
        Row(
            f"GET /depot/pkgs/shop/{name}/1.0/latest",
            statuses,
            f"{PACKAGE_FIELDS} size",
            headers=NO_CACHE,
        ),
        Row(f"GET /depot/pkgs/shop/{name}/{VERSION_RELEASE}", statuses, f"{PACKAGE_FIELDS} size"),
        Row(
            f"GET /depot/pkgs/shop/{name}/{VERSION_RELEASE}/channels",
            ALL_OK,
            "name created_at promoted_at",
            counts=counts.replace("1", "2"),
        ),
        Row(f"GET /depot/channels/shop/shelf/pkgs/{name}", ALL_OK, IDENT_FIELDS, counts=counts),
        Row(f"GET /depot/channels/shop/shelf/pkgs/{name}/1.0", ALL_OK, IDENT_FIELDS, counts=counts),
        Row(
            f"GET /depot/channels/shop/shelf/pkgs/{name}/latest",
            statuses,
            PACKAGE_FIELDS,
            headers=NO_CACHE,
        ),
        Row(
            f"GET /depot/channels/shop/shelf/pkgs/{name}/1.0/latest",
            statuses,
            PACKAGE_FIELDS,
            headers=NO_CACHE,
        ),
        Row(
            f"GET /depot/channels/shop/shelf/pkgs/{name}/{VERSION_RELEASE}",
            statuses,
            PACKAGE_FIELDS,
            headers=NO_CACHE,
        ),
        Row(
            f"GET /settings/shop/{name}",
            "401 403 200 200 200 200 200",
            SETTINGS_FIELDS,
            scope="read",
        ),
    )
)

PACKAGES: Final = (
    Row(f"GET /depot/pkgs/shop/web/{VERSION_RELEASE}", ALL_OK, headers=REVALIDATED),
    Row(
        f"GET /depot/pkgs/shop/web/{VERSION_RELEASE}/download",
        ALL_OK,
        headers={"X-Filename": f"shop-web-1.0-{RELEASE}-x86_64-linux.hart"},
    ),
    Row(f"GET /depot/pkgs/shop/vault/{VERSION_RELEASE}/download", PRIVATE, scope="read"),
    Row(f"GET /depot/pkgs/shop/cellar/{VERSION_RELEASE}/download", ALL_OK),
    Row(
        f"GET /depot/pkgs/shop/web/{VERSION_RELEASE}/download?target=pdp11-unix",
        "422 422 422 422 422 422 422",
        body_pattern="pdp11-unix",
    ),
    Row(
        f"GET /depot/pkgs/shop/web/{VERSION_RELEASE}/channels?target=pdp11-unix",
        "422 422 422 422 422 422 422",
        body_pattern="pdp11-unix",
    ),
    Row(
        f"GET /depot/pkgs/shop/web/{VERSION_RELEASE}/download?target=aarch64-linux",
        "404 404 404 404 404 404 404",
    ),
    Row("GET /depot/pkgs/shop", ALL_OK, counts="1 1 3 3 3 3 3", scope="read"),
    Row("GET /depot/pkgs/search/shop", ALL_OK, counts="1 1 3 3 3 3 3", scope="read"),
    Row("GET /depot/pkgs/none", ALL_OK, counts=NO_ITEMS),
    Row("GET /depot/pkgs/SHOP", ALL_OK, counts=NO_ITEMS),
    Row("GET /depot/pkgs/shop/none/versions", ALL_OK, counts=NO_ITEMS),
    Row("GET /depot/pkgs/shop?range=x", "400 400 400 400 400 400 400"),
    Row("GET /depot/shop/pkgs", ALL_OK, SETTINGS_FIELDS, counts="1 1 3 3 3 3 3", scope="read"),
    Row(
        "GET /depot/channels/shop/shelf/pkgs",
        ALL_OK,
        IDENT_FIELDS,
        counts="1 1 3 3 3 3 3",
        scope="read",
    ),
    Row("GET /depot/channels/shop/shelf/pkgs/_latest", "400 400 400 400 400 400 400"),
    Row(
        "GET /depot/channels/shop/shelf/pkgs/_latest?target=x86_64-linux",
        ALL_OK,
        "channel target data",
        counts="1 1 3 3 3 3 3",
        scope="read",
    ),
    Row(
        "GET /depot/channels/shop/none/pkgs/_latest?target=x86_64-linux",
        ALL_OK,
        "channel target data",
        counts=NO_ITEMS,
    ),
    Row("GET /rdeps/shop/web?target=x86_64-linux", ALL_OK, "origin name rdeps"),
    Row("GET /rdeps/shop/web", ALL_OK, "origin name rdeps"),
    Row(
        "UPLOAD acme/up-{n}",
        "401 403 403 201 201 201 201",
        body_pattern=r"^/pkgs/acme/up-\w+/1.0/\d+/download$",
        scope="publish",
    ),
    Row(
        f"POST /depot/pkgs/acme/bad-{{n}}/{VERSION_RELEASE}?checksum={64 * '0'}",
        "401 403 403 422 422 422 422",
        send="x",
        scope="publish",
    ),
    Row(
        "UPLOAD acme/dup-{n}",
        "401 403 403 409 409 409 409",
        setup=("package acme/dup-{n}",),
        scope="publish",
    ),
    Row(
        f"PATCH /depot/pkgs/acme/vis-{{n}}/{VERSION_RELEASE}/private",
        "401 403 403 403 200 200 200",
        setup=("package acme/vis-{n}",),
        scope="admin",
    ),
    Row(
        f"PATCH /depot/pkgs/acme/any/{VERSION_RELEASE}/secret",
        "422 422 422 422 422 422 422",
        body_pattern="Invalid package visibility 'secret'",
    ),
    Row(
        f"PATCH /depot/pkgs/acme/any/{VERSION_RELEASE}/hidden",
        "401 403 403 403 422 422 422",
        body_pattern="Not allowed to set packages to 'hidden'",
        scope="admin",
    ),
    Row(
        f"DELETE /depot/pkgs/acme/del-{{n}}/{VERSION_RELEASE}",
        "401 403 403 204 204 204 204",
        setup=("package acme/del-{n}",),
        scope="admin",
    ),
    Row(
        f"DELETE /depot/pkgs/acme/none/{VERSION_RELEASE}",
        "401 403 403 404 404 404 404",
        scope="admin",
    ),
    Row(
        f"DELETE /depot/pkgs/acme/kept-{{n}}/{VERSION_RELEASE}",
        "401 403 403 422 422 422 422",
        setup=("package acme/kept-{n} stable",),
        body_pattern="Deleting package in stable channel not allowed",
        scope="admin",
    ),
    Row(
        "POST /settings/acme/set-{n}", "401 403 403 403 201 201 201", SETTINGS_FIELDS, scope="admin"
    ),
    Row(
        "POST /settings/acme/set2-{n}",
        "401 403 403 403 409 409 409",
        setup=("settings acme set2-{n}",),
        scope="admin",
    ),
    Row("GET /settings/acme/none", "401 403 404 404 404 404 404", scope="read"),
    Row(
        "PUT /settings/acme/set3-{n}",
        "401 403 403 403 200 200 200",
        SETTINGS_FIELDS,
        setup=("settings acme set3-{n}",),
        send={"visibility": "private"},
        scope="admin",
    ),
    Row(
        "PUT /settings/acme/none",
        "401 403 403 403 404 404 404",
        send={"visibility": "private"},
        scope="admin",
    ),
    Row(
        "PUT /settings/acme/none",
        "401 403 403 403 422 422 422",
        send={},
        body_pattern="Missing required",
        scope="admin",
    ),
    Row(
        "PUT /settings/acme/none",
        "401 403 403 403 400 400 400",
        send={"visibility": "secret"},
        scope="admin",
    ),
    Row(
        "DELETE /settings/acme/set4-{n}",
        "401 403 403 403 204 204 204",
        setup=("settings acme set4-{n}",),
        scope="admin",
    ),
    Row(
        "DELETE /settings/acme/set5-{n}",
        "401 403 403 403 409 409 409",
        setup=("package acme/set5-{n}",),
        body_pattern="There are 1 packages remaining for setting acme/set5-",
        scope="admin",
    ),
)
