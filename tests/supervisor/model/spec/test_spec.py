"""Tests for parsing service specs and choosing the action that a spec change requires.

A spec is the file that tells a supervisor which package to run and with which settings. A bind is
a named dependency on another service group. The action ADOPT_SPEC keeps the process running, and
REPLACE restarts it. The argument `thing` only names the input in error messages.
"""

from __future__ import annotations

from contextlib import suppress
from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from hart.ident import Ident
from steadlib.errors import ConfigError, FormatError
from steadlib.schedules.schedule import Overlap, Schedule
from supervisor.model.spec.spec import (
    Bind,
    BindingMode,
    Condition,
    DesiredState,
    JobMode,
    ReconcileAction,
    ServiceGroup,
    ServiceSpec,
    Strategy,
    check_binds,
    reconcile,
)

SPEC = ServiceSpec(ident=Ident("core", "web"))
NAMES = st.from_regex(r"[a-z][a-z0-9_-]{0,8}", fullmatch=True)
SECONDS = st.none() | st.floats(0, 1e6, allow_nan=False)
# An instance name that equals the package name is normalized to None.
SPECS = st.builds(
    ServiceSpec,
    ident=st.builds(Ident, NAMES, NAMES),
    instance=st.none() | NAMES,
    after=st.lists(NAMES, max_size=2).map(lambda names: tuple(sorted(names))),
    schedule=st.none()
    | st.builds(
        Schedule,
        every_s=st.integers(1, 10**7).map(float) | st.sampled_from([1.5, 90.25]),
        overlap=st.sampled_from(Overlap),
        jitter_s=st.sampled_from([0.0, 0.5, 60.0, 5400.0]),
    )
    | st.builds(
        Schedule,
        cron=st.sampled_from(["0 3 * * *", "*/5 * * * 1-5"]),
        time_zone=st.sampled_from(["UTC", "Europe/Berlin"]),
    ),
    run_timeout_s=SECONDS,
    bundle=st.sampled_from(["", "acme/shop"]),
    requires_ready=st.lists(NAMES, max_size=2).map(lambda names: tuple(sorted(names))),
    group=NAMES,
    url=st.none() | st.just("https://depot.example"),
    channel=NAMES,
    strategy=st.sampled_from(Strategy),
    condition=st.sampled_from(Condition),
    binds=st.lists(
        st.builds(lambda n, s, g: Bind(n, f"{s}.{g}"), NAMES, NAMES, NAMES), max_size=3
    ).map(lambda b: tuple(sorted(b))),
    binding_mode=st.sampled_from(BindingMode),
    desired=st.sampled_from(DesiredState),
    shutdown_timeout_s=SECONDS,
    drain_s=SECONDS,
    health_check_interval_s=SECONDS,
).map(lambda spec: spec if spec.instance != spec.ident.name else replace(spec, instance=None))


def test_jobs_run_once_by_default_also_on_a_host_with_another_default():
    spec = ServiceSpec.parse('ident = "core/web"', thing="it")
    assert spec.jobs == spec.to_table()["jobs"] == "once"


def test_a_spec_that_an_older_host_has_stored_keeps_its_jobs_on_each_host():
    stored = SPEC.render().replace('jobs = "once"\n', "")
    assert ServiceSpec.parse(stored, thing="it") == replace(SPEC, jobs=JobMode.EACH_HOST)


@given(SPECS)
def test_spec_round_trips(spec: ServiceSpec) -> None:
    assert ServiceSpec.parse(spec.render(), thing="it") == spec


def test_missing_fields_have_their_defaults_and_unknown_ones_are_kept() -> None:
    spec = ServiceSpec.parse('ident = "core/web"\nsvc_encrypted_password = "x"\n', thing="it")
    assert (spec.group, spec.channel, spec.strategy, spec.binding_mode, spec.desired) == (
        "default",
        "stable",
        "none",
        "strict",
        "up",
    )
    assert 'svc_encrypted_password = "x"' in spec.render()


