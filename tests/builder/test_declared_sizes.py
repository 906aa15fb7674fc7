"""Tests that oversized archives are refused from their headers. The archives have no content."""

import io
import tarfile

import pytest

from builder.image.flatten import FlatImage
from builder.image.layout import open_image
from builder.source.lock_files.build_tools import read_sdist_requirements
from builder.source.unpack import unpack
from steadlib.errors import LimitError
from steadlib.limits import GIB


def make_header(kind, size):
    member = tarfile.TarInfo("large")
    member.type, member.size = kind, size
    return member.tobuf(tarfile.GNU_FORMAT) + bytes(1024)


@pytest.mark.parametrize("kind", [tarfile.XHDTYPE, tarfile.GNUTYPE_LONGNAME])
def test_a_huge_extended_header_is_refused(tmp_path, kind):
    path = tmp_path / "archive.tar"
    path.write_bytes(make_header(kind, 3 * GIB))
    with pytest.raises(LimitError):
        FlatImage([io.BytesIO(path.read_bytes())])
    with pytest.raises(LimitError), open_image(path, "linux/amd64", tmp_path, "image"):
        pass
    with pytest.raises(LimitError):
        read_sdist_requirements(path)


def test_a_huge_source_member_is_refused_before_it_is_read(tmp_path):
    path = tmp_path / "archive.tar"
    path.write_bytes(make_header(tarfile.REGTYPE, 17 * GIB))
    with pytest.raises(LimitError):
        unpack(path, tmp_path / "src", name="archive")
