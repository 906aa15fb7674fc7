"""Tests for copying packages between depots, directly or through a signed transfer file."""

from __future__ import annotations

import io
from pathlib import Path

import pytest

from depot import routes
from depot.client import copying, transfer_file
from depot.client.api import Depot
from depot.client.transfer_file import Transfer
from hart.ident import Ident
from hart.keys.cache import KeyCache
from steadlib.errors import FormatError, NotFoundError, TrustError
from tests.support.depot.artifacts import KEY, RELEASE, SECOND_KEY, artifact
from tests.support.depot.running_depot import ident_params, running_depot
from tests.support.errors import raises_error

TARGET = "x86_64-linux"
WEB, LIB = (Ident("acme", name, "1.0", RELEASE) for name in ("web", "lib"))


def ignore_event(_event: object) -> None:
    pass


@pytest.mark.asyncio
async def test_an_origin_is_copied_with_dependencies_in_both_formats_and_only_once(
    tmp_path: Path,
) -> None:
    async with (
        running_depot(tmp_path / "first") as first,
        running_depot(tmp_path / "second") as second,
    ):
        token, target_token = await first.create_acme_origin(), await second.token("bob")
        lib = artifact(tmp_path / "w", LIB)
        # `blocks` selects Stead's package format instead of Habitat's.
        web_formats = [
            artifact(tmp_path / "w", WEB, deps=(LIB,), tdeps=(LIB,), blocks=blocks)
            for blocks in (False, True)
        ]
        for package in (lib, *web_formats):
            assert (await first.upload(package, token)).status == 201
        assert (await first.promote(web_formats[0], "stable", token)).status == 200
        async with Depot(first.url) as source, Depot(second.url, token=target_token) as target:
            releases = await copying.select_releases(source, ["acme"], "stable", TARGET)
            assert (
                releases == await copying.find_missing(target, releases, "stable", TARGET) == [WEB]
            )
            transfer = Transfer(releases=releases, channel="stable", target=TARGET)
            await copying.fetch(
                source,
                transfer,
                tmp_path / "folder",
                KeyCache(tmp_path / "folder" / "keys"),
                ignore_event,
            )
            await copying.publish(target, transfer, tmp_path / "folder", ignore_event)
            assert await copying.find_missing(target, releases, "stable", TARGET) == []
            with raises_error("not_found", thing="package acme/web"):
                await copying.select_releases(source, ["acme/web"], "nightly", TARGET)
        for query, expected in (({}, web_formats[0]), (routes.READS_STEAD, web_formats[1])):
            assert (
                await second.request(routes.DOWNLOAD, query=dict(query), **ident_params(WEB))
            ).data == expected.data
        assert (await second.request(routes.DOWNLOAD, **ident_params(LIB))).data == lib.data


def populate_directory(folder: Path) -> Path:
    for name, text in (
        ("artifacts/a-1.hart", b"package"),
        ("artifacts/stead/a-1.hart", b""),
        ("keys/acme-1.pub", b"key"),
    ):
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_bytes(text)
    return folder


def build_transfer_file(tmp_path: Path) -> bytes:
    out = io.BytesIO()
    # `write` returns the number of files that it packed.
    assert (
        transfer_file.write(
            populate_directory(tmp_path / "folder"),
            Transfer(releases=[WEB], channel="stable", target=TARGET),
            out,
            KEY,
        )
        == 3
    )
    return out.getvalue()


def get_trusted_key(name: object) -> object:
    if name != KEY.key:
        raise NotFoundError(f"key {name}", "is not here")
    return KEY.public


def test_transfer_file_round_trip(tmp_path: Path) -> None:
    # `thing` names the file in error messages.
    transfer = transfer_file.read(
        io.BytesIO(build_transfer_file(tmp_path)), tmp_path / "again", get_trusted_key, thing="it"
    )
    assert transfer == Transfer(releases=[WEB], channel="stable", target=TARGET, signer=KEY.key)
    for path in (tmp_path / "folder").rglob("*.*"):
        assert (
            tmp_path / "again" / path.relative_to(tmp_path / "folder")
        ).read_bytes() == path.read_bytes()


@pytest.mark.parametrize(
    ("old", "new", "error"),
    [
        (b"package", b"pagkace", TrustError),  # The length is unchanged.
        (b"package", b"pack", TrustError),
        (b"key", b"key and more", TrustError),
        (b'"sig":"', b'"sig":"AAAA', TrustError),
        (b"payload", b"nothing", FormatError),
    ],
)
def test_modified_transfer_file_is_rejected(
    tmp_path: Path, old: bytes, new: bytes, error: type[Exception]
) -> None:
    data = build_transfer_file(tmp_path)
    # The signed header comes first and the file contents last, so replace the first match for a
    # header field and the last match otherwise.
    changed = (
        data.replace(old, new, 1)
        if old.startswith((b'"', b"pay"))
        else new.join(data.rsplit(old, 1))
    )
    assert changed != data
    with pytest.raises(error):
        transfer_file.read(io.BytesIO(changed), tmp_path / "again", get_trusted_key, thing="it")


def test_transfer_file_from_an_unknown_signer_is_rejected(tmp_path: Path) -> None:
    out = io.BytesIO()
    transfer_file.write(
        populate_directory(tmp_path / "folder"),
        Transfer(releases=[WEB], channel="stable", target=TARGET),
        out,
        SECOND_KEY,
    )
    with raises_error("not_found", thing="key acme-20260102030406"):
        transfer_file.read(
            io.BytesIO(out.getvalue()), tmp_path / "again", get_trusted_key, thing="it"
        )


@pytest.mark.parametrize(
    "name", ["../keys/x", "keys/../../x", "/etc/x", "keys/.hidden", "other/x", "keys/a/b"]
)
def test_member_names_cannot_escape_the_allowed_directories(name: str) -> None:
    assert not transfer_file.ALLOWED_NAME.fullmatch(name)
