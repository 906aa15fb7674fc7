"""Send the requests of the API conformance table to a depot and check the responses."""

from __future__ import annotations

import json
import re
from collections.abc import AsyncIterator, Iterable
from contextlib import asynccontextmanager
from dataclasses import dataclass, replace
from itertools import count
from pathlib import Path
from typing import Any, Final

from depot.server import access
from depot.server.access import Role
from depot.server.accounts_and_login import membership
from depot.server.database.catalog import ArtifactMetadata
from depot.server.database.sqlite_writer import SqliteWriter
from depot.server.lifecycle import settings
from hart.ident import Ident
from tests.support.depot.api_table.row import CALLERS, ROLES, SCOPES, Row
from tests.support.depot.artifacts import RELEASE, artifact
from tests.support.depot.running_depot import DepotResponse, RunningDepot, running_depot

NUMBERS: Final = count(1)


def apply_setup_step(writer: SqliteWriter, example: ArtifactMetadata, step: str) -> str:
    """Create the record that a setup step such as "channel acme rc" describes.

    Return the invitation ID for an "invite" step, and "" for other steps.
    """
    owner = writer.ensure_account("owner").id
    match step.split(" "):
        case ["origin" | "team" as kind, origin]:
            writer.add_origin(origin, owner)
            for role in ROLES[2:-1] if kind == "team" else ():
                apply_setup_step(writer, example, f"member {origin} {role} {role}")
        case ["member", origin, name, *role]:
            writer.execute(
                "INSERT INTO members VALUES (?, ?, ?)",
                origin,
                writer.ensure_account(name).id,
                *(role or ["member"]),
            )
        case ["account", name]:
            writer.ensure_account(name)
        case ["invite", origin, name]:
            return str(
                membership.invite(
                    writer, origin, writer.ensure_account(name), Role.READONLY_MEMBER, owner
                ).id
            )
        case ["channel", origin, name]:
            writer.add_channel(origin, name, owner)
        case ["settings", origin, name, *visibility]:
            settings.add_settings(writer, origin, name, owner)
            for level in visibility:
                settings.set_visibility(writer, origin, name, level)
        case ["package", path, *channels]:
            parts = path.split("/")
            ident = Ident(*parts, *("1.0", RELEASE)[len(parts) - 2 :])
            package = writer.add_package(replace(example, ident=ident), owner)
            for channel in channels:
                writer.promote(writer.require_channel(ident.origin, channel), package)
        case _:
            raise AssertionError(step)
    return ""


@dataclass(frozen=True, slots=True)
class ConformanceDepot:
    """A running depot with a token for each caller in the table."""

    server: RunningDepot
    folder: Path
    tokens: dict[str, str]
    example: ArtifactMetadata  # All packages created by setup steps share this artifact.

    async def prepare(self, steps: Iterable[str]) -> str:
        """Apply setup steps in one transaction and return the invitation ID, if any."""
        return await self.server.store.write(
            lambda writer: "".join(
                [apply_setup_step(writer, self.example, step) for step in steps]
            ),
            by="owner",
        )

    async def send(self, request: str, body: Any, token: str | None, agent: str) -> DepotResponse:
        method, _, path = request.partition(" ")
        if method == "UPLOAD":
            origin, name = path.split("/")
            return await self.server.upload(
                artifact(self.folder, Ident(origin, name, "1.0", RELEASE)), token
            )
        body_argument = {"data": body} if isinstance(body, str) else {"json": body}
        return await self.server.request(
            path, method=method, token=token, headers={"User-Agent": agent}, **body_argument
        )

    async def check_row(self, row: Row) -> list[str]:
        """Send the row's request as each caller and describe every mismatch."""
        mismatches, placeholders = [], dict[str, str]()
        for caller in CALLERS:
            # A rejected request changes nothing, so the next caller can reuse the setup.
            if not placeholders:
                number = str(next(NUMBERS))
                placeholders = {
                    "{n}": number,
                    "{i}": await self.prepare(step.replace("{n}", number) for step in row.setup),
                }
            text = json.dumps([row.request, row.send])
            for name, value in {
                **placeholders,
                "{me}": caller if caller in ROLES else "owner",
            }.items():
                text = text.replace(name, value)
            response = await self.send(*json.loads(text), self.tokens.get(caller), row.agent)
            mismatches += [
                f"{row.request} as {caller}: {mismatch}"
                for mismatch in check_response(row, caller, response)
            ]
            if response.status < 400 and not row.request.startswith("GET"):
                placeholders = {}
        return mismatches


