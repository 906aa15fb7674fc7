"""Tests for the multithreaded xz reader and writer.

Data written with `apart=True` is compressed as an independent part. `CompressedParts` records these
parts so that the next build can copy them from the previous archive.
"""

from __future__ import annotations

import io
import lzma
import os
import random
import subprocess

import pytest

from hart.archive import compressed_parts, xz_writer
from hart.archive.compressed_parts import CompressedParts
from hart.archive.members import DEFAULT
from hart.archive.xz_blocks import read_blocks
from hart.archive.xz_reader import XzReader
from hart.archive.xz_writer import XzWriter
from steadlib.errors import FormatError, LimitError, SteadError

DATA = random.Random(1).randbytes(1000) * 300 + b"end"  # 300,003 bytes.


@pytest.fixture(autouse=True)
def small_blocks(monkeypatch):
    monkeypatch.setattr(xz_writer, "BLOCK", 100_000)
    monkeypatch.setattr(xz_writer, "PART", 30_000)


@pytest.fixture
def two_cores(monkeypatch):
    monkeypatch.setattr(os, "sched_getaffinity", lambda _: {0, 1})


def write_xz(data=DATA, level=0, parts=None):
    """Compress `data` in chunks, marking every third chunk as a reusable part."""
    out = io.BytesIO()
    with XzWriter(out, level, parts) as writer:
        for offset in range(0, len(data), 7777):
            writer.write(data[offset : offset + 7777], apart=offset % 3 == 0)
        writer.finish()
    assert (writer.given, writer.written) == (len(data), len(out.getvalue()))
    return out.getvalue()


def read_xz(stream, blocks=None):
    """Decompress in parallel using the stream's block index, or sequentially if `blocks` is ()."""
    source = io.BytesIO(stream)
    reader = XzReader(
        source, DEFAULT, thing="it", blocks=read_blocks(source) if blocks is None else blocks
    )
    return b"".join(iter(lambda: reader.read(1 << 20).tobytes(), b""))


@pytest.mark.parametrize("data", [b"x", DATA[:100_000], DATA[:100_001], DATA])
def test_lzma_module_and_xz_command_read_the_output(data):
    stream = write_xz(data)
    assert lzma.decompress(stream) == data
    assert (
        subprocess.run(["xz", "-dc", "-T2"], input=stream, capture_output=True, check=True).stdout
        == data
    )
    # A short remainder does not get a block of its own.
    assert len(read_blocks(io.BytesIO(stream))) == max(1, len(data) // 100_000)


def test_output_does_not_depend_on_cpu_count(monkeypatch):
    outputs = set()
    for cores in (1, 2, 7):
        monkeypatch.setattr(os, "sched_getaffinity", lambda _, cores=cores: set(range(cores)))
        outputs.add(write_xz())
    assert len(outputs) == 1


def test_parallel_and_sequential_reads_agree(two_cores):
    stream = write_xz()
    assert len(read_blocks(io.BytesIO(stream))) == 3
    assert read_xz(stream) == read_xz(stream, blocks=()) == DATA


def test_multi_block_output_of_the_xz_command_is_read(two_cores):
    stream = subprocess.run(
        ["xz", "-T2", "--block-size=50000"], input=DATA, capture_output=True, check=True
    ).stdout
    assert len(read_blocks(io.BytesIO(stream))) == 7  # Six full blocks and three more bytes.
    assert read_xz(stream) == DATA


@pytest.mark.slow
def test_damaged_streams_are_refused(two_cores):
    for blocks in (None, ()):
        assert_damage_is_detected(blocks)


def assert_damage_is_detected(blocks):
    stream = write_xz()
    for offset in [
        *range(40),
        *range(40, len(stream) - 60, 97),
        *range(len(stream) - 60, len(stream)),
    ]:
        for damaged in (
            stream[:offset],
            stream[:offset] + bytes([stream[offset] ^ 4]) + stream[offset + 1 :],
        ):
            with pytest.raises(SteadError) as caught:
                read_xz(damaged, blocks)
            assert isinstance(caught.value, FormatError | LimitError)
    with pytest.raises(FormatError):
        read_xz(stream + b"more", blocks)


def test_a_block_that_changes_after_the_index_was_read_is_refused(two_cores):
    stream = write_xz()
    blocks = read_blocks(io.BytesIO(stream))
    for other in (
        write_xz(DATA + b"!"),
        write_xz(DATA[:250_000]),
        stream[:-1] + b"?",
        stream + b"?",
    ):
        with pytest.raises(FormatError, match="damaged"):
            read_xz(other, blocks)


def test_an_empty_file_has_no_blocks():
    assert read_blocks(io.BytesIO(b"")) == read_blocks(io.BytesIO(b"short")) == []


@pytest.fixture
def compressed(monkeypatch):
    """Record each part that the writer actually compresses."""
    parts, compress = [], XzWriter._compress
    monkeypatch.setattr(
        XzWriter, "_compress", lambda self, part: parts.append(part) or compress(self, part)
    )
    return parts


def test_parts_of_the_previous_archive_are_reused(tmp_path, compressed):
    """Reuse does not change the output.

    If the old archive or its index is damaged or missing, the parts are compressed again.
    """
    changed = b"?" + DATA[1:]
    archive, expected = tmp_path / "archive", write_xz(changed)
    parts = CompressedParts(tmp_path / "parts")
    archive.write_bytes(b"head" + write_xz(parts=parts))
    parts.keep(archive, header_size=4)

    def count_recompressed_parts():
        compressed.clear()
        assert write_xz(changed, parts=CompressedParts(tmp_path / "parts")) == expected
        return sum(part.apart for part in compressed)

    # Of the 13 reusable parts, only the one with the changed byte is compressed again.
    assert count_recompressed_parts() == 1
    parts.keep(archive, header_size=0)  # The wrong size makes every recorded offset invalid.
    assert count_recompressed_parts() > 10
    archive.unlink()
    assert count_recompressed_parts() > 10
    (tmp_path / "parts").write_bytes(b"no list")
    assert count_recompressed_parts() > 10


def test_changed_level_or_library_prevents_reuse(tmp_path, compressed, monkeypatch):
    parts = CompressedParts(tmp_path / "parts")
    (tmp_path / "archive").write_bytes(write_xz(parts=parts))
    parts.keep(tmp_path / "archive", header_size=0)
    # The first round changes the level. The second has the original level but another library.
    for level in (1, 0):
        compressed.clear()
        assert write_xz(level=level, parts=CompressedParts(tmp_path / "parts")) == write_xz(
            level=level
        )
        # Both calls compressed their 13 reusable parts. With reuse, only one call would have.
        assert sum(part.apart for part in compressed) > 20
        monkeypatch.setattr(compressed_parts, "identify_library", lambda: "another")


def test_incompressible_data_is_stored_uncompressed():
    """Such data is the slowest to compress and does not shrink."""
    noise = random.Random(2).randbytes(xz_writer.STORED_MAX + 1)  # Smaller parts are not sampled.
    out = io.BytesIO()
    with XzWriter(out, 0) as writer:
        writer.write(noise, apart=True)
        writer.write(DATA, apart=True)
        writer.finish()
    assert lzma.decompress(out.getvalue()) == noise + DATA
    # The compressor would have split the noise into chunks of other sizes.
    assert xz_writer.stored(noise) in out.getvalue()
    assert len(out.getvalue()) < len(noise) + len(DATA) / 10
