"""Tests for safely extracting untrusted tar and zip archives."""

from __future__ import annotations

import os
import tarfile
import zipfile
from collections.abc import Callable
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from builder.source.unpack import unpack
from steadlib.errors import FormatError, InputError, LimitError
from tests.support.builder.tar_files import member, write_tar
from tests.support.errors import raises_error


@pytest.mark.parametrize(
    ("name", "mode"),
    [("a.tar", "w"), ("a.tgz", "w:gz"), ("a.tar.bz2", "w:bz2"), ("a.tar.xz", "w:xz")],
)
def test_tar_archives_are_unpacked_without_their_top_directory(
    tmp_path: Path, name: str, mode: str
) -> None:
    """The executable bit is preserved, while the setuid and setgid bits are dropped."""
    path = write_tar(
        tmp_path / name,
        [
            (member("web-1.0/", kind=tarfile.DIRTYPE), b""),
            (member("web-1.0/run", mode=0o6755), b"#!/bin/sh\n"),
            (member("web-1.0/lib/a.txt"), b"text"),
            (member("web-1.0/lib/link", kind=tarfile.SYMTYPE, link="../run"), b""),
            (member("web-1.0/hard", kind=tarfile.LNKTYPE, link="web-1.0/lib/a.txt"), b""),
        ],
        mode,
    )
    assert unpack(path, tmp_path / "src", name=name) == 5  # The number of members.
    assert (tmp_path / "src/run").stat().st_mode & 0o7777 == 0o755
    assert (tmp_path / "src/lib/a.txt").read_text() == "text"
    assert (tmp_path / "src/hard").read_text() == "text"
    assert (tmp_path / "src/lib/link").read_text() == "#!/bin/sh\n"


def test_zip_archives_are_unpacked(tmp_path: Path) -> None:
    """Wheels have no top directory to drop."""
    path = tmp_path / "a.whl"
    with zipfile.ZipFile(path, "w") as archive:
        archive.writestr("six.py", "x = 1\n")
        info = zipfile.ZipInfo("bin/tool")
        info.external_attr = 0o100755 << 16
        archive.writestr(info, "#!/bin/sh\n")
    unpack(path, tmp_path / "lib", name="a.whl", strip=0)
    assert (tmp_path / "lib/six.py").read_text() == "x = 1\n"
    assert (tmp_path / "lib/bin/tool").stat().st_mode & 0o111


def test_strip_drops_leading_components(tmp_path: Path) -> None:
    """Members with too few path components are skipped."""
    path = write_tar(
        tmp_path / "a.tgz",
        [(member("a/b/c.txt"), b"c"), (member("a/d.txt"), b"d"), (member("top.txt"), b"t")],
    )
    unpack(path, tmp_path / "src", name="a.tgz", strip=1)
    assert sorted(entry.name for entry in (tmp_path / "src").iterdir()) == ["b", "d.txt"]


def test_sources_share_a_directory_but_not_a_file(tmp_path: Path) -> None:
    """Directories are merged, but a duplicate file is an error and is not overwritten."""
    unpack(
        write_tar(tmp_path / "a.tgz", [(member("p/a.py"), b"a")]),
        tmp_path / "lib",
        name="a.tgz",
        strip=0,
    )
    unpack(
        write_tar(tmp_path / "b.tgz", [(member("p/b.py"), b"b")]),
        tmp_path / "lib",
        name="b.tgz",
        strip=0,
    )
    assert sorted(entry.name for entry in (tmp_path / "lib/p").iterdir()) == ["a.py", "b.py"]
    with raises_error("build", thing="c.tgz"):
        unpack(
            write_tar(tmp_path / "c.tgz", [(member("p/b.py"), b"other")]),
            tmp_path / "lib",
            name="c.tgz",
            strip=0,
        )


