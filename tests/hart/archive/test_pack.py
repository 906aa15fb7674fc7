"""Tests for packing a tree into Habitat's tar.xz format.

The output must be deterministic and readable by GNU tar and `tarfile`. Metafiles, such as IDENT and
TARGET, hold the package's metadata.
"""

from __future__ import annotations

import io
import lzma
import os
import re
import shutil
import socket
import subprocess
import tarfile
from pathlib import Path

import pytest

from hart.archive import tar_writer
from hart.archive.extract import extract
from hart.archive.pack import pack
from hart.archive.tar_writer import header
from steadlib import limits
from steadlib.errors import FormatError, LimitError, NotFoundError, SteadError, UsageError
from tests.support.packages.building import ident, metadata, pack_payload, write_tree

WEB = ident()
MODE_WARNING = (
    "changed file permissions so that the package is world-readable and writable only by its owner"
)
# The pattern that Habitat uses to find metafiles in an archive.
HABITAT_LOOKUP = re.compile(
    r"^/?(?:opt/)?hab/pkgs/[^/]+/[^/]+/[^/]+/[^/]+/(IDENT|TARGET|TDEPS|DEPS|PATH)$"
)


@pytest.fixture
def tree(tmp_path: Path) -> Path:
    tree_root = tmp_path / "tree"
    write_tree(
        tree_root,
        {
            "bin/run": b"#!/bin/sh\n",
            "z": b"z",
            "lib/" + "n" * 150 + "/data": b"d" * 3000,
            "lib/link": "../bin/run",
        },
        metadata(WEB),
    )
    os.link(tree_root / "bin/run", tree_root / "bin/twin")
    return tree_root


def list_members(payload: bytes) -> list[tarfile.TarInfo]:
    with tarfile.open(fileobj=io.BytesIO(lzma.decompress(payload))) as archive:
        return archive.getmembers()


def test_packing_is_deterministic(tree: Path, tmp_path: Path) -> None:
    """Creation order, timestamps and group or world permissions do not affect the output."""
    before = pack_payload(tree, WEB)
    copy = tmp_path / "copy"
    for path in sorted(tree.rglob("*"), reverse=True):  # Create the files in a different order.
        target = copy / path.relative_to(tree)
        target.parent.mkdir(parents=True, exist_ok=True)
        if path.is_symlink():
            target.symlink_to(path.readlink())
        elif path.is_file() and path.name != "twin":
            target.write_bytes(path.read_bytes())
            target.chmod(0o700 if path.stat().st_mode & 0o100 else 0o600)
    os.link(copy / "bin/run", copy / "bin/twin")
    os.utime(copy / "z", (5, 5))
    assert pack_payload(copy, WEB) == before


def test_members_are_in_order_and_owned_by_root(tree: Path) -> None:
    """The release directory comes first, then the metafiles, then the rest in byte order."""
    members = list_members(pack_payload(tree, WEB))
    names = [member.name.removeprefix(f"hab/pkgs/{WEB}").lstrip("/") for member in members]
    assert names[:4] == ["", "IDENT", "TARGET", "RELOCATABLE"]
    assert names[4:] == sorted(names[4:], key=str.encode)
    assert {
        (member.uid, member.gid, member.uname, member.gname, member.mtime) for member in members
    } == {(0, 0, "root", "root", 1_700_000_000)}
    assert {member.mode for member in members if not member.issym()} == {0o755, 0o644}
    twin = next(member for member in members if member.name.endswith("/twin"))
    assert twin.islnk()
    assert twin.linkname == f"hab/pkgs/{WEB}/bin/run"


def test_archive_is_one_xz_stream_in_gnu_tar_format(tree: Path) -> None:
    """`hab pkg install` reads no other format, and every xz decoder supports CRC32."""
    payload = pack_payload(tree, WEB)
    assert payload[:8] == b"\xfd7zXZ\x00\x00\x01"  # The xz magic and the flag for CRC32.
    decoder = lzma.LZMADecompressor(format=lzma.FORMAT_XZ)
    raw = decoder.decompress(payload)
    assert decoder.eof
    assert decoder.unused_data == b""
    assert raw[257:265] == b"ustar  \x00"  # The magic of GNU tar.
    assert len(raw) % 10_240 == 0  # The archive is padded to whole tar records.
    assert b"PaxHeader" not in raw


