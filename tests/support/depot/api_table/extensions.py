"""Routes that Habitat's Builder does not have."""

from __future__ import annotations

from typing import Final

from tests.support.depot.api_table.row import ALL, SIGNED_IN, Row
from tests.support.depot.artifacts import RELEASE

LAST = f"1.0/{RELEASE}"
NOBODY = "404 404 404 404 404 404 404"
MAINTAINERS = "401 403 403 403 204 204 204"
READY = ("channel acme own-{n}", "package acme/own-{n} own-{n}")

OWN: Final = (
    Row("GET /openapi.json", ALL, "openapi info paths"),
    Row("GET /profile/tokens", SIGNED_IN, "tokens"),
    Row(
        "GET /depot/origins/acme/members",
        "401 403 200 200 200 200 200",
        "members invitations",
        scope="read",
    ),
    # this depot has no provider
    Row("PUT /depot/origins/acme/groups/ops?role=member", "401 403 403 403 403 403 403"),
    Row("DELETE /depot/origins/acme/groups/ops", "401 403 403 403 403 404 404", scope="admin"),
    Row("GET /depot/events/saas", "501 501 501 501 501 501 501"),
    Row("POST /sign-in", "400 400 400 400 400 400 400", send={}),
    Row("POST /sign-in/aws", "403 403 403 403 403 403 403", send={}),  # no role has a rule
    Row("POST /login", ALL, "code secret page wait_s", send={}),
    Row("POST /login/BCDF-GHJK", NOBODY, send={"secret": "x"}),
    Row(f"GET /depot/pkgs/shop/web/{LAST}/evidence", NOBODY),
    Row(
        f"POST /depot/pkgs/acme/example/{LAST}/evidence",
        "401 403 403 422 422 422 422",
        send="x",
        scope="publish",
    ),
    Row(f"GET /depot/pkgs/shop/web/{LAST}/update?since={LAST}", NOBODY),
    Row("GET /depot/channels/acme/stable/history", ALL),
    Row("GET /depot/pipelines/acme/example", ALL, "releases"),
    Row("GET /depot/pipelines/shop/none", NOBODY),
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
    Row("GET /depot/channels/acme/stable/state", NOBODY),
    Row(
        "PUT /depot/channels/acme/stable/state",
        "401 401 401 401 422 422 422",
        send="x",
        scope="promote",
    ),
    Row("GET /depot/channels/acme/stable/rules", ALL),
    Row(
        "GET /depot/origins/acme/approvals",
        "401 403 200 200 200 200 200",
        "data total_count",
        scope="read",
    ),
    Row(
        "PUT /depot/channels/acme/own-{n}/rules",
        "401 403 403 403 403 200 200",
        given=READY,
        send={},
        scope="admin",
    ),
    Row(
        "PUT /depot/channels/acme/own-{n}/revert",
        "401 403 403 403 200 200 200",
        given=READY,
        scope="promote",
    ),
    Row("PUT /depot/channels/acme/unstable/revert", "401 403 403 403 403 403 403", scope="promote"),
    Row(
        f"PUT /depot/notices/acme/own-{{n}}/{LAST}",
        MAINTAINERS,
        given=READY,
        send={"reason": "broken"},
        scope="admin",
    ),
    Row(f"DELETE /depot/notices/acme/own-{{n}}/{LAST}", MAINTAINERS, given=READY, scope="admin"),
    Row(
        "PUT /depot/notices/acme/own-{n}",
        MAINTAINERS,
        given=READY,
        send={"successor": "acme/new"},
        scope="admin",
    ),
    Row("DELETE /depot/notices/acme/own-{n}", MAINTAINERS, given=READY, scope="admin"),
    Row("GET /depot/origins/acme/notices", ALL, "data"),
    Row(
        "POST /depot/origins/acme/prune?keep=9&age=9", "401 403 403 403 403 200 200", scope="admin"
    ),
)
