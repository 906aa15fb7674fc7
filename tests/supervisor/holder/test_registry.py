"""Records on disk: whole or old, never half; what cannot be read is kept aside."""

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
    """Save, load, drop; dropping twice is no error."""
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
    """An older holder in between loses nothing of a newer one's record."""
    data = {**json.loads(encode_record(RECORD)), "colour": "blue"}
    record = decode_record(json.dumps(data).encode())
    registry = Registry(str(tmp_path))
    registry.save(as_exited(record, code=3))
    saved = json.loads((tmp_path / "held" / "web.json").read_bytes())
    assert (saved["colour"], saved["held"]["code"], saved["held"]["running"]) == ("blue", 3, False)


def test_an_end_is_written_over_the_record_of_the_start(tmp_path: Path) -> None:
    """In the room that a flush has given it: a new file whose data was not flushed is empty after a
    loss of power.
    """
    registry = Registry(str(tmp_path))
    registry.save(RECORD)
    path = tmp_path / "held" / "web.json"
    file = path.stat().st_ino
    for cause in ("out of memory " * 20, ""):
        ended = as_exited(RECORD, code=1, cause=cause)
        registry.save(ended, durable=False)
        assert (registry.load(), path.stat().st_ino) == (({"web": ended}, []), file)
    registry.drop("web")
    registry.save(RECORD, durable=False)
    assert registry.load() == ({"web": RECORD}, [])


def test_what_was_moved_aside_is_removed_after_a_month(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """And not a record of a service with such a name."""
    registry = Registry(str(tmp_path))
    odd = replace(RECORD, process_info=replace(HELD, service="web.json.corrupt-1"))
    registry.save(odd)
    for path in (tmp_path / "held" / "web.json", tmp_path / "supervisor.json"):
        path.write_bytes(b"{")
    assert len(registry.load()[1]) == 1
    assert "renamed to" in registry.load_supervisor()[1]
    assert len(list(tmp_path.rglob("*.corrupt-1"))) == 2
    assert registry.load() == ({"web.json.corrupt-1": odd}, [])
    assert len(list(tmp_path.rglob("*.corrupt-1"))) == 2
    monkeypatch.setattr("supervisor.holder.registry.CORRUPT_RECORD_RETENTION_S", -1.0)
    assert registry.load() == ({"web.json.corrupt-1": odd}, [])
    assert list(tmp_path.rglob("*.corrupt-1")) == []


def test_a_write_that_fails_leaves_the_old_record_and_nothing_beside_it(tmp_path: Path) -> None:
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


def test_readiness_is_kept_and_an_older_holders_record_has_none(tmp_path: Path) -> None:
    """Where its end is, whose word counts, and that it was given."""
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
    """Dropping it could start a second copy of what it holds."""
    registry = Registry(str(tmp_path))
    (tmp_path / "held" / "web.json").write_text('{"format": 2}')
    with pytest.raises(NewerRecordError, match=r"web\.json: has format 2"):
        registry.load()
    assert (tmp_path / "held" / "web.json").exists()


@pytest.mark.parametrize(
    "content",
    [b"", b"\0" * 300, b"[]", b'{"format": 1}', b"[" * 200_000, encode_record(RECORD)[:-20]],
)
def test_a_corrupt_record_is_moved_aside_and_said(tmp_path: Path, content: bytes) -> None:
    """Never a crash loop; the bytes stay for a person, also the second time."""
    registry = Registry(str(tmp_path))
    for number in (1, 2):
        (tmp_path / "held" / "web.json").write_bytes(content)
        records, complaints = registry.load()
        assert records == {}
        assert len(complaints) == 1
        assert (tmp_path / "held" / f"web.json.corrupt-{number}").read_bytes() == content


def test_a_record_under_another_services_name_is_corrupt(tmp_path: Path) -> None:
    """A copied file must not make one process two services."""
    registry = Registry(str(tmp_path))
    (tmp_path / "held" / "api.json").write_bytes(encode_record(RECORD))
    records, complaints = registry.load()
    assert records == {}
    assert "belongs to another service" in complaints[0]


@pytest.mark.parametrize("killed", ["", "rename", "link"])
def test_two_records_change_their_names_without_room_on_the_disk(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, killed: str
) -> None:
    """Also when the holder is killed before one of the steps: each process has one name."""
    registry, later = Registry(str(tmp_path)), replace(HELD, service="web._next", start_id="cd")
    old, new = RECORD, replace(RECORD, process_info=later)
    registry.save(old)
    registry.save(new)
    for name in ("web", "web._next", "web._former"):
        (tmp_path / "held" / f"{name}.json.tmp").mkdir()  # no new file can be made
    if killed:
        monkeypatch.setattr(os, killed, lambda *_: (_ for _ in ()).throw(InterruptedError(killed)))
        with pytest.raises(InterruptedError):
            registry.promote("web", by="web._next", former="web._former")
        assert registry.load() == ({"web": old, "web._next": new}, [])
        return
    registry.promote("web", by="web._next", former="web._former")
    assert registry.load() == (
        {"web": rename_record(new, "web"), "web._former": rename_record(old, "web._former")},
        [],
    )


def test_what_a_crash_leaves_of_a_write_is_no_record(tmp_path: Path) -> None:
    """The temporary beside a record is neither read nor in the way."""
    registry = Registry(str(tmp_path))
    registry.save(RECORD)
    (tmp_path / "held" / "web.json.tmp").write_bytes(b'{"form')
    assert registry.load() == ({"web": RECORD}, [])
    registry.save(as_adopted(RECORD))
    assert registry.load()[0]["web"].process_info.adopted


def test_the_supervisors_record_needs_no_room_where_one_was_before(tmp_path: Path) -> None:
    """On a full disk a new supervisor is started, and recorded in the place of the one before; the
    first one has no place yet.
    """
    registry = Registry(str(tmp_path))
    (tmp_path / "supervisor.json.tmp").mkdir()  # no new file can be made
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
def test_arbitrary_bytes_are_a_record_or_one_of_two_errors(data: bytes) -> None:
    """Nothing else may come out."""
    try:
        decode_record(data)
    except (ValueError, NewerRecordError):
        return
    assert data.strip() == encode_record(RECORD).strip()


def test_the_marker_of_a_locked_ring_is_accepted_and_a_newer_one_is_refused(tmp_path: Path) -> None:
    registry, marker = Registry(str(tmp_path)), tmp_path / "held" / MARKER_NAME
    marker.write_bytes(MARKER_CONTENT)
    registry.check_formats()
    assert registry.load() == ({}, [])
    marker.write_text('{"format": 3}')
    for read in (registry.check_formats, registry.load):
        with pytest.raises(NewerRecordError):
            read()


def test_an_end_without_code_and_signal_is_unknown() -> None:
    """An adopted process's status went to init."""
    assert as_exited(RECORD).process_info.unknown
    assert not as_exited(RECORD, signal=9).process_info.unknown
