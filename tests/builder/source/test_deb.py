"""The extraction of Debian packages."""

import os
import shutil
import subprocess
import tarfile
from pathlib import Path

import pytest

from builder.source.cache import sha256_of
from builder.source.deb import extract_package, write_archive, write_pinned_archive
from builder.source.unpack import unpack
from steadlib.errors import FormatError
from tests.support.builder.tar_files import member, write_tar

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(shutil.which("dpkg-deb") is None, reason="needs dpkg"),
]


def write_package(path: Path, members: list[tuple[tarfile.TarInfo, bytes]]) -> Path:
    files = {
        "debian-binary": b"2.0\n",
        "control.tar": write_tar(path, [], "w").read_bytes(),
        "data.tar": write_tar(path, members, "w").read_bytes(),
    }
    with path.open("wb") as package:
        package.write(b"!<arch>\n")
        for name, data in files.items():
            package.write(f"{name:48}{len(data):<10}`\n".encode() + data)
    return path


def test_the_result_equals_that_of_dpkg_so_that_checksums_stay_valid(tmp_path: Path) -> None:
    members = [
        (member("./usr/bin/a", mode=0o4754), b"program"),
        (member("./usr/bin/b", kind=tarfile.LNKTYPE, link="./usr/bin/a"), b""),
        (member("./usr/bin/c", kind=tarfile.SYMTYPE, link="a"), b""),
        (member("./usr/bin/d", kind=tarfile.SYMTYPE, link=str(tmp_path)), b""),
        (member("./lib/e", mode=0o444), b"library"),
    ]
    package = write_package(tmp_path / "a.deb", members)
    (tmp_path / "stead").mkdir()
    extract_package(package, tmp_path / "stead", os.environ)
    subprocess.run(["dpkg-deb", "--extract", package, tmp_path / "dpkg"], check=True)
    for name in ("stead", "dpkg"):
        write_archive(tmp_path / name, tmp_path / f"{name}.tar")
    assert (tmp_path / "stead.tar").read_bytes() == (tmp_path / "dpkg.tar").read_bytes()


def test_a_package_is_not_written_through_the_link_of_another(tmp_path: Path) -> None:
    (tree := tmp_path / "tree").mkdir()
    link = member("usr", kind=tarfile.SYMTYPE, link=str(tmp_path))
    extract_package(write_package(tmp_path / "a.deb", [(link, b"")]), tree, os.environ)
    second = write_package(tmp_path / "b.deb", [(member("usr/stray"), b"")])
    with pytest.raises(FormatError, match="usr/stray"):
        extract_package(second, tree, os.environ)
    assert not (tmp_path / "stray").exists()


def write_tree(base: Path) -> Path:
    members = [
        (member("./usr/bin/a", mode=0o755), b"program"),
        (member("./usr/share/a/font", mode=0o644), b"font"),
        (member("./etc/a.conf", mode=0o644), b"settings"),
        (member("./usr/lib/a.conf", kind=tarfile.SYMTYPE, link="/etc/a.conf"), b""),
        (member("./usr/lib/dangling", kind=tarfile.SYMTYPE, link="absent"), b""),
        (member("./usr/share/a/conf", kind=tarfile.SYMTYPE, link="../../../etc/a.conf"), b""),
        (member("./bin/a", kind=tarfile.SYMTYPE, link="/usr/bin/a"), b""),
    ]
    (tree := base / "tree").mkdir()
    extract_package(write_package(base / "a.deb", members), tree, os.environ)
    return tree


def test_data_and_configuration_files_are_kept(tmp_path: Path) -> None:
    write_pinned_archive(write_tree(tmp_path), tmp_path / "a.tar", None)
    unpack(tmp_path / "a.tar", src := tmp_path / "src", name="a.tar")
    files = (path for path in src.rglob("*") if not path.is_dir())
    assert {str(path.relative_to(src)): path.read_text() for path in files} == {
        "bin/a": "program",
        "share/a/font": "font",
        **dict.fromkeys(("etc/a.conf", "lib/a.conf", "share/a/conf"), "settings"),
    }


def test_current_and_legacy_archive_checksums_are_reproduced(tmp_path: Path) -> None:
    """The archive is written in whichever layout matches the pinned checksum.

    The literal checksum was computed by Stead 0.2, which archived fewer files.
    """
    tree, archive = write_tree(tmp_path), tmp_path / "a.tar"
    write_pinned_archive(tree, archive, None)
    for sha256 in (
        sha256_of(archive),
        "0ee185dfeecda068016b4ddd1ff3917345278adb720a8a3e1bef5c80e444cea3",
    ):
        write_pinned_archive(tree, archive, sha256)
        assert sha256_of(archive) == sha256