HOSTILE: dict[str, list[tuple[tarfile.TarInfo, bytes]]] = {
    "parent": [(member("a/../../canary"), b"x")],
    "link out after the automatic strip": [
        (member("top/a", kind=tarfile.SYMTYPE, link="../canary"), b"")
    ],
    "link out": [(member("a/b", kind=tarfile.SYMTYPE, link="../../canary"), b"")],
    "link up behind a link": [
        (member("s/d/here", kind=tarfile.SYMTYPE, link="."), b""),
        (member("s/d/out", kind=tarfile.SYMTYPE, link="here/here/../../.."), b""),
    ],
    "empty link": [(member("a", kind=tarfile.SYMTYPE, link=""), b"")],
    "hard link out": [(member("a", kind=tarfile.LNKTYPE, link="../canary"), b"")],
    "hard link to nothing": [(member("a", kind=tarfile.LNKTYPE, link="b"), b"")],
    "hard link to a link": [
        (member("l", kind=tarfile.SYMTYPE, link="x"), b""),
        (member("a", kind=tarfile.LNKTYPE, link="l"), b""),
    ],
    "device": [(member("a", kind=tarfile.CHRTYPE), b"")],
    "pipe": [(member("a", kind=tarfile.FIFOTYPE), b"")],
    "file and directory": [(member("a"), b"x"), (member("a/b"), b"y")],
    "directory and file": [(member("a/b"), b"x"), (member("a"), b"y")],
    "file and directory member": [(member("a"), b"x"), (member("a", kind=tarfile.DIRTYPE), b"")],
    "file above a directory member": [
        (member("a"), b"x"),
        (member("a/b", kind=tarfile.DIRTYPE), b""),
    ],
    "directory and link": [
        (member("a/b"), b"x"),
        (member("a", kind=tarfile.SYMTYPE, link="b"), b""),
    ],
    "long name": [(member("x" * 300), b"")],
}


@pytest.mark.parametrize("attack", HOSTILE)
def test_malicious_archive_is_rejected_without_leaving_files(tmp_path: Path, attack: str) -> None:
    """The canary file outside the destination is unchanged, and no temporary directory remains."""
    canary = tmp_path / "deep/canary"  # This is `../canary` from the destination.
    canary.parent.mkdir()
    canary.write_text("alive")
    path = write_tar(tmp_path / "a.tgz", HOSTILE[attack])
    with pytest.raises(FormatError):
        unpack(path, tmp_path / "deep" / "src", name="a.tgz")
    assert canary.read_text() == "alive"
    assert {entry.name for entry in (tmp_path / "deep").iterdir()} == {"canary", "src"}
    assert list((tmp_path / "deep/src").iterdir()) == []


def test_a_member_with_an_absolute_name_is_rejected(tmp_path: Path) -> None:
    path = write_tar(tmp_path / "a.tgz", [(member(str(tmp_path / "outside")), b"x")])
    with pytest.raises(FormatError):
        unpack(path, tmp_path / "src", name="a.tgz")
    assert {entry.name for entry in tmp_path.rglob("*")} == {"a.tgz", "src"}


def test_nothing_is_written_through_a_link(tmp_path: Path) -> None:
    """An archive is rejected if a member's path passes through an earlier symlink."""
    path = write_tar(
        tmp_path / "a.tgz",
        [
            (member("d", kind=tarfile.SYMTYPE, link="e"), b""),
            (member("d/x"), b"x"),
            (member("e/y"), b"y"),
        ],
    )
    with pytest.raises(FormatError):
        unpack(path, tmp_path / "src", name="a.tgz", strip=0)


