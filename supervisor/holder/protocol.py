"""Define the protocol between the supervisor and the holder, without third-party packages.

The holder identifies each start of a service by a unique start ID.

Messages are JSON objects, one per line, sent over the Unix stream socket `<state>/holder.sock`. The
socket has mode 0600, and only the holder's user and root may connect. `<state>/LOCK` contains the
holder's PID as text.

Every request has a `request` field with its type and a numeric `id`. The reply is one of:

    {"id": n, "ok": true, ...}
    {"id": n, "ok": false, "error": "..."}

Events have no `id` and are sent to every connection. A line that is not a valid request closes only
the connection on which it arrived.

A line is limited to MAX_LINE bytes. A longer request is not sent, and a longer reply becomes an
error. The exception is the reply to `list`, whose text fields are truncated to fit.

The requests and their replies are:

    hello {} -> Hello
    attached {} -> {}
        Report that the supervisor has taken over the services. From then on, it is restarted
        immediately if it crashes.
    start {service, start: StartRequest} -> {held: HeldProcess}
        Start a process. The request is refused while the service is running. An exited
        process is cleaned up and replaced.
    signal {service, start_id, signal, group: bool, stop: bool} -> {sent: bool}
        Send a signal, but only if `start_id` matches. After the main process has exited, a
        group signal goes to its leftover processes, and signal 0 tests whether there are any.
        With `stop`, the processes get the signal one after another (see ordered_stop.py), and
        the exit is reported once all of them have exited or SIGKILL has been sent.
    list {} -> {held: [HeldProcess, ...]}
        List the running processes and the exited ones that have not been forgotten.
    forget {service, start_id} -> {}
        Remove the record of an exited process and kill its leftover processes.
    keep {service, addresses} -> {}
        Store the listening sockets attached to the message for every start of the service,
        replacing any previous sockets.
    kept {service} -> {addresses}
        Return the stored sockets, attached to the reply. If there are none, return the
        listening sockets that the service opened itself.
    promote {service, by, former} -> {}
        Make a new instance the current one during a zero-downtime update. The process `by`,
        such as `web._next`, and its sockets are renamed to `service`, such as `web`. The
        previous instance is renamed to `former`.
    deadline {service, until} -> {}
        Kill the service's processes at the time `until` on CLOCK_BOOTTIME, unless another
        request moves that time first, or clears it with null. This enforces a leader's lease.
    shutdown {} -> {}
        Report that all services are stopped. The holder kills any remaining processes and
        exits with 0.
    replace {program} -> {version}
        Exec `program`, a Python interpreter with Stead installed, right after replying. If
        that version cannot take over, the request is refused and nothing changes. The refusal
        has `newer_format: true` if that version cannot read a locked ring's state.

The exit of a process that was adopted from a crashed holder is reported with `unknown: true`,
because init collects its status.

Every process receives its start ID in `STEAD_START_ID`. The holder uses this variable to find the
processes that an exited main process left behind.
"""

from __future__ import annotations

import json
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, fields
from enum import StrEnum
from typing import Any, Literal, TypedDict, TypeGuard

from steadlib.errors import ErrorCode, ServiceError, UnavailableError
from steadlib.limits import LOG_KEEP, LOG_KEEP_MIN, LOG_RATE, READY_FD_MAX
from steadlib.linux.enter_view import MountStep

VERSION = 1
# In bytes. This is many times the size of a start request with a full environment.
MAX_LINE = 256 * 1024
LIST_MARGIN = 1024  # The bytes reserved for the other fields of a `list` reply.
# The maximum text lengths that are tried in turn until up to HOLDER_SERVICES_MAX processes fit in
# one line.
LIST_TEXT_LIMITS = (300, 100, 0)
DEADLINE_MAX = 2**32  # In seconds since the boot.
# See hart/runtime/resource_limits.py for the units.
LIMIT_NAMES = ("memory", "cpu", "pids", "nofile", "core")
# Service names are used as file names, so they must not contain a slash or start with a dot.
SERVICE_NAME = re.compile(r"[A-Za-z0-9_][A-Za-z0-9_.@-]{0,199}\Z")


