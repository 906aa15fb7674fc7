"""Routes for channels, keys, secrets and integrations."""

from __future__ import annotations

from typing import Final

from tests.support.depot.api_table.row import ALL, Row
from tests.support.depot.artifacts import KEY, RELEASE

LAST = f"1.0/{RELEASE}"
FOR_MAINTAINERS = "401 401 401 401 200 200 200"  # without a token and without the role alike
WRONG = "401 401 401 401 400 400 400"
MISSING = "401 401 401 401 404 404 404"
BOTH = ("channel acme rc-{n}", "package acme/ch-{n}")
PROMOTED = ("channel acme rc-{n}", "package acme/ch-{n} rc-{n}")

HAB = "hab/2.1.78/20260101000000 (x86_64-linux; 6.1.0)"

CHANNELS: Final = (
    Row("GET /depot/channels/shop", ALL, "name", counts="3 3 3 3 3 3 3"),
    Row("GET /depot/channels/none", ALL, counts="0 0 0 0 0 0 0"),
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
        given=("channel acme old-{n}",),
        says="",
        scope="promote",
    ),
    Row("DELETE /depot/channels/acme/stable", "401 401 401 401 403 403 403", scope="promote"),
    Row("DELETE /depot/channels/acme/unstable", "401 401 401 401 403 403 403", scope="promote"),
    Row(
        f"PUT /depot/channels/acme/rc-{{n}}/pkgs/ch-{{n}}/{LAST}/promote",
        FOR_MAINTAINERS,
        given=BOTH,
        says="",
        scope="promote",
    ),
    Row(
        f"PUT /depot/channels/acme/rc-{{n}}/pkgs/ch-{{n}}/{LAST}/promote",
        "401 403 403 403 200 200 200",  # it hides the text of a 401
        given=BOTH,
        agent=HAB,
        scope="promote",
    ),
    Row(f"PUT /depot/channels/acme/stable/pkgs/none/{LAST}/promote", MISSING, scope="promote"),
    Row(f"PUT /depot/channels/acme/none/pkgs/none/{LAST}/promote", MISSING, scope="promote"),
    Row(
        f"PUT /depot/channels/acme/stable/pkgs/none/{LAST}/promote?target=pdp11-unix",
        "401 401 401 401 422 422 422",
        says="pdp11-unix",
        scope="promote",
    ),
    Row(
        f"PUT /depot/channels/acme/rc-{{n}}/pkgs/ch-{{n}}/{LAST}/demote",
        FOR_MAINTAINERS,
        given=PROMOTED,
        says="",
        scope="promote",
    ),
    Row(
        f"PUT /depot/channels/acme/rc-{{n}}/pkgs/ch-{{n}}/{LAST}/demote",
        WRONG,
        given=BOTH,
        scope="promote",
    ),
    Row(
        f"PUT /depot/channels/acme/unstable/pkgs/none/{LAST}/demote", "403 403 403 403 403 403 403"
    ),
    Row(
        "PUT /depot/channels/acme/rc-{n}/pkgs/promote?channel=all-{n}",
        FOR_MAINTAINERS,
        given=PROMOTED,
        says="",
        scope="promote",
    ),
    Row(
        "PUT /depot/channels/acme/rc-{n}/pkgs/promote?channel=rc-{n}",
        WRONG,
        given=BOTH,
        scope="promote",
    ),
    Row(
        "PUT /depot/channels/acme/rc-{n}/pkgs/promote?channel=unstable",
        WRONG,
        given=BOTH,
        scope="promote",
    ),
    Row(
        "PUT /depot/channels/acme/rc-{n}/pkgs/demote?channel=none-{n}",
        FOR_MAINTAINERS,
        given=PROMOTED,
        says="",
        scope="promote",
    ),
    Row(
        "PUT /depot/channels/acme/rc-{n}/pkgs/demote?channel=rc-{n}",
        WRONG,
        given=BOTH,
        scope="promote",
    ),
    Row("PUT /depot/channels/acme/unstable/pkgs/demote?channel=stable", WRONG, scope="promote"),
    Row(
        "GET /depot/events?from_date=2020-1-1&to_date=2099-12-31",
        ALL,
        "operation created_at origin channel package_ident",
    ),
    Row("GET /depot/events", "400 400 400 400 400 400 400"),
)

PEM = KEY.public.text()

LOGIN = {"username": "u", "password": "p"}

KEYS: Final = (
    Row(
        "POST /depot/origins/own-{n}/keys",
        "401 403 403 403 403 201 201",
        given=("team own-{n}",),
        says="",
        scope="admin",
    ),
    Row("GET /depot/origins/acme/keys", ALL, "origin revision location"),
    Row("GET /depot/origins/none/keys", ALL, counts="0 0 0 0 0 0 0"),
    Row(
        f"GET /depot/origins/acme/keys/{KEY.key.revision}",
        ALL,
        headers={"X-Filename": f"{KEY.key}.pub", "Cache-Control": "private, no-cache"},
    ),
    Row("GET /depot/origins/acme/keys/latest", ALL, headers={"X-Filename": "acme-"}),
    Row("GET /depot/origins/none/keys/latest", "404 404 404 404 404 404 404"),
    Row(
        f"POST /depot/origins/bare-{{n}}/keys/{KEY.key.revision}",
        "401 403 403 403 403 422 422",
        given=("team bare-{n}",),
        send=PEM,
        scope="admin",
    ),
    Row("GET /depot/origins/acme/keys/20000101000000", "404 404 404 404 404 404 404"),
    Row(
        f"POST /depot/origins/acme/keys/{KEY.key.revision}",
        "401 403 403 409 409 409 409",
        send=PEM,
        scope="publish",
    ),
    Row(
        "POST /depot/origins/acme/keys/20000101000000",
        "401 403 403 403 403 422 422",
        send="x",
        says="^Invalid origin public key$",
        scope="admin",
    ),
    Row(
        "POST /depot/origins/acme/secret_keys/x",
        "401 403 403 403 403 422 422",
        send="x",
        says="^Invalid origin secret key$",
        scope="admin",
    ),
    # the second time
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
        says="Missing value for field `name`",
        scope="admin",
    ),
    Row(
        "POST /depot/origins/acme/secret",
        "401 403 403 403 403 422 422",
        send={"name": "x"},
        says="Missing value for field `value`",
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
        says="",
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
        says="",
        scope="admin",
    ),
    # the second time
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
        says='"body": ?{"username": ?"u"}',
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