def test_size_and_member_limits_are_enforced(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The limits apply to the extracted data, not to the sizes that the archive declares."""
    monkeypatch.setattr("builder.source.unpack.UNPACK_MAX", 1_000_000)
    monkeypatch.setattr("builder.source.unpack.UNPACK_MEMBERS_MAX", 20)
    bomb = write_tar(tmp_path / "a.tgz", [(member("zeros"), bytes(3_000_000))])
    with pytest.raises(LimitError):
        unpack(bomb, tmp_path / "src", name="a.tgz")
    many = write_tar(tmp_path / "b.tgz", [(member(f"f{number}"), b"") for number in range(30)])
    with pytest.raises(LimitError):
        unpack(many, tmp_path / "src", name="b.tgz")


@pytest.mark.parametrize("link", ["../x", "../../x", "a/../../x"])
def test_zip_symlink_outside_the_destination_is_rejected(tmp_path: Path, link: str) -> None:
    """A zip archive marks a symlink in the member's mode bits."""
    path = tmp_path / "a.zip"
    with zipfile.ZipFile(path, "w") as archive:
        info = zipfile.ZipInfo("d/link")
        info.external_attr = 0o120777 << 16
        archive.writestr(info, link)
    with pytest.raises(FormatError):
        unpack(path, tmp_path / "src", name="a.zip")


@pytest.mark.parametrize(
    "corrupt",
    [
        lambda data: data[: len(data) // 2],
        lambda data: data[:40] + b"\xff" * 40 + data[80:],
        lambda _data: b"no",
    ],
)
def test_a_damaged_archive_is_a_format_error(
    tmp_path: Path, corrupt: Callable[[bytes], bytes]
) -> None:
    """The file is truncated, partly overwritten, or not an archive at all."""
    path = write_tar(tmp_path / "a.tar.xz", [(member("a/x"), os.urandom(5000))], "w:xz")
    path.write_bytes(corrupt(path.read_bytes()))
    with pytest.raises(FormatError):
        unpack(path, tmp_path / "src", name="a.tar.xz")


@given(
    names=st.lists(st.text(st.sampled_from("ab/.\\\0é "), min_size=1, max_size=12), max_size=6),
    kinds=st.lists(
        st.sampled_from([tarfile.REGTYPE, tarfile.DIRTYPE, tarfile.SYMTYPE, tarfile.LNKTYPE]),
        min_size=6,
        max_size=6,
    ),
    links=st.lists(st.text(st.sampled_from("ab/."), max_size=10), min_size=6, max_size=6),
)
def test_no_archive_escapes(
    tmp_path_factory: pytest.TempPathFactory, names: list[str], kinds: list[bytes], links: list[str]
) -> None:
    """Either the archive is rejected, or every extracted path resolves inside the destination."""
    base = tmp_path_factory.mktemp("unpack")
    path = write_tar(
        base / "a.tar",
        [
            (member(name, kind=kinds[index], link=links[index]), b"")
            for index, name in enumerate(names)
        ],
        "w",
    )
    into = base / "inner" / "src"
    try:
        unpack(path, into, name="a.tar", strip=0)
    except InputError:
        assert not list(into.iterdir())
        return
    for directory, folders, files in os.walk(into):
        for name in [*folders, *files]:
            assert Path(os.path.realpath(Path(directory, name))).is_relative_to(
                os.path.realpath(into)
            )


def test_modification_times_are_preserved(tmp_path: Path) -> None:
    """Otherwise make would regenerate shipped files with tools that may be missing.

    Out-of-range times become 0.
    """
    members = []
    for name, mtime in (("configure.ac", 1_000), ("configure", 2_000), ("old", -5), ("far", 2**40)):
        info = member(name)
        info.mtime = mtime
        members.append((info, b"x"))
    unpack(write_tar(tmp_path / "a.tar", members, "w"), tmp_path / "src", name="a.tar")
    assert {path.name: path.stat().st_mtime for path in (tmp_path / "src").iterdir()} == {
        "configure.ac": 1_000, "configure": 2_000, "old": 0, "far": 0,
    }  # fmt: skip
    with zipfile.ZipFile(tmp_path / "a.zip", "w") as archive:
        # The first date is Unix time 1,000,000,000. The second has an invalid month and day.
        archive.writestr(zipfile.ZipInfo("a", (2001, 9, 9, 1, 46, 40)), "x")
        archive.writestr(zipfile.ZipInfo("b", (1980, 0, 0, 0, 0, 0)), "x")
    unpack(tmp_path / "a.zip", tmp_path / "zip", name="a.zip")
    assert (tmp_path / "zip/a").stat().st_mtime == 1_000_000_000
    assert (tmp_path / "zip/b").stat().st_mtime == 0


def test_corrupt_bzip2_data_is_a_format_error(tmp_path: Path) -> None:
    """The bz2 module raises an OSError without an errno."""
    with zipfile.ZipFile(tmp_path / "a.zip", "w", zipfile.ZIP_BZIP2) as archive:
        archive.writestr("a", os.urandom(4096))
    data = bytearray((tmp_path / "a.zip").read_bytes())
    data[2000] ^= 0x55
    (tmp_path / "a.zip").write_bytes(data)
    with pytest.raises(FormatError, match="damaged"):
        unpack(tmp_path / "a.zip", tmp_path / "src", name="a.zip")
    assert sorted(path.name for path in tmp_path.iterdir()) == ["a.zip", "src"]


@pytest.mark.parametrize(
    "kind", [tarfile.XHDTYPE, tarfile.XGLTYPE, tarfile.GNUTYPE_LONGNAME, tarfile.GNUTYPE_LONGLINK]
)
def test_a_header_that_would_fill_the_memory_is_refused(tmp_path: Path, kind: bytes) -> None:
    """tarfile loads extended headers into memory, and 200 MB of zeros compress to 200 KB."""
    import gzip
    import tracemalloc

    header = member("p", kind=kind)
    header.size = 64 * 2**20
    with gzip.open(tmp_path / "a.tgz", "wb", compresslevel=1) as out:
        out.write(member("before").tobuf() + header.tobuf(tarfile.USTAR_FORMAT))
        for _ in range(64):
            out.write(bytes(2**20))
    tracemalloc.start()
    try:
        with raises_error("limit", thing="p"):
            unpack(tmp_path / "a.tgz", tmp_path / "src", name="a.tgz")
        # The peak memory use stays far below the header's 64 MiB.
        assert tracemalloc.get_traced_memory()[1] < 16 * 2**20
    finally:
        tracemalloc.stop()


def test_a_link_is_not_created_through_another_link(tmp_path: Path) -> None:
    """Each target stays inside the archive by name, but the chain would reach the canary."""
    canary = tmp_path / "canary"
    canary.write_text("alive")
    links = {"a/b": "..", "a/b/c": "..", "a/b/c/canary": "x"}
    members = [
        (member(name, kind=tarfile.SYMTYPE, link=target), b"") for name, target in links.items()
    ]
    with pytest.raises(FormatError, match="a/b/c"):
        unpack(write_tar(tmp_path / "a.tgz", members), tmp_path / "src", name="a.tgz")
    assert canary.read_text() == "alive"


@pytest.mark.parametrize("is_zip", [False, True])
def test_an_absolute_link_is_skipped_with_a_warning(tmp_path: Path, is_zip: bool) -> None:
    """automake leaves such links in release archives."""
    link = member("top/INSTALL", kind=tarfile.SYMTYPE, link=str(tmp_path / "INSTALL"))
    path = write_tar(tmp_path / "archive", [(link, b""), (member("top/a"), b"")])
    if is_zip:
        with zipfile.ZipFile(path, "w") as archive:
            info = zipfile.ZipInfo(link.name)
            info.external_attr = 0o120777 << 16
            archive.writestr(info, link.linkname)
            archive.writestr("top/a", "")
    warnings: list[str] = []
    unpack(path, tmp_path / "src", name="archive", warn=warnings.append)
    assert [entry.name for entry in (tmp_path / "src").iterdir()] == ["a"]
    (warning,) = warnings
    assert "top/INSTALL" in warning


def test_a_damaged_header_does_not_end_the_archive_silently(tmp_path: Path) -> None:
    path = write_tar(tmp_path / "a.tar", [(member("first"), b""), (member("second"), b"")], "w")
    path.write_bytes(path.read_bytes().replace(b"second", b"broken"))
    with pytest.raises(FormatError):
        unpack(path, tmp_path / "src", name="a.tar")


@pytest.mark.parametrize("strip", [None, 1])
def test_a_link_may_point_to_a_neighboring_source(tmp_path: Path, strip: int | None) -> None:
    link = member("top/LICENSE", kind=tarfile.SYMTYPE, link="../LICENSE")
    unpack(
        write_tar(tmp_path / "a.tgz", [(link, b"")]),
        tmp_path / "src",
        into="lib",
        name="a",
        strip=strip,
    )
    assert (tmp_path / "src/lib/LICENSE").resolve() == tmp_path / "src/LICENSE"