def test_habitat_lookup_pattern_matches_the_metafiles(tree: Path) -> None:
    metafiles = {
        match[1]
        for member in list_members(pack_payload(tree, WEB))
        if (match := HABITAT_LOOKUP.match(member.name))
    }
    assert metafiles == {"IDENT", "TARGET"}


@pytest.mark.skipif(
    shutil.which("tar") is None or shutil.which("xz") is None,
    reason="GNU tar and xz are the other reader of this test",
)
def test_gnu_tar_lists_and_extracts_the_archive_without_warnings(
    tree: Path, tmp_path: Path
) -> None:
    (tmp_path / "p.tar.xz").write_bytes(pack_payload(tree, WEB))
    (tmp_path / "out").mkdir()
    listing = subprocess.run(
        ["tar", "-tJf", tmp_path / "p.tar.xz"], check=True, capture_output=True, text=True
    )
    assert listing.stderr == ""
    assert f"hab/pkgs/{WEB}/lib/{'n' * 150}/data" in listing.stdout.splitlines()
    result = subprocess.run(
        ["tar", "-xJf", tmp_path / "p.tar.xz", "-C", tmp_path / "out", "--no-same-owner"],
        check=True,
        capture_output=True,
    )
    assert result.stderr == b""
    extracted = tmp_path / "out/hab/pkgs" / str(WEB)
    assert pack_payload(extracted, WEB) == pack_payload(tree, WEB)


@pytest.mark.parametrize(
    ("before", "after"),
    [
        (0o600, 0o644),
        (0o400, 0o644),
        (0o444, 0o444),
        (0o555, 0o555),
        (0o666, 0o644),
        (0o700, 0o755),
        (0o775, 0o755),
        (0o4711, 0o755),
    ],
)
def test_changed_modes_are_reported(tree: Path, tmp_path: Path, before: int, after: int) -> None:
    """Packing makes files world-readable and at most owner-writable. Extraction keeps the modes."""
    (tree / "z").chmod(before)
    out = io.BytesIO()
    warning = pack(tree, WEB, out, mtime=0, level=0)
    assert warning == ("" if before == after else f"{MODE_WARNING}: z {before:04o} → {after:04o}")
    (tmp_path / "out").mkdir()
    out.seek(0)
    assert extract(out, tmp_path / "out", WEB).modes == ""  # There is no warning about modes.
    assert (tmp_path / "out/z").stat().st_mode & 0o7777 == after


def test_mode_warning_lists_at_most_five_files(tree: Path) -> None:
    """A package can contain a hundred thousand files."""
    for number in range(8):
        (tree / f"secret{number}").touch(mode=0o600)
    warning = pack(tree, WEB, io.BytesIO(), mtime=0, level=0)
    assert "secret4 0600 → 0644 and 3 more" in warning
    assert "secret5" not in warning


def test_setuid_bit_is_stripped(tree: Path) -> None:
    (tree / "z").chmod(0o4755)
    assert (
        next(
            member.mode
            for member in list_members(pack_payload(tree, WEB))
            if member.name.endswith("/z")
        )
        == 0o755
    )


@pytest.mark.parametrize(
    ("name", "target"),
    [
        ("a", "/usr/bin/python3"),
        ("a", "../../out"),
        ("lib/a", "link/../../../x"),
        ("a", "lib/nothing/../../b"),
    ],
)
def test_symlink_outside_the_release_is_refused(tree: Path, name: str, target: str) -> None:
    """The error must occur at build time, not when a host installs the published package."""
    (tree / name).symlink_to(target)
    with pytest.raises(FormatError, match=r"points outside|not a directory") as caught:
        pack_payload(tree, WEB)
    assert "a' →" in caught.value.cause


def test_links_into_the_store_of_the_build_root_are_packed(tree: Path, tmp_path: Path) -> None:
    """A package built for a custom root may link into that root, but cannot be used elsewhere."""
    (tree / "BUILD_ROOT").write_text("/srv/stead\n")
    (tree / "a").symlink_to("/srv/stead/pkgs/acme/lib/1/20260102030405/lib")
    payload = pack_payload(tree, WEB)
    (tmp_path / "out").mkdir()
    with pytest.raises(FormatError, match="outside the store"):
        extract(io.BytesIO(payload), tmp_path / "out", WEB)


