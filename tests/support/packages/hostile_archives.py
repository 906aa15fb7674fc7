"""Build malformed and malicious tar archives byte by byte, which `tarfile` cannot do."""

from __future__ import annotations

import lzma
from dataclasses import dataclass, field
from pathlib import Path

from hart.ident import Ident

IDENT = Ident("acme", "web", "1.0", "20260102030405")
RELEASE_DIR = f"hab/pkgs/{IDENT}/"
POSIX, GNU = b"ustar\x0000", b"ustar  \x00"


def tar_header(
    name: bytes | str,
    kind: bytes = b"0",
    *,
    size: int = 0,
    link: bytes | str = b"",
    mode: bytes = b"0000644\0",
    size_field: bytes | None = None,
    mtime: bytes = b"00000000000\0",
    magic: bytes = GNU,
    checksum: bytes | None = None,
    prefix: bytes = b"",
) -> bytes:
    """Return a 512-byte tar header without validating any field."""
    raw, target = (value.encode() if isinstance(value, str) else value for value in (name, link))
    fields = [
        raw[:100].ljust(100, b"\0"),
        mode,
        b"0000765\0" * 2,  # An arbitrary UID and GID, which extraction must ignore.
        size_field or b"%011o\0" % size,
        mtime,
        b" " * 8,
        kind,
        target[:100].ljust(100, b"\0"),
        magic,
        b"evil".ljust(32, b"\0") * 2,
        b"0000000\0" * 2,
        prefix.ljust(167, b"\0"),
    ]
    header = b"".join(fields)
    assert len(header) == 512, len(header)
    return header[:148] + (checksum or b"%06o\0 " % sum(header)) + header[156:]


def pad_to_block(data: bytes) -> bytes:
    return data + bytes(-len(data) % 512)


def file(name: bytes | str, data: bytes = b"x", **fields: object) -> bytes:
    return tar_header(name, b"0", size=len(data), **fields) + pad_to_block(data)  # type: ignore[arg-type]


def directory(name: bytes | str, mode: bytes = b"0000755\0") -> bytes:
    return tar_header(name, b"5", mode=mode)


def symlink(name: bytes | str, target: bytes | str) -> bytes:
    return long_header(b"K", target) + tar_header(name, b"2", link=target)


def hard_link(name: bytes | str, target: bytes | str) -> bytes:
    return tar_header(name, b"1", link=target)


def long_header(kind: bytes, value: bytes | str) -> bytes:
    """Return a GNU long-name (L) or long-link (K) header, or nothing if the value is short."""
    raw = value.encode() if isinstance(value, str) else value
    return (
        b""
        if len(raw) <= 100
        else tar_header("././@LongLink", kind, size=len(raw) + 1) + pad_to_block(raw + b"\0")
    )


def long_file(name: bytes | str, data: bytes = b"x") -> bytes:
    return long_header(b"L", name) + file(name, data)


def pax(records: dict[str, str | bytes], kind: bytes = b"x") -> bytes:
    data = b"".join(pax_record(key, value) for key, value in records.items())
    return tar_header("pax", kind, size=len(data), magic=POSIX) + pad_to_block(data)


def pax_record(key: str, value: str | bytes) -> bytes:
    body = (
        b" " + key.encode() + b"=" + (value.encode() if isinstance(value, str) else value) + b"\n"
    )
    length = len(body)
    while len(b"%d" % length) + len(body) != length:
        length = len(b"%d" % length) + len(body)
    return b"%d" % length + body


def archive(*members: bytes, end: bytes = bytes(1024), tail: bytes = b"") -> bytes:
    """Compress the members and the `end` marker into one xz stream, and append `tail`."""
    return lzma.compress(b"".join(members) + end, preset=0) + tail


@dataclass
class Canary:
    """Files outside the extraction directory whose content, mode and mtime must not change."""

    paths: list[Path] = field(default_factory=list)
    before: dict[Path, tuple[bytes, int, int]] = field(default_factory=dict)

    def add(self, path: Path) -> Path:
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(b"untouched")
        path.chmod(0o640)
        self.paths.append(path)
        return path

    def snapshot(self) -> dict[Path, tuple[bytes, int, int]]:
        return {
            path: (path.read_bytes(), path.stat().st_mode, path.stat().st_mtime_ns)
            for path in self.paths
        }


def list_tree(top: Path) -> set[str]:
    return {str(path.relative_to(top)) for path in top.rglob("*")}
