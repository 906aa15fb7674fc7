"""The extraction of Debian packages."""

import os
import shutil
import subprocess
import tarfile
from pathlib import Path

import pytest

from builder.source.deb import extract_package, write_archive
from steadlib.errors import FormatError
from tests.builder.source.test_unpack import member, tar

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(shutil.which("dpkg-deb") is None, reason="needs dpkg"),
]


def write_package(path: Path, members: list[tuple[tarfile.TarInfo, bytes]]) -> Path:
    files = {
        "debian-binary": b"2.0\n",
        "control.tar": tar(path, [], "w").read_bytes(),
        "data.tar": tar(path, members, "w").read_bytes(),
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
