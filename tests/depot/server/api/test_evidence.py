"""Tests for attestations: signed statements about a package, such as an SBOM or test results.

The API calls them "evidence". The depot accepts only attestations that the package's origin signed
for exactly that package.
"""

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
from tests.support.depot.artifacts import KEY, OTHER_ORIGIN_KEY, SECOND_KEY, Artifact, artifact
from tests.support.depot.running_depot import RunningDepot, ident_params, running_depot

pytestmark = pytest.mark.asyncio


def make_attestation(
    package: Artifact, key: SecretSigningKey = KEY, kind: Kind = Kind.SBOM
) -> bytes:
    return sign(
        kind,
        (Subject(name="web.hart", digests={BLAKE2B: package.checksum}),),
        {"bomFormat": "CycloneDX"},
        key,
    )


async def upload_attestation(
    depot: RunningDepot, package: Artifact, data: bytes, token: str | None
) -> int:
    return (
        await depot.request(
            routes.EVIDENCE_UPLOAD, token=token, data=data, **ident_params(package.ident)
        )
    ).status


async def fetch_attestations(depot: RunningDepot, package: Artifact) -> tuple[int, bytes]:
    response = await depot.request(routes.EVIDENCE, **ident_params(package.ident))
    return response.status, response.data


async def test_attestations_are_append_only(tmp_path: Path) -> None:
    async with running_depot(tmp_path / "d") as depot:
        token, package = await depot.create_acme_origin(), artifact(tmp_path / "w")
        first, second = make_attestation(package), make_attestation(package, kind=Kind.TESTS)
        assert (
            await upload_attestation(depot, package, first, token) == 404
        )  # the package is not published yet
        assert (await depot.upload(package, token)).status == 201
        assert (await fetch_attestations(depot, package))[0] == 404
        # Uploading a duplicate returns 200 and stores nothing.
        assert [
            await upload_attestation(depot, package, data, token) for data in (first, first, second)
        ] == [
            201,
            200,
            201,
        ]
        assert await fetch_attestations(depot, package) == (200, first + second)
        report = await check_store(depot.store)
        # `evidence` counts one attestation file, which holds both statements.
        assert (report.evidence, report.findings) == (1, [])


async def test_invalid_or_unauthorized_attestation_is_rejected(tmp_path: Path) -> None:
    """The cases include foreign and unknown keys, another package, and a tampered document."""
    async with running_depot(tmp_path / "d") as depot:
        token, package = await depot.create_acme_origin(), artifact(tmp_path / "w")
        other = artifact(tmp_path / "w", content=b"another")
        assert (await depot.upload(package, token)).status == 201
        changed = bytearray(make_attestation(package))
        changed[changed.index(b'"payload":"') + 40] ^= 1
        for data in (
            make_attestation(package, OTHER_ORIGIN_KEY),
            make_attestation(package, SECOND_KEY),
            make_attestation(other),
            bytes(changed),
            b"",
            b"[]\n{}\n\xff",
        ):
            assert await upload_attestation(depot, package, data, token) == 422, data
        assert await upload_attestation(depot, package, make_attestation(package), None) == 401
        assert (
            await upload_attestation(
                depot, package, make_attestation(package), await depot.token("mallory")
            )
            == 403
        )
        assert (await fetch_attestations(depot, package))[0] == 404


async def test_store_check_reports_a_corrupt_attestation(tmp_path: Path) -> None:
    async with running_depot(tmp_path / "d") as depot:
        token, package = await depot.create_acme_origin(), artifact(tmp_path / "w")
        assert (await depot.upload(package, token)).status == 201
        assert await upload_attestation(depot, package, make_attestation(package), token) == 201
        (file,) = (tmp_path / "d/evidence").glob(f"*/*{SUFFIX}")
        file.write_bytes(file.read_bytes().replace(b'"sig":"', b'"sig":"AAAA', 1))
        report = await check_store(depot.store)
        # A finding's `thing` names the damaged object.
        assert [finding.thing for finding in report.findings] == [
            f"attestations of {package.ident} for {package.target}"
        ]


async def publish_file(
    depot: RunningDepot, token: str | None, keys: KeyCache, file: Path
) -> list[object]:
    """Publish a file and return the EvidenceSkipped events."""
    events: list[object] = []
    async with Depot(depot.url, token=token) as client:
        publisher = Publisher(client, keys, [], channel=None, force=False, watch=events.append)
        await publisher.publish(file)
    return [event for event in events if isinstance(event, EvidenceSkipped)]


async def test_publisher_uploads_the_attestation_file_next_to_the_package(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    keys, package = KeyCache(tmp_path / "keys"), artifact(tmp_path / "w")
    keys.store(KEY.public)
    file = tmp_path / package.ident.archive_name(package.target)
    file.write_bytes(package.data)
    # `beside` returns the path of the attestation file that belongs to a package file.
    beside(file).write_bytes(make_attestation(package))
    async with running_depot(tmp_path / "d") as depot:
        token = await depot.create_acme_origin()
        assert await publish_file(depot, token, keys, file) == []
        assert await fetch_attestations(depot, package) == (200, make_attestation(package))
        beside(file).write_bytes(
            make_attestation(package, kind=Kind.TESTS)
        )  # results of later tests
        assert await publish_file(depot, token, keys, file) == []
        assert await fetch_attestations(depot, package) == (
            200,
            make_attestation(package) + make_attestation(package, kind=Kind.TESTS),
        )
    # An older depot lacks the attestation routes, so the publisher skips the attestations.
    legacy_routes = tuple(
        route for route in routes.ROUTES if route not in (routes.EVIDENCE, routes.EVIDENCE_UPLOAD)
    )
    monkeypatch.setattr(routes, "ROUTES", legacy_routes)
    async with running_depot(tmp_path / "older") as depot:
        assert await publish_file(depot, await depot.create_acme_origin(), keys, file) == [
            EvidenceSkipped(ident=package.ident)
        ]


async def test_data_directory_of_an_older_version_accepts_attestations(tmp_path: Path) -> None:
    """Older versions of Stead neither create nor read the `evidence` directory."""
    async with running_depot(tmp_path / "d") as depot:
        token, package = await depot.create_acme_origin(), artifact(tmp_path / "w")
        assert (await depot.upload(package, token)).status == 201
        assert not (tmp_path / "d/evidence").exists()
    async with running_depot(tmp_path / "d") as depot:
        assert (await check_store(depot.store)).findings == []
        assert (
            await upload_attestation(
                depot, package, make_attestation(package), await depot.token("alice")
            )
            == 201
        )


async def test_attestations_of_an_installed_package_can_be_downloaded(
    tmp_path: Path,
) -> None:
    keys, archive = KeyCache(tmp_path / "keys"), artifact(tmp_path / "w", relocatable=True)
    keys.store(KEY.public)
    tree = InstalledTree(Root(tmp_path / "root"))
    async with running_depot(tmp_path / "d") as depot:
        token = await depot.create_acme_origin()
        assert (await depot.upload(archive, token)).status == 201
        async with Depot(depot.url) as client:
            package = (
                await install(
                    client,
                    tree,
                    keys,
                    archive.ident,
                    channel="unstable",
                    target=str(archive.target),
                )
            ).package
            # The function returns the packages for which the depot has no attestations.
            assert await download_attestations(client, tree, package) == [archive.ident]
            assert await upload_attestation(depot, archive, make_attestation(archive), token) == 201
            assert await download_attestations(client, tree, package) == []
    assert beside(
        tree.root.artifacts / archive.ident.archive_name(archive.target)
    ).read_bytes() == make_attestation(archive)
