"""Tests for the files that are replicated to a service group through the ring (cluster).

File names arrive over the network, so both the sender and the receiver validate them.
"""

from __future__ import annotations

from pathlib import PurePosixPath

import pytest
from hypothesis import given
from hypothesis import strategies as st

from steadlib.errors import InputError, LimitError
from steadlib.limits import GROUP_FILE_MAX, RING_FILE_MAX
from steadlib.wire import encode
from supervisor.gossip.record_types import classify_key
from supervisor.model.groups.files import (
    FILE_NAME_MAX,
    FILE_NAME_PATTERN,
    RingFile,
    RingFiles,
    make_file_key,
    make_file_prefix,
    read,
    validate_file_name,
)
from tests.support.ring.records import WEB, config, make_record_store, put

UNSAFE_NAMES = {
    "the parent": "..",
    "path traversal": "../../etc/cron.d/x",
    "nested path traversal": "a/../../b",
    "absolute": "/etc/passwd",
    "a directory": "a/b",
    "trailing slash": "a/",
    "empty": "",
    "current directory": ".",
    "hidden": ".bashrc",
    "a NUL": "a\0b",
    "a NUL at the end": "tls.crt\0",
    "a newline": "a\nb",
    "a newline at the end": "a\n",
    "a control character": "a\x1b[2J",
    "a delete": "a\x7f",
    "backslash": "a\\b",
    "a drive": "c:x",
    "leading dash": "-rf",
    "a blank": "a b",
    "command substitution": "$(reboot)",
    "another alphabet's look-alike": "tls\u2024crt",
    "a fullwidth slash": "a\uff0fb",
    "right-to-left override": "a\u202eb",
    "lone surrogate": "a\udcff",
    "a home": "~/x",
    "longer than the ring's keys": "a" * (FILE_NAME_MAX + 1),
    "longer than NAME_MAX": "a" * 256,
}


@pytest.mark.parametrize("name", UNSAFE_NAMES.values(), ids=UNSAFE_NAMES.keys())
def test_unsafe_file_name_is_rejected(name: str) -> None:
    with pytest.raises(InputError):
        validate_file_name(name)


@pytest.mark.parametrize(
    "name",
    ["tls.crt", "a", "A-B_c+d@e~", "a..b", "x.", "~", "a" * FILE_NAME_MAX, "README", "readme"],
)
def test_plain_file_name_is_accepted_unchanged(name: str) -> None:
    """Names that differ in case are different files."""
    assert validate_file_name(name) == name
    assert classify_key(make_file_key(WEB, name)) is not None, "must be a valid record key"


@given(st.text(max_size=12) | st.text("./\\-~ a\0", max_size=8))
def test_accepted_name_cannot_escape_its_directory(name: str) -> None:
    try:
        validate_file_name(name)
    except InputError:
        return
    path = PurePosixPath("/svc/web/files") / name
    assert path.parent == PurePosixPath("/svc/web/files")
    assert path.name == name
    assert name.isprintable()
    assert name.isascii()


@pytest.mark.parametrize("name", UNSAFE_NAMES.values(), ids=UNSAFE_NAMES.keys())
def test_receiver_also_rejects_unsafe_names(name: str) -> None:
    """The host that writes the file does not rely on the sender's validation."""
    record = put(
        make_record_store(),
        make_file_key(WEB, "x"),
        RingFile(name="x", revision=1, data=b"data").encode_body(),
    )
    with pytest.raises(InputError):
        read(record._replace(key=f"{make_file_prefix(WEB)}{name}"))


@pytest.mark.parametrize(
    "body",
    [
        b"",
        b"\xc1",
        encode(7),
        encode({}),
        encode({"data": "text"}),
        encode({"data": bytes(GROUP_FILE_MAX + 1)}),
        bytes(RING_FILE_MAX + 1),
    ],
)
def test_malformed_body_is_rejected(body: bytes) -> None:
    record = put(make_record_store(), make_file_key(WEB, "x"), b"")
    with pytest.raises(InputError):
        read(record._replace(body=body))


def test_the_largest_file_fits_a_record_with_its_envelope() -> None:
    assert (
        len(
            RingFile(
                name="x", revision=1, data=bytes(GROUP_FILE_MAX), by="ü" * 300, at=1e10
            ).encode_body()
        )
        <= RING_FILE_MAX
    )
    with pytest.raises(LimitError):
        RingFile(name="x", revision=1, data=bytes(GROUP_FILE_MAX + 1)).encode_body()


def test_group_files_reflect_the_ring_records() -> None:
    records = make_record_store()
    files = RingFiles(records)
    assert files.files(WEB) == ([], [])  # No files and no errors.
    assert files.revision(WEB, "b") == 0
    assert dict(files.records(WEB)) == {}
    for name in ("b", "a"):
        put(
            records,
            make_file_key(WEB, name),
            RingFile(name=name, revision=1, data=name.encode(), by="ann", at=2.5).encode_body(),
        )
    config(records, "x = 1\n")
    group_files, errors = files.files(WEB)
    assert [(file.name, file.data, file.revision, file.by, file.at) for file in group_files] == [
        ("a", b"a", 1, "ann", 2.5),
        ("b", b"b", 1, "ann", 2.5),
    ]
    assert errors == []
    before = files.records(WEB)
    config(records, "x = 2\n")
    assert files.records(WEB) == before, "configuration must not affect files"
    # A record without a body deletes the file and counts as its second revision.
    put(records, make_file_key(WEB, "b"), None)
    assert (list(files.records(WEB)), files.revision(WEB, "b")) == (["a"], 2)


def test_invalid_file_does_not_hide_valid_files() -> None:
    records = make_record_store()
    put(records, make_file_key(WEB, "bad"), b"\xc1")
    put(
        records,
        make_file_key(WEB, "good"),
        RingFile(name="good", revision=1, data=b"").encode_body(),
    )
    group_files, errors = RingFiles(records).files(WEB)
    assert [file.name for file in group_files] == ["good"]
    assert len(errors) == 1
    assert "file/bad" in errors[0]


@given(st.from_regex(FILE_NAME_PATTERN, fullmatch=True))
def test_valid_file_names_are_valid_record_keys(name: str) -> None:
    """The two rules are defined separately and must agree."""
    is_valid_key = classify_key(f"{make_file_prefix(WEB)}{name}") is not None
    assert is_valid_key is (len(name) <= FILE_NAME_MAX)
