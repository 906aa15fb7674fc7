"""Expected API responses for channels, keys, secrets and integrations.

Each `Row` has a request and seven status codes, one per role: anonymous, outsider, read-only
member, member, maintainer, administrator and owner. See row.py for the other fields.
"""

from __future__ import annotations

from typing import Final

from tests.support.depot.api_table.row import ALL_OK, Row
from tests.support.depot.artifacts import KEY, RELEASE

VERSION_RELEASE = f"1.0/{RELEASE}"
# These routes return 401 for both a missing token and an insufficient role.
FOR_MAINTAINERS = "401 401 401 401 200 200 200"
BAD_REQUEST = "401 401 401 401 400 400 400"
NOT_FOUND = "401 401 401 401 404 404 404"
CHANNEL_AND_PACKAGE = ("channel acme rc-{n}", "package acme/ch-{n}")
PROMOTED = ("channel acme rc-{n}", "package acme/ch-{n} rc-{n}")

HAB_USER_AGENT = "hab/2.1.78/20260101000000 (x86_64-linux; 6.1.0)"

CHANNELS: Final = (
    Row("GET /depot/channels/shop", ALL_OK, "name", counts="3 3 3 3 3 3 3"),
    Row("GET /depot/channels/none", ALL_OK, counts="0 0 0 0 0 0 0"),
    Row(
        "POST /depot/channels/acme/new-{n}",
        "401 401 401 401 201 201 201",
        "id owner_id name created_at updated_at origin",
        scope="promote",
    ),
    Row("POST /depot/channels/acme/stable", "401 401 401 401 409 409 409", scope="promote"),
    Row(
        "DELETE /depot/channels/acme/old-{n}",
        FOR_MAINTAINERS,
        setup=("channel acme old-{n}",),
        body_pattern="",
        scope="promote",
    ),
    Row("DELETE /depot/channels/acme/stable", "401 401 401 401 403 403 403", scope="promote"),
    Row("DELETE /depot/channels/acme/unstable", "401 401 401 401 403 403 403", scope="promote"),
    Row(
        f"PUT /depot/channels/acme/rc-{{n}}/pkgs/ch-{{n}}/{VERSION_RELEASE}/promote",
        FOR_MAINTAINERS,
        setup=CHANNEL_AND_PACKAGE,
        body_pattern="",
        scope="promote",
    ),
    Row(
        f"PUT /depot/channels/acme/rc-{{n}}/pkgs/ch-{{n}}/{VERSION_RELEASE}/promote",
        "401 403 403 403 200 200 200",  # `hab` gets 403 because it hides the body of a 401.
        setup=CHANNEL_AND_PACKAGE,
        agent=HAB_USER_AGENT,
        scope="promote",
    ),
    Row(
        f"PUT /depot/channels/acme/stable/pkgs/none/{VERSION_RELEASE}/promote",
        NOT_FOUND,
        scope="promote",
    ),
    Row(
        f"PUT /depot/channels/acme/none/pkgs/none/{VERSION_RELEASE}/promote",
        NOT_FOUND,
        scope="promote",
    ),
    Row(
        f"PUT /depot/channels/acme/stable/pkgs/none/{VERSION_RELEASE}/promote?target=pdp11-unix",
        "401 401 401 401 422 422 422",
        body_pattern="pdp11-unix",
        scope="promote",
    ),
    Row(
        f"PUT /depot/channels/acme/rc-{{n}}/pkgs/ch-{{n}}/{VERSION_RELEASE}/demote",
        FOR_MAINTAINERS,
        setup=PROMOTED,
        body_pattern="",
        scope="promote",
    ),
    Row(
        f"PUT /depot/channels/acme/rc-{{n}}/pkgs/ch-{{n}}/{VERSION_RELEASE}/demote",
        BAD_REQUEST,
        setup=CHANNEL_AND_PACKAGE,
        scope="promote",
    ),
    Row(
        f"PUT /depot/channels/acme/unstable/pkgs/none/{VERSION_RELEASE}/demote",
        "403 403 403 403 403 403 403",
    ),
    Row(
        "PUT /depot/channels/acme/rc-{n}/pkgs/promote?channel=all-{n}",
        FOR_MAINTAINERS,
        setup=PROMOTED,
        body_pattern="",
        scope="promote",
    ),
    Row(
        "PUT /depot/channels/acme/rc-{n}/pkgs/promote?channel=rc-{n}",
        BAD_REQUEST,
        setup=CHANNEL_AND_PACKAGE,
        scope="promote",
    ),
    Row(
        "PUT /depot/channels/acme/rc-{n}/pkgs/promote?channel=unstable",
        BAD_REQUEST,
        setup=CHANNEL_AND_PACKAGE,
        scope="promote",
    ),
    Row(
        "PUT /depot/channels/acme/rc-{n}/pkgs/demote?channel=none-{n}",
        FOR_MAINTAINERS,
        setup=PROMOTED,
        body_pattern="",
        scope="promote",
    ),
    Row(
        "PUT /depot/channels/acme/rc-{n}/pkgs/demote?channel=rc-{n}",
        BAD_REQUEST,
        setup=CHANNEL_AND_PACKAGE,
        scope="promote",
    ),
    Row(
        "PUT /depot/channels/acme/unstable/pkgs/demote?channel=stable", BAD_REQUEST, scope="promote"
    ),
    Row(
        "GET /depot/events?from_date=2020-1-1&to_date=2099-12-31",
        ALL_OK,
        "operation created_at origin channel package_ident",
    ),
    Row("GET /depot/events", "400 400 400 400 400 400 400"),
)

