"""Tests for parsing readiness and health probes and interpreting their results.

A probe whose `kind` is None runs a hook. The argument `interval_s` is the operator's override, and
`thing` and `subject` only name the input in error messages.
"""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from hart.runtime.probes import ProbeKind
from hart.toml import loads
from steadlib.errors import FormatError
from steadlib.limits import PROBE_INTERVAL_MIN_S
from supervisor.model.lifecycle.events import Check
from supervisor.model.lifecycle.probes import (
    ServiceProbe,
    get_check_delay,
    get_first_check_delay,
    interpret_hook_exit,
    interpret_status_line,
    parse_probes,
)

NO_HOOKS: frozenset[str] = frozenset()


def test_service_toml_takes_precedence_over_hooks() -> None:
    text = (
        '[ready]\ntcp = "127.0.0.1:1"\ndeadline_s = 5\n[health]\nhttp = "http://x/"\nfailures = 2\n'
        "interval_s = 3\n"
    )
    probes = parse_probes(
        loads(text, thing="it"), frozenset({"ready", "health-check"}), interval_s=None, subject="it"
    )
    assert probes.ready is not None
    assert probes.health is not None
    assert (probes.ready.kind, probes.ready_deadline_s) == (ProbeKind.TCP, 5)
    assert (probes.health.kind, probes.health.interval_s, probes.health_failures) == (
        ProbeKind.HTTP,
        3,
        2,
    )


def test_hooks_act_as_probes_with_the_operator_interval() -> None:
    probes = parse_probes({}, frozenset({"ready", "health-check"}), interval_s=7, subject="it")
    assert probes.ready is not None
    assert probes.health is not None
    assert (probes.ready.kind, probes.health.kind, probes.health.interval_s) == (None, None, 7)
    assert parse_probes({}, NO_HOOKS, interval_s=7, subject="it").health is None


def test_table_without_a_probe_type_configures_the_hook() -> None:
    """This lets a health-check hook use `restart_after`."""
    text = "[ready]\ndeadline_s = 5\n[health]\nrestart_after = 3\ninterval_s = 9\n"
    probes = parse_probes(
        loads(text, thing="it"), frozenset({"ready", "health-check"}), interval_s=None, subject="it"
    )
    assert probes.ready is not None
    assert probes.health is not None
    assert (probes.ready.kind, probes.ready_deadline_s) == (None, 5)
    assert (probes.health.kind, probes.health.interval_s, probes.restart_after) == (None, 9, 3)


@pytest.mark.parametrize("value", ["-1", "1.5", "true", "'3'"])
def test_restart_after_must_be_a_non_negative_integer(value: str) -> None:
    with pytest.raises(FormatError, match="restart_after"):
        parse_probes(
            loads(f"[health]\ntcp = 'x:1'\nrestart_after = {value}\n", thing="it"),
            NO_HOOKS,
            interval_s=None,
            subject="it",
        )


def test_readiness_notification_replaces_the_ready_hook() -> None:
    hooks = frozenset({"ready"})
    sd_notify = parse_probes(
        loads("[ready]\nnotify = true\ndeadline_s = 5\n", thing="it"),
        hooks,
        interval_s=None,
        subject="it",
    )
    assert sd_notify.notifies_ready
    assert sd_notify.uses_sd_notify
    assert sd_notify.notify_fd is None
    assert sd_notify.ready_deadline_s == 5
    assert sd_notify.awaited_notification == "no READY=1 received on its notify socket"
    fd_notify = parse_probes(
        loads("[ready]\nfd = 3\n", thing="it"), hooks, interval_s=None, subject="it"
    )
    assert fd_notify.notifies_ready
    assert not fd_notify.uses_sd_notify
    assert fd_notify.notify_fd == 3
    assert fd_notify.awaited_notification == "no newline received on file descriptor 3"
    polled = parse_probes({}, hooks, interval_s=None, subject="it")
    assert not polled.notifies_ready
    assert not polled.uses_sd_notify
    assert polled.notify_fd is None
    assert polled.awaited_notification == ""


@pytest.mark.parametrize(
    ("table", "cause"),
    [
        ("[ready]\nnotify = false", "notify must be true or omitted"),
        ("[ready]\nnotify = 1", "notify must be true or omitted"),
        ("[ready]\nfd = 2", "between 3 and 255"),
        ("[ready]\nfd = true", "between 3 and 255"),
        ("[ready]\nfd = '3'", "between 3 and 255"),
        ("[ready]\nfd = 3\nnotify = true", "exactly one of http, tcp, exec, notify, fd"),
        ("[ready]\nfd = 3\ntcp = 'x:1'", "exactly one of http, tcp, exec, notify, fd"),
        ("[ready]\ndeadline_s = 3", "exactly one of http, tcp, exec, notify, fd"),
        ("[health]\nnotify = true", "exactly one of http, tcp, exec$"),
    ],
)
def test_invalid_notification_settings_are_rejected(table: str, cause: str) -> None:
    with pytest.raises(FormatError, match=cause):
        parse_probes(loads(table, thing="it"), NO_HOOKS, interval_s=None, subject="it")


