"""The caches that speed up the conversion of an image never change its result."""

import io
import random
import tarfile
from contextlib import ExitStack

import pytest

from builder.image.flatten import encode_header
from builder.image.layer_cache import UNUSED_MAX_S, lock_layer_cache
from builder.image.layout import open_image
from builder.outputs.archive import find_parts_offset, write_package
from builder.outputs.examined_files import FileScanner
from hart.archive.archive_index import BLOCK
from hart.archive.compressed_parts import CompressedParts
from hart.archive.package_format import PackageFormat
from hart.archive.zstd import Compressor, encode_copy
from hart.ident import Ident
from hart.keys.cache import generate_signing_pair
from hart.package_patch import generate_patch, restore_package
from tests.support.builder.image_layers import merge_layers
from tests.support.packages.oci_archive import (
    PLATFORM,
    directory,
    file,
    hard_link,
    make_layer,
    symlink,
    write_image,
)

BASE = [file("app/é\udcff", b"base", uid=7, mtime=5), symlink("l", "app"), file("old", b"old")]
TOP = [hard_link("kept", "old"), file(".wh.old"), file("l/main", b"1", mode=0o700)]


def flatten(home, *layers) -> bytes:
    path = write_image(home / "image.tar", [make_layer(*members) for members in layers])
    with (
        lock_layer_cache(home, "web", 0) as cache,
        open_image(path, PLATFORM, home, "image") as stored,
        ExitStack() as stack,
    ):
        stored.merge_layers(cache, stack).write(output := io.BytesIO())
    return output.getvalue()


def test_cached_layers_give_the_clean_result_even_after_damage(tmp_path, monkeypatch) -> None:
    merge_layers(BASE, TOP).write(clean := io.BytesIO())
    assert flatten(tmp_path, BASE, TOP) == clean.getvalue()
    for path in sorted((tmp_path / "web").iterdir()):
        for damage in (path.read_bytes().swapcase(), b""):
            path.write_bytes(damage)
            assert flatten(tmp_path, BASE, TOP) == clean.getvalue()
        path.unlink()
        assert flatten(tmp_path, BASE, TOP) == clean.getvalue()
    monkeypatch.delattr("builder.image.layer_cache.read_members")
    assert flatten(tmp_path, BASE, TOP) == clean.getvalue()


def test_only_the_latest_image_of_recently_built_packages_is_kept(tmp_path) -> None:
    for name in "abc":
        flatten(tmp_path, BASE, [file(name)])
    used_s = (tmp_path / "web.lock").stat().st_mtime
    for age_s, count in ((UNUSED_MAX_S - 1, 2), (UNUSED_MAX_S + 1, 0)):
        with lock_layer_cache(tmp_path, "other", used_s + age_s):
            assert len(list(tmp_path.glob("web/*.tar"))) == count


def test_a_touched_directory_does_not_alter_the_lower_layers(tmp_path) -> None:
    first, second = (flatten(tmp_path, BASE, [directory("app", mtime=time)]) for time in (1, 2))
    assert first.partition(b"base")[0] == second.partition(b"base")[0]
    with tarfile.open(fileobj=io.BytesIO(second)) as archive:
        assert archive.getmember("app").mtime == 2


@pytest.mark.parametrize("name", ["é\udcff", "a" * 99, "a" * 100, "a" * 101])
@pytest.mark.parametrize("mtime", [8**11 - 1, 8**11])
def test_headers_equal_those_of_tarfile(name, mtime) -> None:
    for member, _ in (
        file(name, b"a", uid=65535, mode=0o4755),
        directory(name),
        symlink(name, "a"),
    ):
        member.mtime = mtime
        assert encode_header(member) == member.tobuf(tarfile.GNU_FORMAT, "utf-8")


def test_unchanged_blocks_are_neither_compressed_nor_compared_again(tmp_path, monkeypatch) -> None:
    ident = Ident.parse("acme/web/1/20260101000000")
    key = generate_signing_pair("acme", "20260101000000")
    content = random.Random(0).randbytes(4099) * (3 * BLOCK // 4096)
    compressed, compress = [], Compressor.compress
    monkeypatch.setattr(
        Compressor, "compress", lambda *args: compressed.append(1) or compress(*args)
    )

    def pack(name: str, data: bytes, index="parts", hook=b"run") -> tuple[bytes, int]:
        (tree := tmp_path / name).mkdir()
        for path, text in {"IDENT": str(ident).encode(), "hook": hook, "root.tar": data}.items():
            (tree / path).write_bytes(text)
        out, parts = tree.with_suffix(".hart"), CompressedParts(tmp_path / index)
        examine = FileScanner(tree, ident, [b"/hab"], 0).examine_part
        options = {"mtime": 0, "level": None, "root": "/hab", "examine_part": examine}
        compressed.clear()
        write_package(tree, ident, out, key, PackageFormat.STEAD, previous_parts=parts, **options)
        parts.keep(out, find_parts_offset(out))
        return out.read_bytes(), len(compressed)

    old, _ = pack("old", content)
    clean, _ = pack("clean", content + b"new", "other", hook=b"RUN")
    assert pack("cached", content + b"new", hook=b"RUN") == (clean, 2)
    (tmp_path / "cached.hart").write_bytes(clean.swapcase())
    assert pack("damaged", content + b"new", hook=b"RUN") == (clean, 4)
    assert pack("shifted", content, hook=b"longer")[1] == 4

    patch = b"".join(generate_patch(io.BytesIO(old), io.BytesIO(clean)))
    assert patch.count(encode_copy(BLOCK)) == 2
    assert b"".join(restore_package(io.BytesIO(patch), tmp_path / "old")) == clean