def check_response(row: Row, caller: str, response: DepotResponse) -> Iterable[str]:
    expected_statuses = row.expected_statuses(caller)
    text = response.data.decode(errors="replace")
    if response.status not in expected_statuses:
        yield f"{response.status}, not {expected_statuses}: {text[:100]!r}"
    elif response.status >= 400 and not text and not row.request.startswith("HEAD"):
        yield f"{response.status} with an empty body"
    if response.status not in expected_statuses or not (role := row.effective_role(caller)):
        return
    if (
        row.body_pattern is not None
        and caller == "owner"
        and not (re.search(row.body_pattern, text) if row.body_pattern else not text)
    ):
        yield f"unexpected body {text[:200]!r}"
    if response.status < 300:
        yield from check_headers(row, response)
        if row.fields or row.counts or row.page_range or row.first_values:
            yield from check_body(row, role, response.json)


def check_headers(row: Row, response: DepotResponse) -> Iterable[str]:
    if "Cache-Control" not in response.headers:
        yield "the Cache-Control header is missing"
    for name, prefix in row.headers.items():
        if not response.headers.get(name, "").startswith(prefix):
            yield f"{name} is {response.headers.get(name)!r}"


def check_body(row: Row, role: str, body: Any) -> Iterable[str]:
    """Yield mismatches in a JSON body. Extra fields are allowed."""
    data = body.get("data", body) if isinstance(body, dict) else body
    records = body if "data" in row.fields.split() else data
    for item in records if isinstance(records, list) else [records]:
        if missing := set(row.fields.split()) - set(item):
            yield f"lacks {sorted(missing)}"
    if row.counts and len(data) != int(row.counts.split()[ROLES.index(role)]):
        yield f"{len(data)} items: {str(data)[:200]}"
    if (
        row.page_range
        and (actual_range := f"{body['range_start']} {body['range_end']} {body['total_count']}")
        != row.page_range
    ):
        yield f"range {actual_range}, not {row.page_range}"
    for name, expected in row.first_values.items():
        if (
            values := [str(item[name]) for item in data][: len(expected.split())]
        ) != expected.split():
            yield f"{name}: {' '.join(values)}, not {expected}"


@asynccontextmanager
async def run_conformance_depot(
    folder: Path, setup_steps: Iterable[str]
) -> AsyncIterator[ConformanceDepot]:
    """Run a depot with the origin `acme` and apply the setup steps."""
    async with running_depot(folder / "depot") as depot:
        tokens = {role: await depot.token(role) for role in ROLES[1:]}
        tokens |= {name: await depot.token("owner", scope) for name, scope in SCOPES.items()}
        expired = access.parse_token(tokens.setdefault("expired", await depot.token("owner")))
        assert expired is not None
        await depot.create_acme_origin("owner")
        example = artifact(folder / "packages", Ident("acme", "example", "1.0", RELEASE))
        assert (await depot.upload(example, tokens["owner"])).status == 201
        package = await depot.store.read(
            lambda reader: reader.get_package(example.ident, str(example.target))
        )
        assert package is not None

        def finish_setup(writer: SqliteWriter) -> None:
            writer.execute(
                "UPDATE tokens SET expires_us = 1 WHERE public_id = ?", expired.public_id
            )
            for step in (*(f"member acme {role} {role}" for role in ROLES[2:-1]), *setup_steps):
                apply_setup_step(writer, package.artifact, step)

        await depot.store.write(finish_setup, by="owner")
        yield ConformanceDepot(depot, folder / "packages", tokens, package.artifact)
