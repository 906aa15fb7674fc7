"""A depot with a caller for each role, and requests of the table made by them."""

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
from tests.support.depot.running_depot import Answer, RunningDepot, running_depot

NUMBERS: Final = count(1)


def lay(writer: SqliteWriter, example: ArtifactMetadata, step: str) -> str:
    """Store one thing that requests need, owned by `owner`. Returns the id of an invitation."""
    owner = writer.ensure_account("owner").id
    match step.split(" "):
        case ["origin" | "team" as word, origin]:
            writer.add_origin(origin, owner)
            for role in ROLES[2:-1] if word == "team" else ():
                lay(writer, example, f"member {origin} {role} {role}")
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
            for each in visibility:
                settings.set_visibility(writer, origin, name, each)
        case ["package", path, *channels]:
            parts = path.split("/")
            ident = Ident(*parts, *("1.0", RELEASE)[len(parts) - 2 :])
            made = writer.add_package(replace(example, ident=ident), owner)
            for channel in channels:
                writer.promote(writer.require_channel(ident.origin, channel), made)
        case _:
            raise AssertionError(step)
    return ""


@dataclass(frozen=True, slots=True)
class World:
    running: RunningDepot
    folder: Path
    tokens: dict[str, str]
    example: ArtifactMetadata  # of which all packages have the file

    async def prepare(self, steps: Iterable[str]) -> str:
        """In one transaction; returns the id of the last invitation."""
        return await self.running.store.write(
            lambda writer: "".join([lay(writer, self.example, step) for step in steps]),
            by="owner",
        )

    async def send(self, request: str, body: Any, token: str | None, agent: str) -> Answer:
        method, _, path = request.partition(" ")
        if method == "UPLOAD":
            origin, name = path.split("/")
            return await self.running.upload(
                artifact(self.folder, Ident(origin, name, "1.0", RELEASE)), token
            )
        chosen = {"data": body} if isinstance(body, str) else {"json": body}
        return await self.running.ask(
            path, method=method, token=token, headers={"User-Agent": agent}, **chosen
        )

    async def differences(self, row: Row) -> list[str]:
        """How the depot's answers differ from a row, for each caller."""
        found, values = [], dict[str, str]()
        for caller in CALLERS:
            if not values:  # a refused request changes nothing, so the next caller can try the same
                number = str(next(NUMBERS))
                values = {
                    "{n}": number,
                    "{i}": await self.prepare(step.replace("{n}", number) for step in row.given),
                }
            text = json.dumps([row.request, row.send])
            for name, value in {**values, "{me}": caller if caller in ROLES else "owner"}.items():
                text = text.replace(name, value)
            answer = await self.send(*json.loads(text), self.tokens.get(caller), row.agent)
            found += [f"{row.request} as {caller}: {each}" for each in judge(row, caller, answer)]
            if answer.status < 400 and not row.request.startswith("GET"):
                values = {}
        return found


def judge(row: Row, caller: str, answer: Answer) -> Iterable[str]:
    wanted = row.wanted(caller)
    text = answer.data.decode(errors="replace")
    if answer.status not in wanted:
        yield f"{answer.status}, not {wanted}: {text[:100]!r}"
    elif answer.status >= 400 and not text and not row.request.startswith("HEAD"):
        yield f"{answer.status} without a text"
    if answer.status not in wanted or not (role := row.role_of(caller)):
        return
    if (
        row.says is not None
        and caller == "owner"
        and not (re.search(row.says, text) if row.says else not text)
    ):
        yield f"says {text[:200]!r}"
    if answer.status < 300:
        yield from judge_headers(row, answer)
        if row.fields or row.counts or row.span or row.shows:
            yield from judge_body(row, role, answer.json)


def judge_headers(row: Row, answer: Answer) -> Iterable[str]:
    if "Cache-Control" not in answer.headers:
        yield "caches may keep it for as long as they like"
    for name, beginning in row.headers.items():
        if not answer.headers.get(name, "").startswith(beginning):
            yield f"{name} is {answer.headers.get(name)!r}"


def judge_body(row: Row, role: str, body: Any) -> Iterable[str]:
    """The depot may tell more than the row."""
    data = body.get("data", body) if isinstance(body, dict) else body
    described = body if "data" in row.fields.split() else data
    for item in described if isinstance(described, list) else [described]:
        if missing := set(row.fields.split()) - set(item):
            yield f"lacks {sorted(missing)}"
    if row.counts and len(data) != int(row.counts.split()[ROLES.index(role)]):
        yield f"{len(data)} items: {str(data)[:200]}"
    if (
        row.span
        and (got := f"{body['range_start']} {body['range_end']} {body['total_count']}") != row.span
    ):
        yield f"range {got}, not {row.span}"
    for name, first in row.shows.items():
        if (values := [str(item[name]) for item in data][: len(first.split())]) != first.split():
            yield f"{name}: {' '.join(values)}, not {first}"


@asynccontextmanager
async def world(folder: Path, given: Iterable[str]) -> AsyncIterator[World]:
    """A depot with the origin `acme`, and what is given."""
    async with running_depot(folder / "depot") as served:
        tokens = {role: await served.token(role) for role in ROLES[1:]}
        tokens |= {name: await served.token("owner", scope) for name, scope in SCOPES.items()}
        expired = access.parse_token(tokens.setdefault("expired", await served.token("owner")))
        assert expired is not None
        await served.acme("owner")
        made = artifact(folder / "packages", Ident("acme", "example", "1.0", RELEASE))
        assert (await served.upload(made, tokens["owner"])).status == 201
        package = await served.store.read(
            lambda reader: reader.get_package(made.ident, str(made.target))
        )
        assert package is not None

        def complete(writer: SqliteWriter) -> None:
            writer.execute(
                "UPDATE tokens SET expires_us = 1 WHERE public_id = ?", expired.public_id
            )
            for step in (*(f"member acme {role} {role}" for role in ROLES[2:-1]), *given):
                lay(writer, package.artifact, step)

        await served.store.write(complete, by="owner")
        yield World(served, folder / "packages", tokens, package.artifact)
