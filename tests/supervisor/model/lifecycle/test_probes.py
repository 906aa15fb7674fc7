"""What packages say about readiness and health, and what answers mean."""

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

NOTHING: frozenset[str] = frozenset()


def test_service_toml_goes_before_hooks() -> None:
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


def test_hooks_are_probes_too_and_the_operator_sets_the_interval() -> None:
    probes = parse_probes({}, frozenset({"ready", "health-check"}), interval_s=7, subject="it")
    assert probes.ready is not None
    assert probes.health is not None
    assert (probes.ready.kind, probes.health.kind, probes.health.interval_s) == (None, None, 7)
    assert parse_probes({}, NOTHING, interval_s=7, subject="it").health is None


def test_a_table_without_a_way_to_ask_has_numbers_for_the_hook() -> None:
    """So a health-check hook can ask for restarts too."""
    text = "[ready]\ndeadline_s = 5\n[health]\nrestart_after = 3\ninterval_s = 9\n"
    probes = parse_probes(
        loads(text, thing="it"), frozenset({"ready", "health-check"}), interval_s=None, subject="it"
    )
    assert probes.ready is not None
    assert probes.health is not None
    assert (probes.ready.kind, probes.ready_deadline_s) == (None, 5)
    assert (probes.health.kind, probes.health.interval_s, probes.restart_after) == (None, 9, 3)


@pytest.mark.parametrize("value", ["-1", "1.5", "true", "'3'"])
def test_restart_after_is_a_whole_number(value: str) -> None:
    with pytest.raises(FormatError, match="restart_after"):
        parse_probes(
            loads(f"[health]\ntcp = 'x:1'\nrestart_after = {value}\n", thing="it"),
            NOTHING,
            interval_s=None,
            subject="it",
        )


def test_a_service_may_say_itself_that_it_is_ready() -> None:
    """Then nobody asks, and the ready hook is not run either."""
    hooks = frozenset({"ready"})
    told = parse_probes(
        loads("[ready]\nnotify = true\ndeadline_s = 5\n", thing="it"),
        hooks,
        interval_s=None,
        subject="it",
    )
    assert (told.notifies_ready, told.uses_sd_notify, told.notify_fd, told.ready_deadline_s) == (
        True,
        True,
        None,
        5,
    )
    assert told.awaited_notification == "no READY=1 received on its notify socket"
    newline = parse_probes(
        loads("[ready]\nfd = 3\n", thing="it"), hooks, interval_s=None, subject="it"
    )
    assert (newline.notifies_ready, newline.uses_sd_notify, newline.notify_fd) == (True, False, 3)
    assert newline.awaited_notification == "no newline received on file descriptor 3"
    asked = parse_probes({}, hooks, interval_s=None, subject="it")
    assert (
        asked.notifies_ready,
        asked.uses_sd_notify,
        asked.notify_fd,
        asked.awaited_notification,
    ) == (
        False,
        False,
        None,
        "",
    )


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
def test_what_is_no_way_to_say_it_is_refused(table: str, cause: str) -> None:
    with pytest.raises(FormatError, match=cause):
        parse_probes(loads(table, thing="it"), NOTHING, interval_s=None, subject="it")


def test_thresholds_and_splay_have_defaults_and_the_splay_is_a_part_of_the_interval() -> None:
    """The operator's interval is the bound then, not the package's."""
    text = '[health]\ntcp = "127.0.0.1:1"\ninterval_s = 20\n'
    plain = parse_probes(loads(text, thing="it"), NOTHING, interval_s=None, subject="it")
    assert plain.health is not None
    assert (plain.health_successes, plain.health.splay_s) == (1, 20)
    said = parse_probes(
        loads(text + "successes = 2\nsplay_s = 15\n", thing="it"),
        NOTHING,
        interval_s=None,
        subject="it",
    )
    assert said.health is not None
    assert (said.health_successes, said.health.splay_s) == (2, 15)
    shorter = parse_probes(
        loads(text + "splay_s = 15\n", thing="it"), NOTHING, interval_s=4, subject="it"
    )
    assert shorter.health is not None
    assert (shorter.health.interval_s, shorter.health.splay_s) == (4, 4)
    hook = parse_probes({}, frozenset({"health-check"}), interval_s=None, subject="it")
    assert hook.health is not None
    assert hook.health.splay_s == hook.health.interval_s == 30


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
def test_a_number_of_a_health_check_that_makes_no_sense_is_refused(keys: str, cause: str) -> None:
    with pytest.raises(FormatError, match=cause):
        parse_probes(
            loads(f'[health]\ntcp = "127.0.0.1:1"\n{keys}\n', thing="it"),
            NOTHING,
            interval_s=None,
            subject="it",
        )


@given(st.floats(0, 1, exclude_max=True), st.floats(0, 1e5), st.floats(0.1, 1e5))
def test_the_pause_after_the_first_good_check_is_a_random_part_of_the_splay(
    chance: float, splay_s: float, interval_s: float
) -> None:
    probe = ServiceProbe(
        kind=ProbeKind.TCP,
        target="x",
        interval_s=interval_s,
        timeout_s=1,
        splay_s=min(splay_s, interval_s),
    )
    assert PROBE_INTERVAL_MIN_S <= get_first_check_delay(probe, chance) <= interval_s
    assert get_first_check_delay(replace(probe, splay_s=0.0), chance) == interval_s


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
def test_a_table_has_exactly_one_way_to_ask(text: str) -> None:
    with pytest.raises(FormatError):
        parse_probes(loads(text, thing="it"), NOTHING, interval_s=None, subject="it")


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
def test_only_2xx_is_good_and_garbage_is_unknown(line: bytes, check: Check) -> None:
    assert interpret_status_line(line)[0] is check


@given(st.binary(max_size=60))
def test_any_answer_is_good_only_with_a_2xx_status(line: bytes) -> None:
    check, _ = interpret_status_line(line)
    assert check is not Check.OK or line.split()[1].startswith(b"2")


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
def test_exit_codes_of_a_health_check_are_habitats(code: int | None, check: Check) -> None:
    assert interpret_hook_exit(code) is check


def test_a_bad_result_is_looked_at_again_soon() -> None:
    probe = ServiceProbe(kind=ProbeKind.TCP, target="x", interval_s=30, timeout_s=1)
    assert get_check_delay(probe, Check.OK, starting=False) == 30
    assert get_check_delay(probe, Check.CRITICAL, starting=False) == 5
    assert get_check_delay(probe, Check.UNKNOWN, starting=True) == 0.5
    assert get_check_delay(probe, Check.OK, starting=True) == 0.5, (
        "good, but too soon after its start to count"
    )
    greedy = ServiceProbe(kind=ProbeKind.TCP, target="x", interval_s=1e-9, timeout_s=1)
    assert all(
        get_check_delay(greedy, check, starting=False) >= PROBE_INTERVAL_MIN_S for check in Check
    ), "no package keeps a core busy"
