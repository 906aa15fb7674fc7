"""Tests for the on-disk process records of the holder, the parent process of all services.

`load()` returns (records by service name, warnings), and `load_supervisor()` returns (record,
warning).
"""

from __future__ import annotations

import json
import os
import resource
from dataclasses import replace
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from supervisor.holder.protocol import HeldProcess
from supervisor.holder.registry import (
    NewerRecordError,
    ProcessRecord,
    Registry,
    as_adopted,
    as_exited,
    as_ready,
    decode_record,
    encode_record,
    rename_record,
)
from supervisor.holder.state_format import MARKER_CONTENT, MARKER_NAME

HELD = HeldProcess(
    service="web", start_id="ab", pid=7, boot_id="b", start_time=9, started_at=1.5, running=True
)
RECORD = ProcessRecord(
    process_info=HELD,
    log_path="/var/web.log",
    argv=["/bin/web"],
    cgroup_paths=["/sys/fs/cgroup/pids/stead-1/web.1"],
)


def test_a_saved_record_is_loaded_and_a_dropped_one_is_not(tmp_path: Path) -> None:
    """Dropping a record twice is not an error."""
    registry = Registry(str(tmp_path))
    registry.save(RECORD)
    registry.save_supervisor(RECORD)
    assert Registry(str(tmp_path)).load() == ({"web": RECORD}, [])
    assert registry.load_supervisor() == (RECORD, "")
    for _ in range(2):
        registry.drop("web")
        registry.drop_supervisor()
    assert registry.load() == ({}, [])
    assert registry.load_supervisor() == (None, "")


def test_fields_of_a_newer_holder_survive_a_rewrite(tmp_path: Path) -> None:
    """A temporary downgrade must not lose data."""
    data = {**json.loads(encode_record(RECORD)), "colour": "blue"}
    record = decode_record(json.dumps(data).encode())
    registry = Registry(str(tmp_path))
    registry.save(as_exited(record, code=3))
    saved = json.loads((tmp_path / "held" / "web.json").read_bytes())
    assert (saved["colour"], saved["held"]["code"], saved["held"]["running"]) == ("blue", 3, False)


def test_exit_overwrites_the_record_in_place(tmp_path: Path) -> None:
    """A new file that has not been synced would be empty after a power failure."""
    registry = Registry(str(tmp_path))
    registry.save(RECORD)
    path = tmp_path / "held" / "web.json"
    inode = path.stat().st_ino
    for cause in ("out of memory " * 20, ""):
        ended = as_exited(RECORD, code=1, cause=cause)
        registry.save(ended, durable=False)
        assert (registry.load(), path.stat().st_ino) == (({"web": ended}, []), inode)
    registry.drop("web")
    registry.save(RECORD, durable=False)
    assert registry.load() == ({"web": RECORD}, [])