@dataclass(frozen=True, slots=True, kw_only=True)
class StartRequest:
    """The parameters for starting a service process.

    All paths are absolute. If `uid` or `gid` is None, the holder's own is used.

    `owner` is the UID and GID that own the log pipe and the notify socket. It defaults to `uid` and
    `gid`, and is meant for commands that switch users themselves.
    """

    argv: list[str]
    env: dict[str, str]
    cwd: str
    uid: int | None = None
    gid: int | None = None
    groups: list[int] = field(default_factory=list)
    owner: list[int] | None = None
    log: str  # The file to which stdout and stderr are appended. It is rotated by size and daily.
    log_rate: int = LOG_RATE  # The maximum average log rate in bytes per second, or 0 for no limit.
    log_keep: int = LOG_KEEP  # The maximum total size in bytes of the log and its rotated files.
    umask: int = 0o022
    # Resource limits by their names in LIMIT_NAMES, as bytes, CPU cores or counts.
    limits: dict[str, float] = field(default_factory=dict)
    # The memory limit in bytes for all processes that set this field, together.
    shared_memory: int | None = None
    no_new_privs: bool = False
    tmp: str | None = None  # The directory to mount as /tmp and /var/tmp, if possible.
    # The steps of steadlib/linux/enter_view.py to apply before switching the user. An unknown kind
    # of step fails the start, so a new kind needs the wrapper script on the previous release.
    view: list[MountStep] | None = None
    # The path of the sd_notify socket, which the holder binds and passes in NOTIFY_SOCKET.
    notify: str | None = None
    # The descriptor to which the process writes a newline when it is ready, as in s6.
    notify_fd: int | None = None
    # Set if the process binds its own ports. Processes with the same value may share ports.
    own_ports: str | None = None
    # Whether to pass the service's stored sockets, starting at descriptor 3 as systemd does.
    listen: bool | None = None


# The supported fields, reported in `hello` so that clients can omit those that the holder lacks.
SUPPORTED_FIELDS = [declared.name for declared in fields(StartRequest)]
# The fields that cannot be omitted, because a service that sets them would not work. Each value
# describes such a service in an error message.
ESSENTIAL_FIELDS = {
    "notify": "reports readiness through notify",
    "notify_fd": "reports readiness through notify_fd",
    "listen": "uses socket activation",
    "view": "has a private view of the host",
}


class CauseCode(StrEnum):
    """The reason for an exit that the exit code or signal does not explain."""

    OUT_OF_MEMORY = "oom"
    BACKGROUND = "background"
    LEASE_EXPIRED = "lease"
    STOP_TIMED_OUT = "stop-timeout"


@dataclass(frozen=True, slots=True, kw_only=True)
class HeldProcess:
    """The holder's view of a service process.

    `start_time` is field 22 of /proc/PID/stat. `started_at` is a Unix timestamp in seconds. The
    field names are part of the protocol, and messages and records store this object under `held`.
    """

    service: str
    start_id: str
    pid: int
    boot_id: str
    start_time: int
    started_at: float
    running: bool
    code: int | None = None
    signal: int | None = None
    unknown: bool = False  # Whether the exit status is unavailable.
    adopted: bool = False  # Whether a previous holder started the process.
    cause: str = ""  # An explanation of the exit, in addition to the code or signal.
    cause_code: str = ""  # A CauseCode.
    containment: str = ""  # The mechanism that groups the process with its children.
    # Warnings about limits and privilege settings that could not be applied, so that the process
    # runs with less isolation than was requested.
    less: list[str] = field(default_factory=list)
    ready: bool = False  # Whether the service has reported that it is ready.


class RequestFields(TypedDict, total=False):
    """The arguments of all requests. The module docstring lists which request uses which."""

    service: str
    start: Mapping[str, object]  # The fields of a StartRequest that the holder supports.
    start_id: str
    signal: int
    group: bool
    stop: bool
    addresses: list[str]
    by: str  # The name of the new instance that is promoted.
    former: str  # The name that the old instance gets.
    program: str  # The Python interpreter to upgrade to.
    until: float | None


class SupervisorState(TypedDict):
    """The state of the supervisor process, used to explain why it is not responding."""

    pid: int | None
    attached: bool  # Whether the supervisor has taken over the services.
    failures: int  # The number of consecutive failed starts.
    ended: str  # A description of the last exit, such as "exit code 1".
    ended_at: float | None
    starts_in_s: float | None  # The delay until the next start, if one is scheduled.


class Hello(TypedDict):
    """The reply to a `hello` request."""

    version: int  # The protocol version.
    boot_id: str
    pid: int
    containment: str  # A description of how the holder groups a service's processes.
    cgroups: bool
    missing_limits: dict[str, str]  # The limits that cannot be enforced, each with its reason.
    program: str  # The holder's version of Stead.
    turn: int  # The number of times that the holder has upgraded itself.
    takes: list[str]  # The StartRequest fields that the holder supports.
    supervisor: SupervisorState


class ProcessEvent(TypedDict):
    service: str
    start_id: str


class ExitedEvent(ProcessEvent):
    event: Literal["exited"]
    code: int | None
    signal: int | None
    unknown: bool
    cause: str
    cause_code: str


