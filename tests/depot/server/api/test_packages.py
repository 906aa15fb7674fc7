"""Tests for the HTTP routes that upload, describe, list and search packages.

The API is compatible with Builder, Chef Habitat's package server.
"""

from __future__ import annotations

import asyncio
import os
from pathlib import Path

import pytest

from depot import routes
from hart.ident import Ident
from hart.target import Target
from steadlib import limits
from tests.support.depot.artifacts import RELEASE, Artifact, artifact, ident
from tests.support.depot.running_depot import RunningDepot, ident_params, running_depot
from tests.support.paths import VECTORS

pytestmark = pytest.mark.asyncio

HAB = {"User-Agent": "hab/1.6.1/20260101000000 (aarch64-linux; 6.1.0)"}
# The package fields that Habitat's client and tools read.
FIELDS = {
    "id", "owner_id", "name", "ident", "ident_array", "checksum", "manifest", "config", "target",
    "deps", "tdeps", "build_deps", "build_tdeps", "exposes", "visibility", "created_at",
    "updated_at", "origin", "package_type", "channels", "is_a_service",
}  # fmt: skip


async def publish(depot: RunningDepot, token: str, package: Artifact) -> Artifact:
    response = await depot.upload(package, token)
    assert response.status == 201, response
    return package


async def test_upload_returns_201_with_the_download_location(tmp_path: Path) -> None:
    async with running_depot(tmp_path) as depot:
        token, package = await depot.create_acme_origin(), artifact(tmp_path / "w")
        response = await depot.upload(package, token)
        assert response.status == 201
        assert response.data == f"/pkgs/{package.ident}/download".encode()
        assert (
            response.headers["Location"]
            == f"/v1/depot/pkgs/{package.ident}/download?target=x86_64-linux"
        )
        assert await depot.get(response.headers["Location"]) == 200


async def test_an_upload_may_be_chunked(tmp_path: Path) -> None:
    """Habitat's client never sends a length."""

    async def iter_chunks(data: bytes) -> object:
        for offset in range(0, len(data), 700):
            yield data[offset : offset + 700]

    async with running_depot(tmp_path) as depot:
        token, package = (
            await depot.create_acme_origin(),
            artifact(tmp_path / "w", content=b"x" * 10_000),
        )
        assert (await depot.upload(package, token, data=iter_chunks(package.data))).status == 201