def test_a_spec_that_habitat_wrote_is_read() -> None:
    text = """
ident = "core/redis"
group = "default"
bldr_url = "https://bldr.habitat.sh"
channel = "stable"
topology = "standalone"
update_strategy = "at-once"
update_condition = "track-channel"
binds = ["db:postgres.default"]
binding_mode = "relaxed"
desired_state = "down"
shutdown_timeout = 10

[health_check_interval]
secs = 30
nanos = 500000000
"""
    spec = ServiceSpec.parse(text, thing="it")
    assert (spec.health_check_interval_s, spec.shutdown_timeout_s, spec.should_run) == (
        30.5,
        10,
        False,
    )
    assert spec.binds == (Bind("db", "postgres.default"),)


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("", "ident"),
        ('ident = "web"', "has no origin"),
        ('ident = "core/web"\nupdate_strategy = "gradual"', "update_strategy"),
        ('ident = "core/web"\ntopology = "follower"', "topology"),
        ('ident = "core/web"\nbinds = "x:y.z"', "binds"),
        ('ident = "core/web"\nbinds = ["x"]', "NAME:SERVICE.GROUP"),
        ('ident = "core/web"\nshutdown_timeout = -1', "shutdown_timeout"),
        ('ident = "core/web"\ndrain = "soon"', "drain"),
        ('ident = "core/web"\ngroup = "a/b"', "SERVICE.GROUP"),
        ('ident = "core/web"\nchannel = 7', "channel"),
        ('ident = "core/web"\nevery = "1h"\noverlap = []', "overlap"),
    ],
)
def test_invalid_spec_error_names_the_problem(text: str, message: str) -> None:
    with pytest.raises(FormatError) as caught:
        ServiceSpec.parse(text, thing="it")
    assert message in str(caught.value) + caught.value.next  # `next` is the suggested fix.


@pytest.mark.parametrize(
    ("running", "on_disk", "action"),
    [
        (None, SPEC, ReconcileAction.START),
        (SPEC, None, ReconcileAction.STOP),
        (SPEC, replace(SPEC, desired=DesiredState.DOWN), ReconcileAction.STOP),
        (replace(SPEC, desired=DesiredState.DOWN), SPEC, ReconcileAction.START),
        (SPEC, SPEC, ReconcileAction.KEEP),
        (None, None, ReconcileAction.KEEP),
        (None, replace(SPEC, desired=DesiredState.DOWN), ReconcileAction.KEEP),
        (replace(SPEC, desired=DesiredState.DOWN), None, ReconcileAction.KEEP),
        (SPEC, replace(SPEC, channel="dev", strategy=Strategy.AT_ONCE), ReconcileAction.ADOPT_SPEC),
        (
            SPEC,
            replace(SPEC, url="https://other", condition=Condition.TRACK_CHANNEL),
            ReconcileAction.ADOPT_SPEC,
        ),
        (SPEC, replace(SPEC, channel="dev", group="blue"), ReconcileAction.REPLACE),
        (SPEC, replace(SPEC, binds=(Bind("a", "b.c"),)), ReconcileAction.REPLACE),
        (SPEC, replace(SPEC, ident=Ident("core", "web", "2")), ReconcileAction.REPLACE),
    ],
)
def test_reconcile_chooses_the_least_disruptive_action(
    running: ServiceSpec | None, on_disk: ServiceSpec | None, action: ReconcileAction
) -> None:
    assert reconcile(running, on_disk).action is action


def test_required_binds_must_be_given_once() -> None:
    spec = replace(SPEC, binds=(Bind("redis", "redis.default"),))
    check_binds(spec, required={"redis"})
    check_binds(spec, required=())
    with pytest.raises(ConfigError, match="needs the bind redis"):
        check_binds(SPEC, required={"redis"})
    with pytest.raises(ConfigError, match="twice"):
        check_binds(replace(SPEC, binds=(Bind("a", "b.c"), Bind("a", "d.e"))), required={"a"})


@pytest.mark.parametrize(
    ("declared", "action"),
    [
        ({"cache"}, ReconcileAction.ADOPT_SPEC),
        ({"redis"}, ReconcileAction.REPLACE),
        (None, ReconcileAction.REPLACE),  # The release's binds are unknown.
    ],
)
def test_only_a_bind_that_the_release_declares_needs_a_restart(
    declared: set[str] | None, action: ReconcileAction
) -> None:
    bound = replace(SPEC, binds=(Bind("redis", "redis.default"),))
    assert reconcile(SPEC, bound, declared).action is action


@given(st.text(max_size=30))
def test_arbitrary_text_round_trips_or_raises_format_error(text: str) -> None:
    for parse in (Bind.parse, ServiceGroup.parse):
        with suppress(FormatError):
            assert str(parse(text)) == text


def test_instance_name_sets_the_group_and_must_be_a_valid_name() -> None:
    spec = ServiceSpec.parse('ident = "core/web"\nname = "web-a"\n', thing="it")
    assert (spec.name, str(spec.service_group), spec.instance) == (
        "web-a",
        "web-a.default",
        "web-a",
    )
    assert ServiceSpec.parse('ident = "core/web"\nname = "web"\n', thing="it") == SPEC
    for bad in ("../web", "", "a b", "web.a"):
        with pytest.raises(FormatError, match="is not a valid name"):
            ServiceSpec.parse(f'ident = "core/web"\nname = "{bad}"\n', thing="it")
    with pytest.raises(FormatError, match="after is not a list"):
        ServiceSpec.parse('ident = "core/web"\nafter = "db"\n', thing="it")


def test_changing_the_start_order_needs_no_restart() -> None:
    assert reconcile(SPEC, replace(SPEC, after=("db",))).action is ReconcileAction.ADOPT_SPEC
