"""Expected API responses for the routes that Stead adds to Habitat Builder's API.

Each `Row` has a request and seven status codes, one per role: anonymous, outsider, read-only
member, member, maintainer, administrator and owner. See row.py for the other fields.
"""

from __future__ import annotations

from typing import Final

from tests.support.depot.api_table.row import ALL_OK, SIGNED_IN, Row
from tests.support.depot.artifacts import RELEASE

VERSION_RELEASE = f"1.0/{RELEASE}"
NOT_FOUND = "404 404 404 404 404 404 404"
MAINTAINERS = "401 403 403 403 204 204 204"
PROMOTED_PACKAGE = ("channel acme own-{n}", "package acme/own-{n} own-{n}")

EXTENSIONS: Final = (
    Row("GET /openapi.json", ALL_OK, "openapi info paths"),
    Row("GET /profile/tokens", SIGNED_IN, "tokens"),
    Row(
        "GET /depot/origins/acme/members",
        "401 403 200 200 200 200 200",
        "members invitations",
        scope="read",
    ),
    # The test depot has no OpenID provider.
    Row("PUT /depot/origins/acme/groups/ops?role=member", "401 403 403 403 403 403 403"),
    Row("DELETE /depot/origins/acme/groups/ops", "401 403 403 403 403 404 404", scope="admin"),
    Row("GET /depot/events/saas", "501 501 501 501 501 501 501"),
    Row("POST /sign-in", "400 400 400 400 400 400 400", send={}),
    # No AWS role has a sign-in rule.
    Row("POST /sign-in/aws", "403 403 403 403 403 403 403", send={}),
    Row("POST /login", ALL_OK, "code secret page wait_s", send={}),
    Row("POST /login/BCDF-GHJK", NOT_FOUND, send={"secret": "x"}),
    Row(f"GET /depot/pkgs/shop/web/{VERSION_RELEASE}/evidence", NOT_FOUND),
    Row(
        f"POST /depot/pkgs/acme/example/{VERSION_RELEASE}/evidence",
        "401 403 403 422 422 422 422",
        send="x",
        scope="publish",
    ),
    Row(f"GET /depot/pkgs/shop/web/{VERSION_RELEASE}/update?since={VERSION_RELEASE}", NOT_FOUND),
    Row("GET /depot/channels/acme/stable/history", ALL_OK),
    Row("GET /depot/pipelines/acme/example", ALL_OK, "releases"),
    Row("GET /depot/pipelines/shop/none", NOT_FOUND),
    Row(
        "GET /depot/running?ident=acme/example",
        "401 403 200 200 200 200 200",
        "origins releases",
        scope="read",
    ),
    Row(
        f"PUT /depot/running/{'0' * 32}",
        SIGNED_IN,
        "ignored",
        send={"ring": "prod", "releases": {}},
        scope="read",
    ),
    Row("GET /depot/inventory?component=openssl", SIGNED_IN, "origins services", scope="read"),
    Row("GET /depot/channels/acme/stable/state", NOT_FOUND),
    Row(
        "PUT /depot/channels/acme/stable/state",
        "401 401 401 401 422 422 422",
        send="x",
        scope="promote",
    ),
    Row("GET /depot/channels/acme/stable/rules", ALL_OK),
    Row(
        "GET /depot/origins/acme/approvals",
        "401 403 200 200 200 200 200",
        "data total_count",
        scope="read",
    ),
    Row(
        "PUT /depot/channels/acme/own-{n}/rules",
        "401 403 403 403 403 200 200",
        setup=PROMOTED_PACKAGE,
        send={},
        scope="admin",
    ),
    Row(
        "PUT /depot/channels/acme/own-{n}/revert",
        "401 403 403 403 200 200 200",
        setup=PROMOTED_PACKAGE,
        scope="promote",
    ),
    Row("PUT /depot/channels/acme/unstable/revert", "401 403 403 403 403 403 403", scope="promote"),
    Row(
        f"PUT /depot/notices/acme/own-{{n}}/{VERSION_RELEASE}",
        MAINTAINERS,
        setup=PROMOTED_PACKAGE,
        send={"reason": "broken"},
        scope="admin",
    ),
    Row(
        f"DELETE /depot/notices/acme/own-{{n}}/{VERSION_RELEASE}",
        MAINTAINERS,
        setup=PROMOTED_PACKAGE,
        scope="admin",
    ),
    Row(
        "PUT /depot/notices/acme/own-{n}",
        MAINTAINERS,
        setup=PROMOTED_PACKAGE,
        send={"successor": "acme/new"},
        scope="admin",
    ),
    Row("DELETE /depot/notices/acme/own-{n}", MAINTAINERS, setup=PROMOTED_PACKAGE, scope="admin"),
    Row("GET /depot/origins/acme/notices", ALL_OK, "data"),
    Row(
        "POST /depot/origins/acme/prune?keep=9&age=9", "401 403 403 403 403 200 200", scope="admin"
    ),
)
