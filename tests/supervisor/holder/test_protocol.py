"""Tests for the JSON-lines protocol between the supervisor and its parent process, the holder."""

from __future__ import annotations

import json
from dataclasses import replace
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from steadlib.limits import HOLDER_SERVICES_MAX
from supervisor.holder import protocol
from supervisor.holder.protocol import HeldProcess, StartRequest

HELD = HeldProcess(
    service="web", start_id="ab", pid=7, boot_id="b", start_time=9, started_at=1.5, running=True
)
REQUEST = StartRequest(argv=["/bin/web", "-x"], env={"A": "b"}, cwd="/", log="/var/web.log")
JSON = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats() | st.text(max_size=5),
    lambda inner: (
        st.lists(inner, max_size=3) | st.dictionaries(st.text(max_size=5), inner, max_size=3)
    ),
    max_leaves=8,
)


@given(st.binary(max_size=200))
def test_decoding_arbitrary_bytes_raises_only_value_error(line: bytes) -> None:
    """Any other exception would crash the holder."""
    for parse in (protocol.decode, protocol.decode_request):
        try:
            parse(line)
        except ValueError:
            continue


def test_deeply_nested_message_raises_value_error() -> None:
    """The JSON parser's RecursionError must not escape."""
    with pytest.raises(ValueError, match="nested too deep"):
        protocol.decode(b"[" * 200_000)


@given(
    st.dictionaries(
        st.sampled_from([*protocol.to_dict(HELD), *protocol.to_dict(REQUEST), "x"]), JSON
    )
)
def test_parsing_arbitrary_objects_raises_only_value_error(value: dict[str, Any]) -> None:
    """Invalid fields must be rejected during parsing rather than fail later."""
    for parse, valid in (
        (protocol.parse_held_process, HELD),
        (protocol.parse_start_request, REQUEST),
    ):
        try:
            parse(protocol.to_dict(valid) | value)
        except ValueError:
            continue


@given(
    st.text(alphabet=st.characters(exclude_characters="\0", exclude_categories=["Cs"])),
    st.integers(0, 2**31),
)
def test_start_request_round_trips(text: str, number: int) -> None:
    request = StartRequest(
        argv=["/x", text], env={"A": text}, cwd="/", log="/l", uid=number, gid=None, groups=[number]
    )
    _, _, message = protocol.decode_request(
        protocol.encode_request(1, "start", {"start": protocol.to_dict(request)})[:-1]
    )
    assert protocol.parse_start_request(message["start"]) == request


@pytest.mark.parametrize("text", ["д" * 100_000, "界" * 60_000, '"' * 100_000])
def test_long_arguments_fit_in_a_message_after_encoding(text: str) -> None:
    """Escaping must not push an argument that the kernel accepts over the message size limit."""
    line = protocol.encode_request(
        1, "start", {"start": protocol.to_dict(replace(REQUEST, argv=["/x", text]))}
    )
    assert protocol.parse_start_request(protocol.decode(line)["start"]).argv == ["/x", text]


def test_largest_process_list_fits_in_one_message() -> None:
    """Descriptive fields are truncated if necessary, but every process is listed."""
    texts = {
        "cause": "out of memory " * 20,
        "containment": "session only: " + "/x" * 100,
        # `less` lists the limits that could not be applied.
        "less": ["no limit: " + "/группа" * 200] * 5,
    }
    processes = [
        replace(HELD, service=f"{number:x<200}", start_id="a" * 32, boot_id="b" * 36, **texts)
        for number in range(HOLDER_SERVICES_MAX)
    ]
    line = protocol.encode(
        {"id": 2**40, "ok": True, "held": protocol.serialize_processes(processes)}
    )
    decoded = [protocol.parse_held_process(process) for process in protocol.decode(line)["held"]]
    assert [replace(process, cause="", containment="", less=[]) for process in decoded] == [
        replace(process, cause="", containment="", less=[]) for process in processes
    ]
    assert all(process.less for process in decoded), "missing limits must still be reported"
    assert protocol.serialize_processes(processes[:5]) == [
        protocol.to_dict(process) for process in processes[:5]
    ], "a short list must not be truncated"


@pytest.mark.parametrize(
    "bad",
    [
        # The path must be absolute, the descriptor must be from 3 to 255, and only one may be set.
        {"notify": "run/n"},
        {"notify_fd": 2},
        {"notify_fd": 256},
        {"notify_fd": True},
        {"notify": "/n", "notify_fd": 3},
    ],
)
def test_invalid_notify_settings_are_rejected(bad: dict[str, object]) -> None:
    with pytest.raises(ValueError, match="notify"):
        protocol.parse_start_request(protocol.to_dict(REQUEST) | bad)


def test_non_utf8_file_name_round_trips() -> None:
    """Undecodable bytes are sent as surrogate escapes."""
    request = StartRequest(argv=["/bin/\udcff"], env={}, cwd="/", log="/l")
    assert (
        protocol.parse_start_request(json.loads(json.dumps(protocol.to_dict(request)))) == request
    )


@pytest.mark.parametrize(
    ("field", "value"),
    [
        ("argv", []),
        ("argv", ["web"]),
        ("argv", ["/bin/web\0"]),
        ("argv", ["/bin/\ud800"]),
        ("env", {"A=B": "c"}),
        ("env", {"": "c"}),
        ("env", {"A": "\0"}),
        ("cwd", "relative"),
        ("log", "relative"),
        ("uid", -1),
        ("uid", True),
        ("groups", ["0"]),
        ("owner", [0]),
        ("umask", 0o1000),
        # Each step of a file system view needs three strings.
        ("view", [["hide", "/home"]]),
        ("view", [["hide", "", "/home\0"]]),
        ("other", 1),  # An unknown field.
    ],
)
def test_invalid_start_request_is_rejected(field: str, value: object) -> None:
    """Values that the kernel or the C library cannot accept are rejected before forking."""
    with pytest.raises(ValueError, match=r"invalid value|field"):
        protocol.parse_start_request(protocol.to_dict(REQUEST) | {field: value})


def test_unknown_fields_from_a_newer_holder_are_ignored() -> None:
    assert protocol.parse_held_process(protocol.to_dict(HELD) | {"cgroup": "/x"}) == HELD


@pytest.mark.parametrize("name", ["", ".", "..", "a/b", ".web", "-x", "web\n", "w" * 201])
def test_service_name_must_be_a_valid_file_name(name: str) -> None:
    """The name becomes `<name>.json`."""
    with pytest.raises(ValueError, match="service"):
        protocol.parse_held_process(protocol.to_dict(HELD) | {"service": name})