class ReadyEvent(ProcessEvent):
    """An event sent once, when a process reports readiness. See also `HeldProcess.ready`."""

    event: Literal["ready"]


class StatusEvent(ProcessEvent):
    """An event with the STATUS= text that a process sent before becoming ready."""

    event: Literal["status"]
    text: str


class StopEvent(TypedDict):
    """An event that asks the supervisor to stop all services and then send `shutdown`.

    Clients that connect later also receive it.
    """

    event: Literal["stop"]
    reason: str  # The name of the signal that the holder has received.


Event = ExitedEvent | ReadyEvent | StatusEvent | StopEvent


def holder_unavailable(
    cause: str, *, hint: str = "check that the supervisor is running: stead sup status"
) -> UnavailableError:
    return UnavailableError("holder", cause, next=hint, error_code=ErrorCode.HOLDER_UNAVAILABLE)


def encode(message: Mapping[str, object]) -> bytes:
    """Encode a message as one line. Raise ValueError if it is too long."""
    line = encode_value(message) + b"\n"
    if len(line) > MAX_LINE:
        raise ValueError(f"the message is {len(line)} bytes, but the limit is {MAX_LINE}")
    return line


def encode_value(value: object) -> bytes:
    """Encode a value as UTF-8 JSON.

    ASCII escapes are not used because they would triple the size of Cyrillic text, for example.
    """
    return json.dumps(value, separators=(",", ":"), ensure_ascii=False).encode(
        errors="surrogatepass"
    )


def encode_request(request_id: int, kind: str, arguments: RequestFields) -> bytes:
    """Encode a request as one line. Raise ServiceError for its service if it is too long."""
    try:
        return encode({"id": request_id, "request": kind, **arguments})
    except ValueError as error:
        raise ServiceError(
            str(arguments.get("service", "holder")),
            f"its arguments and environment are too long: {error}",
            next="pass long values in a file",
        ) from None


def serialize_processes(processes: Sequence[HeldProcess]) -> list[dict[str, object]]:
    """Serialize processes for the reply to `list`.

    If the reply would be too long, its text fields are truncated, because an error would prevent
    the supervisor from attaching.
    """
    values = [to_dict(process) for process in processes]
    for max_length in LIST_TEXT_LIMITS:
        if len(encode_value(values)) <= MAX_LINE - LIST_MARGIN:
            break
        for value in values:
            for name in ("cause", "containment", "less"):
                value[name] = _truncate(value[name], max_length)
    return values


def _truncate(value: Any, max_length: int) -> Any:
    """Truncate a string. A list of strings is first joined into a single item."""
    if isinstance(value, list):
        return [_truncate("; ".join(value), max_length)] if value else value
    return value if len(value) <= max_length else f"{value[:max_length]}…"


def decode(line: bytes) -> dict[str, Any]:
    """Decode a line. Raise ValueError unless it is a single JSON object."""
    try:
        message = json.loads(line)
    except RecursionError as error:
        raise ValueError("nested too deeply") from error
    if not isinstance(message, dict):
        raise ValueError("not an object")
    return message


def decode_request(line: bytes) -> tuple[int, str, dict[str, object]]:
    """Return a request's ID, type and fields. Raise ValueError if the line is not a request."""
    message = decode(line)
    request_id, kind = message.pop("id", None), message.pop("request", None)
    require_valid(is_non_negative_int(request_id) and isinstance(kind, str), "id and request")
    return request_id, kind, message


def to_dict(value: StartRequest | HeldProcess) -> dict[str, object]:
    return {declared.name: getattr(value, declared.name) for declared in fields(value)}


def parse_held_process(value: object) -> HeldProcess:
    """Parse a received or stored `HeldProcess`, ignoring fields added by newer holders.

    Raise ValueError if the value is invalid.
    """
    if not isinstance(value, dict):
        raise ValueError("not an object")
    try:
        held = HeldProcess(
            **{
                declared.name: value[declared.name]
                for declared in fields(HeldProcess)
                if declared.name in value
            }
        )
    except TypeError as error:
        raise ValueError("a required field is missing") from error
    require_valid(_is_text(held.service) and SERVICE_NAME.match(held.service), "service")
    require_valid(_is_text(held.start_id) and _is_text(held.boot_id), "start_id and boot_id")
    require_valid(
        is_non_negative_int(held.pid) and held.pid > 0 and is_non_negative_int(held.start_time),
        "pid and start_time",
    )
    require_valid(type(held.started_at) in (int, float), "started_at")
    require_valid(
        all(type(flag) is bool for flag in (held.running, held.unknown, held.adopted, held.ready)),
        "flags",
    )
    require_valid(_is_text(held.cause_code), "cause_code")
    require_valid(
        all(number is None or is_non_negative_int(number) for number in (held.code, held.signal)),
        "code and signal",
    )
    require_valid(
        _is_list(held.less) and all(map(_is_text, (held.cause, held.containment, *held.less))),
        "cause, containment and less",
    )
    return held