async def test_overloaded_depot_rejects_uploads_with_retry_after(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Other errors have no Retry-After header."""
    async with running_depot(tmp_path) as depot:
        token, package = await depot.create_acme_origin(), artifact(tmp_path / "w")
        with monkeypatch.context() as patched:
            patched.setattr(limits, "CONCURRENT_UPLOADS_MAX", 0)
            refused = await depot.upload(package, token)
        assert (refused.status, refused.headers["Retry-After"]) == (503, "10")
        assert "Retry-After" not in (await depot.upload(package, None)).headers


async def test_upload_requires_membership_and_the_publish_scope(tmp_path: Path) -> None:
    async with running_depot(tmp_path) as depot:
        await depot.create_acme_origin()
        package = artifact(tmp_path / "w")
        assert (await depot.upload(package, None)).status == 401
        for account, scope in (
            ("mallory", "admin"),
            ("alice", "read"),
            ("alice", "publish:other"),
            ("alice", "promote:*"),
        ):
            assert (await depot.upload(package, await depot.token(account, scope))).status == 403, (
                account,
                scope,
            )
        assert depot.blobs() == []
        assert (
            await depot.upload(package, await depot.token("alice", "publish:acme"))
        ).status == 201


@pytest.mark.parametrize(
    ("query", "status"),
    [
        # A missing or malformed parameter returns 400. One that does not match the file returns
        # 422.
        ({"checksum": ""}, 400),
        ({"checksum": "0" * 63}, 400),
        ({"checksum": "0" * 64}, 422),
        ({"target": "vax-vms"}, 422),
        ({"target": "aarch64-linux"}, 422),
        ({"forced": "perhaps"}, 400),
    ],
)
async def test_upload_with_invalid_parameters_is_rejected(
    tmp_path: Path, query: dict[str, str], status: int
) -> None:
    async with running_depot(tmp_path) as depot:
        token = await depot.create_acme_origin()
        assert (await depot.upload(artifact(tmp_path / "w"), token, **query)).status == status
        assert depot.blobs() == []


async def test_upload_errors_use_builders_error_codes(tmp_path: Path) -> None:
    """Habitat's client displays these codes."""
    async with running_depot(tmp_path) as depot:
        token, package = await depot.create_acme_origin(), artifact(tmp_path / "w")
        # ds:up:3 is a checksum mismatch. ds:up:6 means that the URL (`at`) names another package.
        assert (await depot.upload(package, token, checksum="0" * 64)).data == b"ds:up:3"
        assert (await depot.upload(package, token, at=ident("other"))).data == b"ds:up:6"
        # A client that accepts JSON gets an explanation instead of a code.
        explained = await depot.request(
            routes.UPLOAD,
            token=token,
            data=b"junk",
            query={"checksum": package.checksum},
            headers={"Accept": routes.PROBLEM_JSON},
            **ident_params(package.ident),
        )
        assert explained.status == 422
        assert "has checksum" in routes.problem_text(explained.json)


async def test_duplicate_upload_returns_409_with_the_existing_checksum(tmp_path: Path) -> None:
    async with running_depot(tmp_path) as depot:
        token = await depot.create_acme_origin()
        first = await publish(depot, token, artifact(tmp_path / "w"))
        for package in (first, artifact(tmp_path / "w", content=b"other")):
            response = await depot.upload(package, token)
            assert (response.status, response.headers[routes.X_CHECKSUM]) == (409, first.checksum)
            assert b"is already published" in response.data


async def test_oversized_upload_returns_413_and_stores_nothing(tmp_path: Path) -> None:
    """The limit applies with and without Content-Length."""

    async def iter_chunks(data: bytes) -> object:
        yield data

    async with running_depot(tmp_path, max_upload=1000) as depot:
        token, package = (
            await depot.create_acme_origin(),
            artifact(tmp_path / "w", content=os.urandom(5000)),
        )
        assert (await depot.upload(package, token)).status == 413
        assert (await depot.upload(package, token, data=iter_chunks(package.data))).status == 413
        await depot.wait_for_uploads()
        assert depot.blobs() == []


async def test_a_package_has_every_field_that_clients_read(tmp_path: Path) -> None:
    """IDs are strings and times have no zone.

    Only channel routes return the manifest and config.
    """
    dep = Ident("core", "glibc", "2.36", RELEASE)
    async with running_depot(tmp_path) as depot:
        token = await depot.create_acme_origin()
        metadata = {
            "deps": (dep,),
            "tdeps": (dep,),
            "exposes": (80,),
            "default_config": "port = 80\n",
            "svc_user": "root",
            "is_service": True,
        }
        package = await publish(depot, token, artifact(tmp_path / "w", **metadata))
        response = await depot.request(routes.PACKAGE, **ident_params(package.ident))
        assert response.status == 200
        body = response.json
        assert FIELDS | {"size", "c_library"} == set(body)
        assert isinstance(body["id"], str)
        assert isinstance(body["owner_id"], str)
        assert body["ident"] == {
            "origin": "acme",
            "name": "web",
            "version": "1.0",
            "release": RELEASE,
        }
        assert body["ident_array"] == ["acme", "web", "1.0", RELEASE]
        assert (
            body["deps"]
            == body["tdeps"]
            == [{"origin": "core", "name": "glibc", "version": "2.36", "release": RELEASE}]
        )
        assert (body["exposes"], body["target"], body["package_type"], body["is_a_service"]) == (
            [80],
            "x86_64-linux",
            "Standard",
            True,
        )
        assert (body["checksum"], body["size"], body["channels"]) == (
            package.checksum,
            len(package.data),
            ["unstable"],
        )
        assert (body["manifest"], body["config"]) == ("", "")
        assert len(body["created_at"]) == len("2026-01-01T00:00:00.000000")
        channel_record = (
            await depot.request(
                routes.CHANNEL_PACKAGE, channel="unstable", **ident_params(package.ident)
            )
        ).json
        assert (channel_record["manifest"], channel_record["config"]) == (
            "# made for a test\n",
            "port = 80\n",
        )


async def test_yanking_a_release_changes_its_etag(
    tmp_path: Path,
) -> None:
    """HTTP caches must revalidate the metadata, but may keep the immutable package file."""
    async with running_depot(tmp_path) as depot:
        token = await depot.create_acme_origin()
        package = await publish(depot, token, artifact(tmp_path / "w"))
        first = await depot.request(routes.PACKAGE, **ident_params(package.ident))
        assert (first.headers["Cache-Control"], first.headers["Vary"]) == (
            routes.REVALIDATED,
            "User-Agent",
        )
        conditional_headers = {"If-None-Match": first.headers["ETag"]}
        again = await depot.request(
            routes.PACKAGE, headers=conditional_headers, **ident_params(package.ident)
        )
        assert (again.status, again.data, again.headers["ETag"]) == (
            304,
            b"",
            first.headers["ETag"],
        )
        # Adding a notice to a release yanks (withdraws) it.
        assert (
            await depot.request(
                routes.RELEASE_NOTICE,
                token=token,
                json={"reason": "loses data"},
                **ident_params(package.ident),
            )
        ).status == 204
        changed = await depot.request(
            routes.PACKAGE, headers=conditional_headers, **ident_params(package.ident)
        )
        assert (changed.status, changed.json["yanked"]) == (200, "loses data")
        assert (await depot.request(routes.DOWNLOAD, **ident_params(package.ident))).headers[
            "Cache-Control"
        ] == routes.CACHE_YEAR


async def test_latest_release_is_selected_by_target_version_and_release(tmp_path: Path) -> None:
    """The target comes from the query, then the User-Agent, and defaults to x86_64-linux."""
    async with running_depot(tmp_path) as depot:
        token = await depot.create_acme_origin()
        for release_ident, target in (
            (ident(version="1.9"), Target.X86_64_LINUX),
            (ident(version="1.10", release="20260101000000"), Target.X86_64_LINUX),
            (ident(version="1.10", release="20260101000001"), Target.X86_64_LINUX),
            (ident(version="1.10-rc1"), Target.X86_64_LINUX),
            (ident(version="2.0"), Target.AARCH64_LINUX),
        ):
            await publish(depot, token, artifact(tmp_path / "w", release_ident, target=target))

        async def latest(
            query: dict[str, str] | None = None, headers: dict[str, str] | None = None, **extra: str
        ) -> str:
            route = routes.LATEST_OF_VERSION if extra else routes.LATEST
            response = await depot.request(
                route, query=query, headers=headers, origin="acme", name="web", **extra
            )
            assert response.status == 200
            assert response.headers["Cache-Control"] == routes.NO_CACHE
            return "/".join(response.json["ident_array"])

        assert await latest() == "acme/web/1.10/20260101000001"
        assert await latest({"target": "aarch64-linux"}) == f"acme/web/2.0/{RELEASE}"
        assert await latest(headers=HAB) == f"acme/web/2.0/{RELEASE}"
        assert await latest({"target": "x86_64-linux"}, HAB) == "acme/web/1.10/20260101000001"
        assert await latest(version="1.9") == f"acme/web/1.9/{RELEASE}"


async def test_missing_package_returns_404_and_lists_are_empty(tmp_path: Path) -> None:
    """Invalid names are treated as missing."""
    async with running_depot(tmp_path) as depot:
        for path in (
            "/depot/pkgs/acme/web/latest",
            "/depot/pkgs/ACME/web/latest",
            f"/depot/pkgs/acme/web/1/{RELEASE}",
            "/depot/pkgs/acme/web/1/x",
            f"/depot/pkgs/acme/web/1/{RELEASE}/download",
        ):
            response = await depot.request(path)
            assert (response.status, bool(response.data)) == (404, True), path
        for path in (
            "/depot/pkgs/acme",
            "/depot/pkgs/ACME/x",
            "/depot/pkgs/acme/web/1",
            "/depot/pkgs/search/x",
        ):
            response = await depot.request(path)
            assert (response.status, response.json) == (
                200,
                {"range_start": 0, "range_end": 0, "total_count": 0, "data": []},
            ), path
        assert (await depot.request("/depot/pkgs/acme/web/versions")).json == []
        assert (await depot.request(f"/depot/pkgs/acme/web/1/{RELEASE}/channels")).json == []
        assert (
            await depot.request("/depot/pkgs/acme/web/latest", query={"target": "vax-vms"})
        ).status == 422


async def test_package_lookup_filters_by_target_only_when_one_is_given(tmp_path: Path) -> None:
    """Without a target, the depot prefers the client's platform and falls back to any other."""
    async with running_depot(tmp_path) as depot:
        token = await depot.create_acme_origin()
        package = await publish(depot, token, artifact(tmp_path / "w", target=Target.AARCH64_LINUX))
        for query, status in (
            ({"target": "aarch64-linux"}, 200),
            ({"target": "x86_64-linux"}, 404),
            (None, 200),
        ):
            assert (
                await depot.request(routes.PACKAGE, query=query, **ident_params(package.ident))
            ).status == status


@pytest.mark.slow
async def test_lists_return_pages_of_fifty_with_206_until_the_last(tmp_path: Path) -> None:
    """`range` is an exact offset, and a negative value requests all rows."""
    async with running_depot(tmp_path) as depot:
        token = await depot.create_acme_origin()
        packages = [
            artifact(tmp_path / "w", ident(release=f"{20260101000000 + number}"))
            for number in range(52)
        ]
        await asyncio.gather(*(publish(depot, token, package) for package in packages))
        first = await depot.request(routes.LIST_NAME, origin="acme", name="web")
        assert (
            first.status,
            first.json["range_end"],
            first.json["total_count"],
            len(first.json["data"]),
        ) == (206, 49, 52, 50)
        row = first.json["data"][0]
        expected = {"origin": "acme", "name": "web", "version": "1.0", "release": "20260101000051"}
        assert row == {**expected, "channels": ["unstable"], "platforms": ["x86_64-linux"]}
        rest = await depot.request(
            routes.LIST_NAME, query={"range": "50"}, origin="acme", name="web"
        )
        assert (
            rest.status,
            rest.json["range_start"],
            rest.json["range_end"],
            len(rest.json["data"]),
        ) == (200, 50, 51, 2)
        everything = await depot.request(routes.LIST_ORIGIN, query={"range": "-1"}, origin="acme")
        assert (everything.status, len(everything.json["data"])) == (200, 52)
        names = await depot.request(routes.LIST_ORIGIN, query={"distinct": "true"}, origin="acme")
        assert [(row["name"], row["version"], row["release"]) for row in names.json["data"]] == [
            ("web", None, None)
        ]
        # Channel lists round the offset down to a page boundary and report the actual start.
        for offset in ("50", "51", "70"):
            channel = await depot.request(
                routes.CHANNEL_PKGS, query={"range": offset}, origin="acme", channel="unstable"
            )
            assert [row["release"] for row in channel.json["data"]] == [
                "20260101000050",
                "20260101000051",
            ]
            assert (channel.status, channel.json["range_start"], channel.json["range_end"]) == (
                200,
                50,
                51,
            )
        for invalid in ("abc", "1.5", "9" * 20):
            assert (
                await depot.request(routes.LIST_ORIGIN, query={"range": invalid}, origin="acme")
            ).status == 400


async def test_search_matches_words_and_prefixes(tmp_path: Path) -> None:
    async with running_depot(tmp_path) as depot:
        token = await depot.create_acme_origin()
        for name in ("web", "web-admin", "db"):
            await publish(depot, token, artifact(tmp_path / "w", ident(name)))
        for text, names in (
            ("adm", ["web-admin"]),
            ("acme/w", ["web", "web-admin"]),
            ("WEB", ["web", "web-admin"]),
            ("x'--", []),
        ):
            response = await depot.request(
                routes.SEARCH.path(query=text), query={"distinct": "true"}
            )
            assert [row["name"] for row in response.json["data"]] == names, text
        assert await depot.get("/v1/depot/pkgs/search/w%FF") == 422  # invalid UTF-8


async def test_latest_release_of_a_version_skips_yanked_ones_unless_all_are_yanked(
    tmp_path: Path,
) -> None:
    async with running_depot(tmp_path) as depot:
        token, releases = await depot.create_acme_origin(), ("20260101000000", "20260102000000")
        packages = [
            await publish(depot, token, artifact(tmp_path / "w", ident(release=release)))
            for release in releases
        ]
        # Yank (withdraw) the newer release, which makes the older one the latest. Then yank the
        # older one too, which makes the newer one the latest again.
        for package, newest in zip(reversed(packages), (releases[0], releases[1]), strict=True):
            assert (
                await depot.request(
                    routes.RELEASE_NOTICE,
                    token=token,
                    json={"reason": "broken"},
                    **ident_params(package.ident),
                )
            ).status == 204
            assert [
                row["latest"]
                for row in (await depot.request(routes.VERSIONS, origin="acme", name="web")).json
            ] == [newest]


async def test_versions_and_channels_of_a_package_are_listed(tmp_path: Path) -> None:
    """Counts are strings, and channels are in descending order."""
    async with running_depot(tmp_path) as depot:
        token = await depot.create_acme_origin()
        package = await publish(depot, token, artifact(tmp_path / "w"))
        assert (await depot.promote(package, "stable", token)).status == 200
        (row,) = (await depot.request(routes.VERSIONS, origin="acme", name="web")).json
        assert (row["version"], row["release_count"], row["latest"], row["platforms"]) == (
            "1.0",
            "1",
            RELEASE,
            ["x86_64-linux"],
        )
        channels = (
            await depot.request(routes.PACKAGE_CHANNELS, **ident_params(package.ident))
        ).json
        assert [channel["name"] for channel in channels] == ["unstable", "stable"]
        assert set(channels[0]) == {"name", "created_at", "promoted_at"}


async def test_package_built_by_habitat_is_accepted(tmp_path: Path) -> None:
    """The package and its key come from Habitat's own test fixtures."""
    from hart.keys.cache import parse_key

    vectors = VECTORS
    file = vectors / "hart" / "neurosis-testapp3-0.1.0-20190327162559-x86_64-linux.hart"
    key = (vectors / "keys" / "neurosis-20171211220037.pub").read_text()
    package = Artifact(
        Ident.parse_full("neurosis/testapp3/0.1.0/20190327162559"),
        Target.X86_64_LINUX,
        file.read_bytes(),
    )
    assert parse_key(key)
    async with running_depot(tmp_path) as depot:
        token = await depot.token()
        await depot.request(routes.ORIGIN_CREATE, token=token, json={"name": "neurosis"})
        uploaded = await depot.request(
            routes.KEY_UPLOAD, token=token, data=key, origin="neurosis", revision="20171211220037"
        )
        assert uploaded.status == 201
        response = await depot.upload(package, token)
        assert response.status == 201, response
        fetched = await depot.request(
            routes.CHANNEL_LATEST, channel="unstable", origin="neurosis", name="testapp3"
        )
        assert fetched.json["checksum"] == package.checksum
        downloaded = await depot.request(routes.DOWNLOAD, **ident_params(package.ident))
        assert downloaded.data == package.data
