"""Expected API responses for accounts, origins and origin members.

Each `Row` has a request and seven status codes, one per role: anonymous, outsider, read-only
member, member, maintainer, administrator and owner. See row.py for the other fields.
"""

from __future__ import annotations

from typing import Final

from tests.support.depot.api_table.row import ALL_OK, SIGNED_IN, Row

ORIGIN_FIELDS = "owner_id name created_at updated_at default_package_visibility"
INVITATION_FIELDS = "id origin account_id account_name owner_id ignored created_at updated_at"
TOKEN_FIELDS = "id account_id token created_at"

ACCOUNTS: Final = (
    Row("GET /status", ALL_OK, body_pattern=""),
    Row("HEAD /status", ALL_OK),
    Row("GET /authenticate/unknown", "401 401 401 401 401 401 401"),
    Row("GET /profile", SIGNED_IN, "id email name created_at updated_at"),
    Row(
        "PATCH /profile",
        SIGNED_IN,
        send={"email": "{me}@example.org"},
        body_pattern="",
        scope="admin",
    ),
    Row("PATCH /profile", "401 400 400 400 400 400 400", send={"email": ""}, scope="admin"),
    Row("GET /profile/access-tokens", SIGNED_IN, "tokens"),
    Row("POST /profile/access-tokens", SIGNED_IN, TOKEN_FIELDS, scope="admin"),
    Row(
        "DELETE /profile/access-tokens/x",
        "422 422 422 422 422 422 422",
        body_pattern="Error parsing access token.",
    ),
    Row(
        "DELETE /profile/access-tokens/1",
        "401 401 401 401 401 401 401",
        body_pattern="Unauthorized access.",
        scope="admin",
    ),
    Row("GET /profile/license", "401 404 404 404 404 404 404"),
    Row(
        "PUT /profile/license",
        "401 400 400 400 400 400 400",
        send={"account_id": "1", "license_key": "x"},
    ),
    Row("GET /user/origins", SIGNED_IN, f"{ORIGIN_FIELDS} package_count"),
    Row("GET /user/invitations", SIGNED_IN, scope="read"),
    Row(
        "POST /ext/integrations/docker/credentials/validate", "401 400 400 400 400 400 400", send={}
    ),
    Row(
        "POST /ext/integrations/docker/credentials/validate",
        "401 403 403 403 403 403 403",
        send={"username": "a", "password": "b", "url": "http://registry.invalid"},
    ),
)