def parse_start_request(value: object) -> StartRequest:
    """Parse a received `StartRequest`. Raise ValueError if any field is invalid."""
    if not isinstance(value, dict):
        raise ValueError("not an object")
    try:
        request = StartRequest(**value)
    except TypeError as error:
        raise ValueError("a field is missing or is not supported by this holder") from error
    require_valid(
        _is_list(request.argv) and request.argv and all(map(_is_text, request.argv)), "argv"
    )
    require_valid(
        type(request.env) is dict and all(map(_is_env_variable, request.env.items())), "env"
    )
    require_valid(
        all(map(is_absolute_path, (request.argv[0], request.cwd, request.log))), "absolute paths"
    )
    require_valid(
        all(number is None or is_non_negative_int(number) for number in (request.uid, request.gid)),
        "uid and gid",
    )
    require_valid(
        _is_list(request.groups) and all(map(is_non_negative_int, request.groups)), "groups"
    )
    owner = request.owner
    require_valid(
        owner is None
        or (_is_list(owner) and len(owner) == 2 and all(map(is_non_negative_int, owner))),
        "owner",
    )
    require_valid(
        is_non_negative_int(request.log_rate)
        and is_non_negative_int(request.log_keep)
        and request.log_keep >= LOG_KEEP_MIN,
        "log_rate and log_keep",
    )
    require_valid(is_non_negative_int(request.umask) and request.umask <= 0o777, "umask")
    require_valid(type(request.no_new_privs) is bool, "no_new_privs")
    require_valid(request.tmp is None or is_absolute_path(request.tmp), "tmp")
    require_valid(
        request.view is None or (_is_list(request.view) and all(map(_is_step, request.view))),
        "view",
    )
    parse_limits(request.limits)
    require_valid(
        request.shared_memory is None or is_non_negative_int(request.shared_memory), "shared_memory"
    )
    require_valid(request.notify is None or is_absolute_path(request.notify), "notify")
    require_valid(
        request.notify_fd is None
        or (is_non_negative_int(request.notify_fd) and 3 <= request.notify_fd <= READY_FD_MAX),
        "notify_fd",
    )
    require_valid(request.notify is None or request.notify_fd is None, "notify and notify_fd")
    require_valid(request.listen in (None, True), "listen")
    require_valid(
        request.own_ports is None
        or (_is_text(request.own_ports) and SERVICE_NAME.match(request.own_ports)),
        "own_ports",
    )
    return request


def is_deadline(value: object) -> TypeGuard[float]:
    return isinstance(value, float) and 0 < value < DEADLINE_MAX


def parse_limits(value: object) -> dict[str, float]:
    """Return the received resource limits. Raise ValueError if they are invalid."""
    require_valid(
        type(value) is dict
        and all(name in LIMIT_NAMES and _is_limit(amount) for name, amount in value.items()),
        "limits",
    )
    assert isinstance(value, dict)
    return value


def _is_text(value: object) -> bool:
    """Return whether the value is a string that can be used as an argument or a path.

    It must not contain NUL and must be encodable. JSON allows lone surrogates, but os.fsencode()
    accepts only those that represent escaped bytes.
    """
    # The two ranges are the surrogates outside U+DC80 to U+DCFF, which represent escaped bytes.
    return (
        isinstance(value, str)
        and "\0" not in value
        and not any(0xD800 <= ord(c) < 0xDC80 or 0xDCFF < ord(c) < 0xE000 for c in value)
    )


def is_absolute_path(value: object) -> bool:
    return _is_text(value) and str(value).startswith("/")


def _is_env_variable(item: tuple[object, object]) -> bool:
    name, value = item
    return _is_text(name) and name != "" and "=" not in str(name) and _is_text(value)


def _is_step(value: object) -> bool:
    return isinstance(value, list) and len(value) == 3 and all(map(_is_text, value))


def _is_list(value: object) -> bool:
    return type(value) is list


def is_non_negative_int(value: object) -> bool:
    return isinstance(value, int) and not isinstance(value, bool) and 0 <= value < 2**63


def _is_limit(value: object) -> bool:
    return type(value) in (int, float) and 0 <= float(str(value)) < 2**60


def require_valid(is_valid: object, field_names: str) -> None:
    """Raise a ValueError that names the fields `field_names` unless the condition is true."""
    if not is_valid:
        raise ValueError(f"{field_names}: invalid value")
