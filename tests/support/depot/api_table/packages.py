"""Routes for packages, their visibility and settings. `shop` has `web`, which is public, `vault`,
which is private, and `cellar`, which is hidden; all are in the channels `unstable` and `shelf`.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Final

from tests.support.depot.api_table.row import ALL, MEMBERS, Row
from tests.support.depot.artifacts import RELEASE

PRIVATE = "404 404 200 200 200 200 200"
ONE = "1 1 1 1 1 1 1"
NONE = "0 0 0 0 0 0 0"
IDENT = "origin name version release"
PACKAGE = (
    "id owner_id name ident ident_array checksum manifest config target deps tdeps build_deps "
    "build_tdeps exposes visibility created_at updated_at origin package_type channels is_a_service"
)
SETTINGS = "id origin name visibility owner_id hidden created_at updated_at"
NO_CACHE = {"Cache-Control": "private, no-cache, no-store", "Content-Type": "application/json"}
# Builder: a year, but the record says what is yanked
REVALIDATED = {"Cache-Control": "public, no-cache"}
LAST = f"1.0/{RELEASE}"

GIVEN: Final = (
    "team shop",
    "channel shop shelf",
    *(
        f"settings shop {name} {visibility}"
        for name, visibility in (("web", "public"), ("vault", "private"), ("cellar", "hidden"))
    ),
    *(f"package shop/{name} shelf" for name in ("web", "vault", "cellar")),
)

# what each role sees of a package that everybody may see, and of two that only members may
READS: Final = tuple(
    replace(row, scope=row.scope or scope)
    for name, statuses, counts, scope in (
        ("web", ALL, ONE, ""),
        ("vault", PRIVATE, MEMBERS, "read"),
        ("cellar", PRIVATE, MEMBERS, "read"),
    )
    for row in (
        Row(f"GET /depot/pkgs/shop/{name}", ALL, f"{IDENT} channels platforms", counts=counts),
        Row(
            f"GET /depot/pkgs/shop/{name}?distinct=true",
            ALL,
            f"{IDENT} channels platforms",
            counts=counts,
        ),
        Row(f"GET /depot/pkgs/shop/{name}/1.0", ALL, f"{IDENT} channels platforms", counts=counts),
        Row(
            f"GET /depot/pkgs/shop/{name}/versions",
            ALL,
            "origin name version release_count latest platforms visibility",
            counts=counts,
        ),
        Row(f"GET /depot/pkgs/search/{name}", ALL, IDENT, counts=counts),
        Row(f"GET /depot/pkgs/search/{name}?distinct=true", ALL, IDENT, counts=counts),
        Row(f"GET /depot/pkgs/shop/{name}/latest", statuses, f"{PACKAGE} size", headers=NO_CACHE),
        Row(
            f"GET /depot/pkgs/shop/{name}/1.0/latest", statuses, f"{PACKAGE} size", headers=NO_CACHE
        ),
        Row(f"GET /depot/pkgs/shop/{name}/{LAST}", statuses, f"{PACKAGE} size"),
        Row(
            f"GET /depot/pkgs/shop/{name}/{LAST}/channels",
            ALL,
            "name created_at promoted_at",
            counts=counts.replace("1", "2"),
        ),
        Row(f"GET /depot/channels/shop/shelf/pkgs/{name}", ALL, IDENT, counts=counts),
        Row(f"GET /depot/channels/shop/shelf/pkgs/{name}/1.0", ALL, IDENT, counts=counts),
        Row(
            f"GET /depot/channels/shop/shelf/pkgs/{name}/latest",
            statuses,
            PACKAGE,
            headers=NO_CACHE,
        ),
        Row(
            f"GET /depot/channels/shop/shelf/pkgs/{name}/1.0/latest",
            statuses,
            PACKAGE,
            headers=NO_CACHE,
        ),
        Row(
            f"GET /depot/channels/shop/shelf/pkgs/{name}/{LAST}",
            statuses,
            PACKAGE,
            headers=NO_CACHE,
        ),
        Row(f"GET /settings/shop/{name}", "401 403 200 200 200 200 200", SETTINGS, scope="read"),
    )
)

PACKAGES: Final = (
    Row(f"GET /depot/pkgs/shop/web/{LAST}", ALL, headers=REVALIDATED),
    Row(
        f"GET /depot/pkgs/shop/web/{LAST}/download",
        ALL,
        headers={"X-Filename": f"shop-web-1.0-{RELEASE}-x86_64-linux.hart"},
    ),
    Row(f"GET /depot/pkgs/shop/vault/{LAST}/download", PRIVATE, scope="read"),
    Row(f"GET /depot/pkgs/shop/cellar/{LAST}/download", ALL),
    Row(
        f"GET /depot/pkgs/shop/web/{LAST}/download?target=pdp11-unix",
        "422 422 422 422 422 422 422",
        says="pdp11-unix",
    ),
    Row(
        f"GET /depot/pkgs/shop/web/{LAST}/channels?target=pdp11-unix",
        "422 422 422 422 422 422 422",
        says="pdp11-unix",
    ),
    Row(
        f"GET /depot/pkgs/shop/web/{LAST}/download?target=aarch64-linux",
        "404 404 404 404 404 404 404",
    ),
    Row("GET /depot/pkgs/shop", ALL, counts="1 1 3 3 3 3 3", scope="read"),
    Row("GET /depot/pkgs/search/shop", ALL, counts="1 1 3 3 3 3 3", scope="read"),
    Row("GET /depot/pkgs/none", ALL, counts=NONE),
    Row("GET /depot/pkgs/SHOP", ALL, counts=NONE),
    Row("GET /depot/pkgs/shop/none/versions", ALL, counts=NONE),
    Row("GET /depot/pkgs/shop?range=x", "400 400 400 400 400 400 400"),
    Row("GET /depot/shop/pkgs", ALL, SETTINGS, counts="1 1 3 3 3 3 3", scope="read"),
    Row("GET /depot/channels/shop/shelf/pkgs", ALL, IDENT, counts="1 1 3 3 3 3 3", scope="read"),
    Row("GET /depot/channels/shop/shelf/pkgs/_latest", "400 400 400 400 400 400 400"),
    Row(
        "GET /depot/channels/shop/shelf/pkgs/_latest?target=x86_64-linux",
        ALL,
        "channel target data",
        counts="1 1 3 3 3 3 3",
        scope="read",
    ),
    Row(
        "GET /depot/channels/shop/none/pkgs/_latest?target=x86_64-linux",
        ALL,
        "channel target data",
        counts=NONE,
    ),
    Row("GET /rdeps/shop/web?target=x86_64-linux", ALL, "origin name rdeps"),
    Row("GET /rdeps/shop/web", ALL, "origin name rdeps"),
    Row(
        "UPLOAD acme/up-{n}",
        "401 403 403 201 201 201 201",
        says=r"^/pkgs/acme/up-\w+/1.0/\d+/download$",
        scope="publish",
    ),
    Row(
        f"POST /depot/pkgs/acme/bad-{{n}}/{LAST}?checksum={64 * '0'}",
        "401 403 403 422 422 422 422",
        send="x",
        scope="publish",
    ),
    Row(
        "UPLOAD acme/dup-{n}",
        "401 403 403 409 409 409 409",
        given=("package acme/dup-{n}",),
        scope="publish",
    ),
    Row(
        f"PATCH /depot/pkgs/acme/vis-{{n}}/{LAST}/private",
        "401 403 403 403 200 200 200",
        given=("package acme/vis-{n}",),
        scope="admin",
    ),
    Row(
        f"PATCH /depot/pkgs/acme/any/{LAST}/secret",
        "422 422 422 422 422 422 422",
        says="Invalid package visibility 'secret'",
    ),
    Row(
        f"PATCH /depot/pkgs/acme/any/{LAST}/hidden",
        "401 403 403 403 422 422 422",
        says="Not allowed to set packages to 'hidden'",
        scope="admin",
    ),
    Row(
        f"DELETE /depot/pkgs/acme/del-{{n}}/{LAST}",
        "401 403 403 204 204 204 204",
        given=("package acme/del-{n}",),
        scope="admin",
    ),
    Row(f"DELETE /depot/pkgs/acme/none/{LAST}", "401 403 403 404 404 404 404", scope="admin"),
    Row(
        f"DELETE /depot/pkgs/acme/kept-{{n}}/{LAST}",
        "401 403 403 422 422 422 422",
        given=("package acme/kept-{n} stable",),
        says="Deleting package in stable channel not allowed",
        scope="admin",
    ),
    Row("POST /settings/acme/set-{n}", "401 403 403 403 201 201 201", SETTINGS, scope="admin"),
    Row(
        "POST /settings/acme/set2-{n}",
        "401 403 403 403 409 409 409",
        given=("settings acme set2-{n}",),
        scope="admin",
    ),
    Row("GET /settings/acme/none", "401 403 404 404 404 404 404", scope="read"),
    Row(
        "PUT /settings/acme/set3-{n}",
        "401 403 403 403 200 200 200",
        SETTINGS,
        given=("settings acme set3-{n}",),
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
        says="Missing required",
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
        given=("settings acme set4-{n}",),
        scope="admin",
    ),
    Row(
        "DELETE /settings/acme/set5-{n}",
        "401 403 403 403 409 409 409",
        given=("package acme/set5-{n}",),
        says="There are 1 packages remaining for setting acme/set5-",
        scope="admin",
    ),
)