def test_threshold_and_splay_have_defaults_and_splay_is_capped() -> None:
    """The splay (random delay) is capped by the operator's interval if that overrides the
    package's.
    """
    text = '[health]\ntcp = "127.0.0.1:1"\ninterval_s = 20\n'
    defaults = parse_probes(loads(text, thing="it"), NO_HOOKS, interval_s=None, subject="it")
    assert defaults.health is not None
    assert (defaults.health_successes, defaults.health.splay_s) == (1, 20)
    explicit = parse_probes(
        loads(text + "successes = 2\nsplay_s = 15\n", thing="it"),
        NO_HOOKS,
        interval_s=None,
        subject="it",
    )
    assert explicit.health is not None
    assert (explicit.health_successes, explicit.health.splay_s) == (2, 15)
    shorter = parse_probes(
        loads(text + "splay_s = 15\n", thing="it"), NO_HOOKS, interval_s=4, subject="it"
    )
    assert shorter.health is not None
    assert (shorter.health.interval_s, shorter.health.splay_s) == (4, 4)
    hook = parse_probes({}, frozenset({"health-check"}), interval_s=None, subject="it")
    assert hook.health is not None
    assert hook.health.splay_s == hook.health.interval_s == 30  # The default interval.


@pytest.mark.parametrize(
    ("keys", "cause"),
    [
        ("failures = 0", "failures is not an integer from 1"),
        ("failures = 2.5", "failures is not an integer"),
        ("successes = true", "successes is not an integer from 1"),
        ("splay_s = -1", "splay_s is not a number of seconds"),
        ("timeout_s = 0", "timeout_s must be greater than zero"),
    ],
)
def test_invalid_health_check_numbers_are_rejected(keys: str, cause: str) -> None:
    with pytest.raises(FormatError, match=cause):
        parse_probes(
            loads(f'[health]\ntcp = "127.0.0.1:1"\n{keys}\n', thing="it"),
            NO_HOOKS,
            interval_s=None,
            subject="it",
        )


@given(st.floats(0, 1, exclude_max=True), st.floats(0, 1e5), st.floats(0.1, 1e5))
def test_first_check_delay_is_randomized_within_the_interval(
    random_fraction: float, splay_s: float, interval_s: float
) -> None:
    probe = ServiceProbe(
        kind=ProbeKind.TCP,
        target="x",
        interval_s=interval_s,
        timeout_s=1,
        splay_s=min(splay_s, interval_s),
    )
    assert PROBE_INTERVAL_MIN_S <= get_first_check_delay(probe, random_fraction) <= interval_s
    assert get_first_check_delay(replace(probe, splay_s=0.0), random_fraction) == interval_s


@pytest.mark.parametrize(
    "text",
    [
        "[ready]\n",
        "ready = 1",
        '[ready]\nhttp = "a"\ntcp = "b"',
        "[health]\nexec = 1",
        '[health]\nexec = "x"\ninterval_s = 0',
    ],
)
def test_table_requires_exactly_one_valid_probe(text: str) -> None:
    with pytest.raises(FormatError):
        parse_probes(loads(text, thing="it"), NO_HOOKS, interval_s=None, subject="it")


@pytest.mark.parametrize(
    ("line", "check"),
    [
        (b"HTTP/1.1 200 OK\r\n", Check.OK),
        (b"HTTP/1.0 204 \r\n", Check.OK),
        (b"HTTP/1.1 302 Found\r\n", Check.CRITICAL),
        (b"HTTP/1.1 503 no\r\n", Check.CRITICAL),
        (b"", Check.UNKNOWN),
        (b"SSH-2.0-x\r\n", Check.UNKNOWN),
        (b"HTTP/1.1 2000\r\n", Check.UNKNOWN),
    ],
)
def test_only_2xx_is_ok_and_malformed_status_is_unknown(line: bytes, check: Check) -> None:
    assert interpret_status_line(line)[0] is check


@given(st.binary(max_size=60))
def test_arbitrary_response_is_ok_only_with_a_2xx_status(line: bytes) -> None:
    check, _ = interpret_status_line(line)
    if check is Check.OK:
        assert line.split()[1].startswith(b"2")


@pytest.mark.parametrize(
    ("code", "check"),
    [
        (0, Check.OK),
        (1, Check.WARNING),
        (2, Check.CRITICAL),
        (3, Check.UNKNOWN),
        (9, Check.UNKNOWN),
        (None, Check.UNKNOWN),
    ],
)
def test_health_check_exit_codes_follow_habitat(code: int | None, check: Check) -> None:
    assert interpret_hook_exit(code) is check


def test_failed_check_is_retried_sooner() -> None:
    probe = ServiceProbe(kind=ProbeKind.TCP, target="x", interval_s=30, timeout_s=1)
    assert get_check_delay(probe, Check.OK, starting=False) == 30
    assert get_check_delay(probe, Check.CRITICAL, starting=False) == 5
    assert get_check_delay(probe, Check.UNKNOWN, starting=True) == 0.5
    assert get_check_delay(probe, Check.OK, starting=True) == 0.5, (
        "a passing check is repeated quickly during startup"
    )
    rapid = ServiceProbe(kind=ProbeKind.TCP, target="x", interval_s=1e-9, timeout_s=1)
    assert all(
        get_check_delay(rapid, check, starting=False) >= PROBE_INTERVAL_MIN_S for check in Check
    ), "a tiny interval must not cause busy polling"