PUBLIC_KEY = KEY.public.text()

LOGIN = {"username": "u", "password": "p"}

KEYS: Final = (
    Row(
        "POST /depot/origins/own-{n}/keys",
        "401 403 403 403 403 201 201",
        setup=("team own-{n}",),
        body_pattern="",
        scope="admin",
    ),
    Row("GET /depot/origins/acme/keys", ALL_OK, "origin revision location"),
    Row("GET /depot/origins/none/keys", ALL_OK, counts="0 0 0 0 0 0 0"),
    Row(
        f"GET /depot/origins/acme/keys/{KEY.key.revision}",
        ALL_OK,
        headers={"X-Filename": f"{KEY.key}.pub", "Cache-Control": "private, no-cache"},
    ),
    Row("GET /depot/origins/acme/keys/latest", ALL_OK, headers={"X-Filename": "acme-"}),
    Row("GET /depot/origins/none/keys/latest", "404 404 404 404 404 404 404"),
    Row(
        f"POST /depot/origins/bare-{{n}}/keys/{KEY.key.revision}",
        "401 403 403 403 403 422 422",
        setup=("team bare-{n}",),
        send=PUBLIC_KEY,
        scope="admin",
    ),
    Row("GET /depot/origins/acme/keys/20000101000000", "404 404 404 404 404 404 404"),
    Row(
        f"POST /depot/origins/acme/keys/{KEY.key.revision}",
        "401 403 403 409 409 409 409",
        send=PUBLIC_KEY,
        scope="publish",
    ),
    Row(
        "POST /depot/origins/acme/keys/20000101000000",
        "401 403 403 403 403 422 422",
        send="x",
        body_pattern="^Invalid origin public key$",
        scope="admin",
    ),
    Row(
        "POST /depot/origins/acme/secret_keys/x",
        "401 403 403 403 403 422 422",
        send="x",
        body_pattern="^Invalid origin secret key$",
        scope="admin",
    ),
    # The first authorized caller creates the resource, so later callers get 409.
    Row(
        "POST /depot/origins/acme/secret_keys/x",
        "401 403 403 403 403 201 409",
        send=KEY.text(),
        scope="admin",
    ),
    Row(
        "GET /depot/origins/acme/secret_keys/latest",
        "401 403 403 200 200 200 200",
        headers={"X-Filename": "acme-"},
        scope="admin",
    ),
    Row("GET /depot/origins/shop/secret_keys/latest", "401 403 403 404 404 404 404", scope="admin"),
    Row(
        "GET /depot/origins/acme/encryption_key",
        "401 403 200 200 200 200 200",
        headers={"X-Filename": "acme-"},
        scope="read",
    ),
    Row("GET /depot/origins/acme/secret", "401 403 403 403 403 200 200", scope="admin"),
    Row(
        "POST /depot/origins/acme/secret",
        "401 403 403 403 403 422 422",
        send={"value": "x"},
        body_pattern="Missing value for field `name`",
        scope="admin",
    ),
    Row(
        "POST /depot/origins/acme/secret",
        "401 403 403 403 403 422 422",
        send={"name": "x"},
        body_pattern="Missing value for field `value`",
        scope="admin",
    ),
    Row(
        "POST /depot/origins/acme/secret",
        "401 403 403 403 403 422 422",
        send={"name": "x", "value": "y"},
        scope="admin",
    ),
    Row(
        "DELETE /depot/origins/acme/secret/none",
        "401 403 403 403 403 200 200",
        body_pattern="",
        scope="admin",
    ),
    Row("GET /depot/origins/acme/integrations", "401 403 200 200 200 200 200", scope="read"),
    Row(
        "GET /depot/origins/acme/integrations/docker/names",
        "401 403 200 200 200 200 200",
        "names",
        scope="read",
    ),
    Row(
        "PUT /depot/origins/acme/integrations/docker/new-{n}",
        "401 403 403 403 201 201 201",
        send={},
        body_pattern="",
        scope="admin",
    ),
    # The first authorized caller creates the resource, so later callers get 409.
    Row(
        "PUT /depot/origins/acme/integrations/docker/hub",
        "401 403 403 403 201 409 409",
        send=LOGIN,
        scope="admin",
    ),
    Row(
        "GET /depot/origins/acme/integrations/docker/hub",
        "401 403 200 200 200 200 200",
        "origin integration name body",
        scope="read",
        body_pattern='"body": ?{"username": ?"u"}',
    ),
    Row(
        "GET /depot/origins/acme/integrations/docker/none",
        "401 403 404 404 404 404 404",
        scope="read",
    ),
    Row(
        "DELETE /depot/origins/acme/integrations/docker/none",
        "401 403 403 403 204 204 204",
        scope="admin",
    ),
)
