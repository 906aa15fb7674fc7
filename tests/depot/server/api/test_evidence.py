"""Evidence in a depot: only what the package's origin has signed about exactly this package."""

from __future__ import annotations

from pathlib import Path

import pytest

from depot import routes
from depot.client.api import Depot
from depot.client.evidence import download_attestations
from depot.client.install import install
from depot.client.upload import EvidenceSkipped, Publisher
from depot.server.verify import check_store
from hart.evidence.bundle import BLAKE2B, SUFFIX, beside
from hart.evidence.envelope import Kind, Subject, sign
from hart.installed.tree import InstalledTree
from hart.keys.cache import KeyCache, SecretSigningKey
from hart.root import Root
from tests.support.depot.artifacts import KEY, OTHER, STRANGER, Artifact, artifact
from tests.support.depot.running_depot import RunningDepot, parts, running_depot

pytestmark = pytest.mark.asyncio


def evidence(made: Artifact, key: SecretSigningKey = KEY, kind: Kind = Kind.SBOM) -> bytes:
    return sign(
        kind,
        (Subject(name="web.hart", digests={BLAKE2B: made.checksum}),),
        {"bomFormat": "CycloneDX"},
        key,
    )


async def send(depot: RunningDepot, made: Artifact, data: bytes, token: str | None) -> int:
    return (
        await depot.ask(routes.EVIDENCE_UPLOAD, token=token, data=data, **parts(made.ident))
    ).status


async def fetch(depot: RunningDepot, made: Artifact) -> tuple[int, bytes]:
    answer = await depot.ask(routes.EVIDENCE, **parts(made.ident))
    return answer.status, answer.data


async def test_documents_about_a_package_are_added_and_none_is_removed(tmp_path: Path) -> None:
    async with running_depot(tmp_path / "d") as depot:
        token, made = await depot.acme(), artifact(tmp_path / "w")
        first, second = evidence(made), evidence(made, kind=Kind.TESTS)
        assert await send(depot, made, first, token) == 404  # the package is not published yet
        assert (await depot.upload(made, token)).status == 201
        assert (await fetch(depot, made))[0] == 404
        assert [await send(depot, made, data, token) for data in (first, first, second)] == [
            201,
            200,
            201,
        ]
        assert await fetch(depot, made) == (200, first + second)
        report = await check_store(depot.store)
        assert (report.evidence, report.findings) == (1, [])


async def test_evidence_that_proves_nothing_is_refused(tmp_path: Path) -> None:
    """A key of another origin, a key that is not published, another package, a changed document, no
    document, no token.
    """
    async with running_depot(tmp_path / "d") as depot:
        token, made = await depot.acme(), artifact(tmp_path / "w")
        other = artifact(tmp_path / "w", content=b"another")
        assert (await depot.upload(made, token)).status == 201
        changed = bytearray(evidence(made))
        changed[changed.index(b'"payload":"') + 40] ^= 1
        for data in (
            evidence(made, OTHER),
            evidence(made, STRANGER),
            evidence(other),
            bytes(changed),
            b"",
            b"[]\n{}\n\xff",
        ):
            assert await send(depot, made, data, token) == 422, data
        assert await send(depot, made, evidence(made), None) == 401
        assert await send(depot, made, evidence(made), await depot.token("mallory")) == 403
        assert (await fetch(depot, made))[0] == 404


async def test_verify_names_damaged_evidence(tmp_path: Path) -> None:
    async with running_depot(tmp_path / "d") as depot:
        token, made = await depot.acme(), artifact(tmp_path / "w")
        assert (await depot.upload(made, token)).status == 201
        assert await send(depot, made, evidence(made), token) == 201
        (file,) = (tmp_path / "d/evidence").glob(f"*/*{SUFFIX}")
        file.write_bytes(file.read_bytes().replace(b'"sig":"', b'"sig":"AAAA', 1))
        report = await check_store(depot.store)
        assert [each.thing for each in report.findings] == [
            f"attestations of {made.ident} for {made.target}"
        ]


async def published(
    depot: RunningDepot, token: str | None, keys: KeyCache, file: Path
) -> list[object]:
    """What an upload reports, without its progress."""
    events: list[object] = []
    async with Depot(depot.url, token=token) as client:
        publisher = Publisher(client, keys, [], channel=None, force=False, watch=events.append)
        await publisher.publish(file)
    return [event for event in events if isinstance(event, EvidenceSkipped)]


async def test_a_package_is_uploaded_with_the_evidence_beside_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    keys, made = KeyCache(tmp_path / "keys"), artifact(tmp_path / "w")
    keys.store(KEY.public)
    file = tmp_path / made.ident.archive_name(made.target)
    file.write_bytes(made.data)
    beside(file).write_bytes(evidence(made))
    async with running_depot(tmp_path / "d") as depot:
        token = await depot.acme()
        assert await published(depot, token, keys, file) == []
        assert await fetch(depot, made) == (200, evidence(made))
        beside(file).write_bytes(evidence(made, kind=Kind.TESTS))  # results of later tests
        assert await published(depot, token, keys, file) == []
        assert await fetch(depot, made) == (200, evidence(made) + evidence(made, kind=Kind.TESTS))
    older = tuple(
        route for route in routes.ROUTES if route not in (routes.EVIDENCE, routes.EVIDENCE_UPLOAD)
    )
    monkeypatch.setattr(routes, "ROUTES", older)
    async with running_depot(tmp_path / "older") as depot:
        assert await published(depot, await depot.acme(), keys, file) == [
            EvidenceSkipped(ident=made.ident)
        ]


async def test_data_of_an_earlier_release_opens_and_takes_evidence(tmp_path: Path) -> None:
    """Such a depot has no folder for it, and an earlier release ignores the folder."""
    async with running_depot(tmp_path / "d") as depot:
        token, made = await depot.acme(), artifact(tmp_path / "w")
        assert (await depot.upload(made, token)).status == 201
        assert not (tmp_path / "d/evidence").exists()
    async with running_depot(tmp_path / "d") as depot:
        assert (await check_store(depot.store)).findings == []
        assert await send(depot, made, evidence(made), await depot.token("alice")) == 201


async def test_the_evidence_of_an_installed_package_is_downloaded_on_request(
    tmp_path: Path,
) -> None:
    keys, made = KeyCache(tmp_path / "keys"), artifact(tmp_path / "w", relocatable=True)
    keys.store(KEY.public)
    tree = InstalledTree(Root(tmp_path / "root"))
    async with running_depot(tmp_path / "d") as depot:
        token = await depot.acme()
        assert (await depot.upload(made, token)).status == 201
        async with Depot(depot.url) as client:
            package = (
                await install(
                    client, tree, keys, made.ident, channel="unstable", target=str(made.target)
                )
            ).package
            assert await download_attestations(client, tree, package) == [made.ident]
            assert await send(depot, made, evidence(made), token) == 201
            assert await download_attestations(client, tree, package) == []
    assert beside(
        tree.root.artifacts / made.ident.archive_name(made.target)
    ).read_bytes() == evidence(made)