@pytest.mark.parametrize("root", ["/hab", "/srv/stead"])
def test_links_to_the_services_directory_are_packed_for_any_root(
    tree: Path, tmp_path: Path, root: str
) -> None:
    """The archive always uses /hab, which each host replaces with its own root."""
    (tree / "log").symlink_to(f"{root}/svc/web/var/log")
    payload = pack_payload(tree, WEB, root=root)
    assert (
        next(member.linkname for member in list_members(payload) if member.name.endswith("/log"))
        == "/hab/svc/web/var/log"
    )
    (tmp_path / "out").mkdir()
    extract(io.BytesIO(payload), tmp_path / "out", WEB, root="/opt/other")
    assert (tmp_path / "out/log").readlink() == Path("/opt/other/svc/web/var/log")


def test_hooks_that_are_links_to_the_services_directory_are_not_packed(tree: Path) -> None:
    """Installation would reject such a package."""
    (tree / "hooks").symlink_to("/hab/svc/web/data/hooks")
    with pytest.raises(FormatError, match="must not be a link"):
        pack_payload(tree, WEB)


def test_fifo_and_socket_are_refused(tree: Path) -> None:
    os.mkfifo(tree / "pipe")
    with pytest.raises(FormatError, match="not a file, directory or link"):
        pack_payload(tree, WEB)
    (tree / "pipe").unlink()
    with socket.socket(socket.AF_UNIX) as listening:
        listening.bind(os.path.relpath(tree / "s") if len(str(tree)) > 90 else str(tree / "s"))
        with pytest.raises(FormatError, match="not a file, directory or link"):
            pack_payload(tree, WEB)


def test_invalid_or_oversized_names_are_refused(tree: Path) -> None:
    for name, error in (
        (b"a\nb", FormatError),
        (b"\xff", FormatError),
        (b"d/" * 70 + b"f", LimitError),
        (b"/".join([b"x" * 200] * 5), LimitError),
    ):
        path = tree / "odd" / os.fsdecode(name)
        path.parent.mkdir(parents=True, exist_ok=True)
        path.touch()
        with pytest.raises(error):
            pack_payload(tree, WEB)
        shutil.rmtree(tree / "odd")


def test_a_metafile_that_is_a_link_or_huge_is_refused(tree: Path) -> None:
    """Metadata readers accept only regular files of limited size."""
    (tree / "MANIFEST").symlink_to("z")
    with pytest.raises(FormatError, match="metafile MANIFEST"):
        pack_payload(tree, WEB)
    (tree / "MANIFEST").unlink()
    (tree / "MANIFEST").write_bytes(bytes(limits.METAFILE_MAX + 1))
    with pytest.raises(FormatError, match="metafile MANIFEST"):
        pack_payload(tree, WEB)


def test_excessive_compression_ratio_is_refused(tree: Path) -> None:
    """Extraction would treat the archive as a decompression bomb, so the build must fail first."""
    with (tree / "zeros").open("wb") as file:
        file.truncate(20 * 2**20)
    with pytest.raises(LimitError, match="decompression bomb"):
        pack_payload(tree, WEB)


def test_invalid_arguments_are_refused(tree: Path) -> None:
    """These values come from the command line."""
    for options in ({"mtime": -1}, {"mtime": 2**40}, {"mtime": 0, "level": 10}):
        with pytest.raises(UsageError):
            pack(tree, WEB, io.BytesIO(), **options)
    with pytest.raises(NotFoundError):
        pack(tree / "nowhere", WEB, io.BytesIO(), mtime=0)


@pytest.mark.parametrize("level", range(10))
def test_every_compression_level_can_be_extracted(tree: Path, tmp_path: Path, level: int) -> None:
    """No level exceeds the decoder's memory limit."""
    out = io.BytesIO()
    pack(tree, WEB, out, mtime=0, level=level)
    out.seek(0)
    (tmp_path / "out").mkdir()
    assert extract(out, tmp_path / "out", WEB).files == len(
        [path for path in tree.rglob("*") if path.is_file() and not path.is_symlink()]
    )


def test_full_disk_is_reported(tree: Path) -> None:
    with (
        pytest.raises(SteadError, match="no space"),
        Path("/dev/full").open("wb", buffering=0) as out,
    ):
        pack(tree, WEB, out, mtime=0, level=0)


def test_header_matches_tarfile_byte_for_byte() -> None:
    info = tarfile.TarInfo("hab/pkgs/x")
    info.size, info.mode, info.mtime, info.uname, info.gname = 1234, 0o755, 99, "root", "root"
    expected = info.tobuf(tarfile.GNU_FORMAT)
    assert header(b"hab/pkgs/x", b"0", size=1234, mode=0o755, mtime=99) == expected
    assert tar_writer.RECORD == tarfile.RECORDSIZE