ORIGINS: Final = (
    Row(
        "POST /depot/origins",
        "401 201 201 201 201 201 201",
        ORIGIN_FIELDS,
        send={"name": "new-{n}"},
        scope="admin",
    ),
    Row("POST /depot/origins", "401 409 409 409 409 409 409", send={"name": "acme"}, scope="admin"),
    Row("POST /depot/origins", "401 417 417 417 417 417 417", send={"name": "Acme"}, scope="admin"),
    Row(
        "GET /depot/origins/acme",
        ALL_OK,
        "owner_id name private_key_name default_package_visibility owner_account",
    ),
    Row("GET /depot/origins/none", "404 404 404 404 404 404 404"),
    Row("GET /depot/origins/ACME", "404 404 404 404 404 404 404"),
    Row(
        "PUT /depot/origins/acme",
        "401 403 403 403 403 204 204",
        send={"default_package_visibility": "public"},
        scope="admin",
    ),
    Row(
        "PUT /depot/origins/acme",
        "401 403 403 403 403 400 400",
        send={"default_package_visibility": "secret"},
        scope="admin",
    ),
    Row(
        "DELETE /depot/origins/acme",
        "401 403 403 403 403 403 409",
        body_pattern=r"There are \d+ members remaining in origin acme",
        scope="admin",
    ),
    Row(
        "DELETE /depot/origins/old-{n}",
        "401 403 403 403 403 403 204",
        setup=("origin old-{n}",),
        body_pattern="",
        scope="admin",
    ),
    Row(
        "GET /depot/origins/acme/users",
        "401 403 200 200 200 200 200",
        "origin members",
        scope="read",
    ),
    Row(
        "DELETE /depot/origins/acme/users/gone-{n}",
        "401 403 403 403 403 403 204",
        setup=("member acme gone-{n}",),
        scope="admin",
    ),
    Row(
        "DELETE /depot/origins/acme/users/owner",
        "401 403 403 403 403 403 422",
        body_pattern="Removing the owner",
        scope="admin",
    ),
    Row("DELETE /depot/origins/acme/users/nobody", "401 403 403 403 403 403 404", scope="admin"),
    Row(
        "POST /depot/origins/acme/users/guest-{n}/invitations",
        "401 403 403 403 201 201 201",
        INVITATION_FIELDS,
        setup=("account guest-{n}",),
        scope="admin",
    ),
    Row(
        "POST /depot/origins/acme/users/nobody/invitations",
        "401 403 403 403 404 404 404",
        scope="admin",
    ),
    Row(
        "POST /depot/origins/acme/users/twice-{n}/invitations",
        "401 403 403 403 409 409 409",
        setup=("invite acme twice-{n}",),
        scope="admin",
    ),
    Row(
        "GET /depot/origins/acme/invitations",
        "401 403 200 200 200 200 200",
        "origin invitations",
        scope="read",
    ),
    Row(
        "PUT /depot/origins/acme/invitations/x",
        "401 422 422 422 422 422 422",
        body_pattern="Invalid invitation id 'x'",
        scope="admin",
    ),
    Row(
        "PUT /depot/origins/acme/invitations/x/ignore",
        "401 422 422 422 422 422 422",
        body_pattern="Invalid invitation id 'x'",
        scope="admin",
    ),
    Row(
        "DELETE /depot/origins/acme/invitations/x",
        "401 422 422 422 422 422 422",
        body_pattern="Invalid invitation id 'x'",
        scope="admin",
    ),
    *(
        # None of the callers is the invited account.
        Row(
            f"{request}",
            "401 403 403 403 403 204 204",
            setup=("invite acme wanted-{n}",),
            scope="admin",
        )
        for request in (
            "PUT /depot/origins/acme/invitations/{i}",
            "PUT /depot/origins/acme/invitations/{i}/ignore",
            "DELETE /depot/origins/acme/invitations/{i}",
        )
    ),
    Row("PUT /depot/origins/acme/invitations/999999", "401 404 404 404 404 404 404", scope="admin"),
    Row(
        "GET /depot/origins/acme/users/owner/role",
        "401 403 403 200 200 200 200",
        "role",
        body_pattern='^{"role": ?"owner"}$',
        scope="read",
    ),
    Row("GET /depot/origins/acme/users/outsider/role", "401 403 403 404 404 404 404", scope="read"),
    Row("GET /depot/origins/acme/users/nobody/role", "401 403 403 404 404 404 404", scope="read"),
    Row(
        "PUT /depot/origins/acme/users/rise-{n}/role?role=maintainer",
        "401 403 403 403 403 204 204",
        setup=("member acme rise-{n}",),
        scope="admin",
    ),
    Row(
        "PUT /depot/origins/acme/users/member/role?role=chief",
        "422 422 422 422 422 422 422",
        body_pattern="Invalid member role 'chief'",
    ),
    Row(
        "PUT /depot/origins/acme/users/member/role?role=owner",
        "401 403 403 403 403 403 403",
        scope="admin",
    ),
    Row(
        "PUT /depot/origins/acme/users/{me}/role?role=member",
        "401 403 403 403 403 403 403",
        scope="admin",
    ),
    Row(
        "PUT /depot/origins/acme/users/owner/role?role=member",
        "401 403 403 403 403 403 403",
        scope="admin",
    ),
    Row(
        "PUT /depot/origins/acme/users/outsider/role?role=member",
        "401 403 403 403 403 404 404",
        scope="admin",
    ),
    Row(
        "POST /depot/origins/give-{n}/transfer/member",
        "401 403 403 403 403 403 204",
        setup=("team give-{n}",),
        scope="admin",
    ),
    Row(
        "POST /depot/origins/acme/transfer/owner",
        "401 403 403 403 403 403 422",
        body_pattern="Cannot transfer origin ownership to self",
        scope="admin",
    ),
    Row("POST /depot/origins/acme/transfer/outsider", "401 403 403 403 403 403 403", scope="admin"),
    Row("POST /depot/origins/acme/transfer/nobody", "401 403 403 403 403 403 404", scope="admin"),
    Row(
        "POST /depot/origins/left-{n}/depart",
        "401 422 204 204 204 204 403",
        setup=("team left-{n}",),
        body_pattern="Departing the owner from the origin is not allowed",
        scope="admin",
    ),
    Row("POST /depot/origins/none/depart", "401 422 422 422 422 422 422", scope="admin"),
)
