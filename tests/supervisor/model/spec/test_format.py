"""Tests for reading service specs with values that this version or this host does not support."""

from __future__ import annotations

import pytest

from hart.toml import loads
from steadlib.errors import FormatError
from supervisor.model.spec.format import read_spec, unknown_values, unreadable_reason
from supervisor.model.spec.spec import Bind, Condition, ServiceSpec, Strategy, Topology

BASE_SPEC = """ident = "core/web"
group = "prod"
binds = ["db:pg.prod"]
desired_state = "down"
shutdown_timeout = 7
"""


def test_current_spec_has_no_unknown_values() -> None:
    spec = read_spec(BASE_SPEC, subject="it")
    assert spec == ServiceSpec.parse(BASE_SPEC, thing="it")
    assert (unreadable_reason(spec), unknown_values(spec)) == ("", {})


@pytest.mark.parametrize(
    ("line", "field", "expected"),
    [
        ('update_strategy = "blue-green"', "strategy", Strategy.NONE),
        ('topology = "quorum"', "topology", Topology.LEADER),
        ('binding_mode = "lazy"', "binding_mode", "strict"),
        # An unknown condition or time window disables updates, but an unknown policy key does not.
        ('update_condition = "signed"\nupdate_strategy = "at-once"', "strategy", Strategy.NONE),
        (
            'update = {canary = 2, max_surge = 3}\nupdate_strategy = "rolling"',
            "strategy",
            Strategy.ROLLING,
        ),
        (
            'update = {canary = 2, windows = ["full moon"]}\nupdate_strategy = "rolling"',
            "strategy",
            Strategy.NONE,
        ),
        ('limits = {memory = "64MiB", swap = 0}', "limits", {"memory": 64 * 1024 * 1024}),
        # In these two cases, an unrelated field keeps its value.
        ('cron = "0 3 * * *"\noverlap = "merge"', "desired", "down"),
        ('a_new_field = "x"\ntopology = "quorum"', "condition", Condition.LATEST),
    ],
)
def test_unknown_value_falls_back_and_is_preserved_in_the_file(
    line: str, field: str, expected: object
) -> None:
    """Other settings still apply, and a newer version can use the value again after an upgrade."""
    spec = read_spec(f"{BASE_SPEC}{line}\n", subject="it")
    assert getattr(spec, field) == expected
    assert (spec.group, spec.binds, spec.should_run, spec.shutdown_timeout_s) == (
        "prod",
        (Bind("db", "pg.prod"),),
        False,
        7,
    )
    assert unreadable_reason(spec) == ""
    assert unknown_values(spec)
    # Every original key and value is still in the rendered file.
    assert (
        loads(f"{BASE_SPEC}{line}\n", thing="it").items()
        <= loads(spec.render(), thing="it").items()
    )
    assert read_spec(spec.render(), subject="it") == spec


@pytest.mark.parametrize(
    ("line", "message"),
    [
        ('cron = "@reboot"\ntime_zone = "UTC"\njitter = "5m"', "cron = '@reboot'"),
        ('limits = {memory = "half"}', "limits"),
        ('after = ["db >= 2"]', "after"),
        ("drain = 'soon'", "drain = 'soon'"),
    ],
)
def test_invalid_value_marks_the_spec_unreadable(line: str, message: str) -> None:
    """The service must not start with a default in place of the requested value."""
    spec = read_spec(f"{BASE_SPEC}{line}\n", subject="it")
    assert message in unreadable_reason(spec)
    assert (spec.group, spec.should_run) == ("prod", False)
    # Every original key and value is still in the rendered file.
    assert (
        loads(f"{BASE_SPEC}{line}\n", thing="it").items()
        <= loads(spec.render(), thing="it").items()
    )


def test_unknown_time_zone_does_not_make_the_spec_unreadable() -> None:
    """The time zone is checked only when the job is due."""
    spec = read_spec(
        f'{BASE_SPEC}cron = "0 3 1 1 *"\ntime_zone = "Mars/Olympus"\noverlap = "queue"\n',
        subject="it",
    )
    assert spec.schedule is not None
    assert spec.schedule.time_zone == "Mars/Olympus"
    assert spec.schedule.overlap == "queue"
    assert spec.other == {}  # Nothing was set aside as unknown.
    assert unreadable_reason(spec) == ""
    assert read_spec(spec.render(), subject="it") == spec


@pytest.mark.parametrize(
    "text",
    [
        "",
        'ident = "t/we',
        'ident = "web"',
        'ident = "t/web"\nname = "../x"',
        'ident = "t/web"\nevery = "1m"\ncron = "0 3 * * *"',
    ],
)
def test_unidentifiable_or_contradictory_spec_is_rejected(text: str) -> None:
    with pytest.raises(FormatError):
        read_spec(text, subject="it")