def test_corrupt_records_are_deleted_after_the_retention_period(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The record of a service whose name merely resembles a corrupt file is kept."""
    registry = Registry(str(tmp_path))
    lookalike = replace(RECORD, process_info=replace(HELD, service="web.json.corrupt-1"))
    registry.save(lookalike)
    for path in (tmp_path / "held" / "web.json", tmp_path / "supervisor.json"):
        path.write_bytes(b"{")
    assert len(registry.load()[1]) == 1
    assert "renamed to" in registry.load_supervisor()[1]
    assert len(list(tmp_path.rglob("*.corrupt-1"))) == 2
    assert registry.load() == ({"web.json.corrupt-1": lookalike}, [])
    assert len(list(tmp_path.rglob("*.corrupt-1"))) == 2
    # The corrupt files have been kept so far. Now let their retention period expire.
    monkeypatch.setattr("supervisor.holder.registry.CORRUPT_RECORD_RETENTION_S", -1.0)
    assert registry.load() == ({"web.json.corrupt-1": lookalike}, [])
    assert list(tmp_path.rglob("*.corrupt-1")) == []


def test_failed_write_keeps_the_old_record_and_leaves_no_temporary_file(tmp_path: Path) -> None:
    registry = Registry(str(tmp_path))
    registry.save(RECORD)
    before = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (100, before[1]))
    try:
        with pytest.raises(OSError, match="too large"):
            registry.save(as_exited(RECORD, code=1))
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, before)
    assert registry.load() == ({"web": RECORD}, [])
    assert [path.name for path in (tmp_path / "held").iterdir()] == ["web.json"]


def test_readiness_fields_round_trip_and_are_optional(tmp_path: Path) -> None:
    """Records written by older holders lack these fields."""
    record = as_ready(replace(RECORD, notify_socket_path="/run/n", ready_pipe="/log.ready", uid=7))
    assert decode_record(encode_record(record)) == record
    old = json.loads(encode_record(RECORD))
    for name in ("notify", "ready_pipe", "uid"):
        del old[name]
    del old["held"]["ready"]
    assert decode_record(json.dumps(old).encode()) == RECORD
    for bad in ({"notify": "n"}, {"ready_pipe": 1}, {"uid": -1}, {"uid": True}):
        with pytest.raises(ValueError, match="invalid value"):
            decode_record(json.dumps(old | bad).encode())


def test_a_record_of_a_newer_format_is_refused_with_its_path(tmp_path: Path) -> None:
    """Dropping the record could start a duplicate of its process."""
    registry = Registry(str(tmp_path))
    (tmp_path / "held" / "web.json").write_text('{"format": 2}')
    with pytest.raises(NewerRecordError, match=r"web\.json: has format 2"):
        registry.load()
    assert (tmp_path / "held" / "web.json").exists()


@pytest.mark.parametrize(
    "content",
    [b"", b"\0" * 300, b"[]", b'{"format": 1}', b"[" * 200_000, encode_record(RECORD)[:-20]],
)
def test_corrupt_record_is_moved_aside_and_reported(tmp_path: Path, content: bytes) -> None:
    """Corruption must not cause a crash loop, and every corrupt file is kept for inspection."""
    registry = Registry(str(tmp_path))
    for number in (1, 2):
        (tmp_path / "held" / "web.json").write_bytes(content)
        records, warnings = registry.load()
        assert records == {}
        assert len(warnings) == 1
        assert (tmp_path / "held" / f"web.json.corrupt-{number}").read_bytes() == content


def test_a_record_under_another_services_name_is_corrupt(tmp_path: Path) -> None:
    """A copied file must not make one process two services."""
    registry = Registry(str(tmp_path))
    (tmp_path / "held" / "api.json").write_bytes(encode_record(RECORD))
    records, warnings = registry.load()
    assert records == {}
    assert "belongs to another service" in warnings[0]


@pytest.mark.parametrize("interrupted_call", ["", "rename", "link"])
def test_promote_renames_records_on_a_full_disk(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, interrupted_call: str
) -> None:
    """Promotion renames `web` to `web._former`, and the new instance `web._next` to `web`.

    If the holder is killed before either step, each process still has exactly one name.
    """
    registry, next_process = (
        Registry(str(tmp_path)),
        replace(HELD, service="web._next", start_id="cd"),
    )
    old, new = RECORD, replace(RECORD, process_info=next_process)
    registry.save(old)
    registry.save(new)
    for name in ("web", "web._next", "web._former"):
        (tmp_path / "held" / f"{name}.json.tmp").mkdir()  # Block the creation of new records.
    if interrupted_call:
        monkeypatch.setattr(
            os,
            interrupted_call,
            # This lambda raises InterruptedError.
            lambda *_: (_ for _ in ()).throw(InterruptedError(interrupted_call)),
        )
        with pytest.raises(InterruptedError):
            registry.promote("web", by="web._next", former="web._former")
        assert registry.load() == ({"web": old, "web._next": new}, [])
        return
    registry.promote("web", by="web._next", former="web._former")
    assert registry.load() == (
        {"web": rename_record(new, "web"), "web._former": rename_record(old, "web._former")},
        [],
    )


def test_leftover_temporary_file_is_ignored(tmp_path: Path) -> None:
    registry = Registry(str(tmp_path))
    registry.save(RECORD)
    (tmp_path / "held" / "web.json.tmp").write_bytes(b'{"form')
    assert registry.load() == ({"web": RECORD}, [])
    registry.save(as_adopted(RECORD))
    assert registry.load()[0]["web"].process_info.adopted


def test_existing_supervisor_record_can_be_replaced_on_a_full_disk(tmp_path: Path) -> None:
    """Only the first record needs free space, so the supervisor can restart when the disk is
    full.
    """
    registry = Registry(str(tmp_path))
    (tmp_path / "supervisor.json.tmp").mkdir()  # Block the creation of new records.
    with pytest.raises(OSError, match="directory"):
        registry.save_supervisor(RECORD)
    (tmp_path / "supervisor.json.tmp").rmdir()
    registry.save_supervisor(replace(RECORD, argv=["/bin/web", "--long", "x" * 500]))
    (tmp_path / "supervisor.json.tmp").mkdir()
    registry.save_supervisor(RECORD)
    assert registry.load_supervisor() == (RECORD, "")


@given(
    st.binary(max_size=100)
    | st.integers(0, len(encode_record(RECORD))).map(lambda cut: encode_record(RECORD)[:cut])
)
def test_decoding_arbitrary_bytes_raises_only_expected_errors(data: bytes) -> None:
    try:
        decode_record(data)
    except ValueError, NewerRecordError:
        return
    assert data.strip() == encode_record(RECORD).strip()


def test_the_marker_of_a_locked_ring_is_accepted_and_a_newer_one_is_refused(tmp_path: Path) -> None:
    """The marker is a file of format 2 among the records, which older holders refuse."""
    registry, marker = Registry(str(tmp_path)), tmp_path / "held" / MARKER_NAME
    marker.write_bytes(MARKER_CONTENT)
    registry.check_formats()
    assert registry.load() == ({}, [])
    marker.write_text('{"format": 3}')
    for read in (registry.check_formats, registry.load):
        with pytest.raises(NewerRecordError):
            read()


def test_exit_without_code_or_signal_has_unknown_status() -> None:
    """Init reaps adopted processes, so the holder never sees their exit status."""
    assert as_exited(RECORD).process_info.unknown
    assert not as_exited(RECORD, signal=9).process_info.unknown
