"""Tests of the planner behind `stead apply` and of `stead export`.

A host file declares services and their configuration. A plan lists the steps from the host's
current state to the declared state.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from types import SimpleNamespace
from typing import Any

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from hart.config.redacted import REDACTED
from hart.ident import Ident
from hart.toml import dumps, loads
from steadlib.errors import FormatError, InputError, LimitError, StorageError
from steadlib.limits import SERVICES_MAX
from supervisor.base.control.messages import Request
from supervisor.cli.host import host_file
from supervisor.model.host_file.host_plan import (
    AppliedConfig,
    CurrentHost,
    DesiredHost,
    HostAction,
    HostPlan,
    build_plan,
    parse,
    refuse_empty,
    render_host_file,
    values_equal,
)
from supervisor.model.messages.service import LoadSpec
from supervisor.model.spec.spec import Bind, DesiredState, ServiceGroup, ServiceSpec, Strategy
from tests.support.errors import raises_error

WEB, REDIS = ServiceGroup("web", "default"), ServiceGroup("redis", "default")
WEB_SPEC = ServiceSpec(ident=Ident("t", "web"), binds=(Bind("redis", "redis.default"),))
REDIS_SPEC = ServiceSpec(ident=Ident("t", "redis"))
DOCUMENT = """
[service.web]
ident = "t/web"
binds = ["redis:redis.default"]
[service.redis]
ident = "t/redis"
[config."web.default"]
port = 8080
"""


def parse_host_file(text: str) -> DesiredHost:
    return parse(text, thing="host.toml")


def make_host(*specs: ServiceSpec, **config: AppliedConfig) -> CurrentHost:
    return CurrentHost(
        services={spec.name: spec for spec in specs},
        config={ServiceGroup(name, "default"): applied for name, applied in config.items()},
    )


def list_actions(plan: HostPlan) -> list[tuple[str, str]]:
    return [(str(step.action), step.subject) for step in plan.steps]


def test_plan_applies_configuration_first_and_loads_dependencies_before_dependents() -> None:
    plan = build_plan(parse_host_file(DOCUMENT), make_host())
    assert list_actions(plan) == [("configure", "web.default"), ("load", "redis"), ("load", "web")]
    assert plan.steps[0].expected_version == 0  # No configuration exists yet.
    assert plan.steps[2].spec == WEB_SPEC


def test_plan_is_empty_if_the_host_matches_the_file() -> None:
    current = make_host(WEB_SPEC, REDIS_SPEC, web=AppliedConfig(version=3, table={"port": 8080}))
    assert build_plan(parse_host_file(DOCUMENT), current) == HostPlan()


@pytest.mark.parametrize(
    ("changes", "action", "reason"),
    [
        ({"channel": "dev"}, HostAction.CHANGE, "channel differs; no restart is needed"),
        ({"binds": ()}, HostAction.CHANGE, "binds differs; the service will be restarted"),
        ({"desired": DesiredState.DOWN}, HostAction.START, "desired state: up"),
        (
            {"desired": DesiredState.DOWN, "channel": "dev"},
            HostAction.CHANGE,
            "channel, desired_state differs; the service will be started",
        ),
        (
            {"strategy": Strategy.AT_ONCE, "shutdown_timeout_s": 3.0},
            HostAction.CHANGE,
            "shutdown_timeout, update_strategy differs; no restart is needed",
        ),
        ({"other": {"of": "another program"}}, None, ""),
    ],
)
def test_changed_field_produces_the_matching_step(
    changes: dict[str, Any], action: HostAction | None, reason: str
) -> None:
    """Omitted keys revert to their defaults. Fields that other programs added are ignored."""
    plan = build_plan(
        parse_host_file(DOCUMENT),
        make_host(
            replace(WEB_SPEC, **changes),
            REDIS_SPEC,
            web=AppliedConfig(version=3, table={"port": 8080}),
        ),
    )
    assert [(step.action, step.reason) for step in plan.steps] == (
        [(action, reason)] if action else []
    )


def test_service_declared_as_down_is_stopped_but_not_unloaded() -> None:
    plan = build_plan(
        parse_host_file('[service.redis]\nident = "t/redis"\ndesired_state = "down"\n'),
        make_host(REDIS_SPEC),
    )
    assert list_actions(plan) == [("stop", "redis")]


def test_unlisted_services_are_unloaded_only_with_prune() -> None:
    """New services are loaded first, and dependents are unloaded before their dependencies."""
    other = ServiceSpec(ident=Ident("t", "old"))
    assert build_plan(parse_host_file(""), make_host(WEB_SPEC, REDIS_SPEC)) == HostPlan(
        unlisted_services=("redis", "web")
    )
    plan = build_plan(
        parse_host_file('[service.new]\nident = "t/new"\n'),
        make_host(WEB_SPEC, REDIS_SPEC, other),
        prune=True,
    )
    assert list_actions(plan) == [
        ("load", "new"),
        ("unload", "old"),
        ("unload", "web"),
        ("unload", "redis"),
    ]
    assert not plan.unlisted_services


def test_instances_of_one_package_are_loaded_in_dependency_order() -> None:
    text = (
        '[service.web-a]\nident = "t/web"\nafter = ["web-b"]\n[service.web-b]\nident = "t/web"\n'
        'requires_ready = ["db"]\n'
    )
    plan = build_plan(parse_host_file(text), make_host())
    assert list_actions(plan) == [("load", "web-b"), ("load", "web-a")]
    assert plan.notes == ("web-b requires db, which is not loaded and not in the file",)
    assert (
        build_plan(parse_host_file(text), make_host(ServiceSpec(ident=Ident("t", "db")))).notes
        == ()
    )


def test_configuration_is_replaced_entirely_with_compare_and_set() -> None:
    (step,) = build_plan(
        parse_host_file('[config."web.default"]\nport = 1\n'),
        make_host(web=AppliedConfig(version=7, table={"port": 2, "word": "x"})),
    ).steps
    assert (step.expected_version, step.config_table) == (7, {"port": 1})
    assert [(row.key, row.before, row.after) for row in step.changes] == [
        ("port", 2, 1),
        ("word", "x", None),
    ]


@pytest.mark.parametrize(
    ("left", "right"), [(1, 1.0), (1, True), ("1", 1), ([1], [1, 1]), ({}, {"a": {}})]
)
def test_values_of_different_types_or_shapes_are_not_equal(left: Any, right: Any) -> None:
    assert not values_equal(left, right)
    assert values_equal({"a": left, "b": right}, {"b": right, "a": left}), (
        "key order must not matter"
    )


def test_a_configuration_that_cannot_be_read_is_replaced() -> None:
    (step,) = build_plan(
        parse_host_file('[config."web.default"]\n'),
        make_host(web=AppliedConfig(version=2, table=None)),
    ).steps
    assert step.reason == "version 2 cannot be read"


SECRET = AppliedConfig(
    version=2,
    table={"port": 8080, "db": {"host": "h", "password": "hunter2"}},
    secret_keys=frozenset({"db.password"}),
)


def test_secrets_are_never_shown_in_a_plan() -> None:
    text = '[config."web.default"]\nport = 1\ndb.host = "h"\ndb.password = "hunter3"\n'
    (step,) = build_plan(parse_host_file(text), make_host(web=SECRET)).steps
    output = str(step.to_json_row())
    assert "hunter" not in output
    assert [row.key for row in step.changes] == ["db.password", "port"]
    (unknown,) = build_plan(parse_host_file(text), make_host()).steps
    assert "hunter" not in str(unknown.to_json_row()), (
        "without the package's schema, any value could be a secret"
    )


def test_kept_keys_stay_and_missing_ones_are_reported() -> None:
    """`[keep]` lists keys, usually secrets, that keep their current value if the file omits
    them.
    """
    host_toml = (
        '[config."web.default"]\nport = 8080\ndb.host = "h"\n[keep]\n'
        '"web.default" = ["db.password"]\n'
    )
    assert build_plan(parse_host_file(host_toml), make_host(web=SECRET)).steps == ()
    (step,) = build_plan(
        parse_host_file(host_toml.replace("8080", "1")), make_host(web=SECRET)
    ).steps
    assert step.config_table == {"port": 1, "db": {"host": "h", "password": "hunter2"}}
    fresh = build_plan(parse_host_file(host_toml), make_host())
    assert "db.password to keep" in fresh.notes[0]
    (step,) = build_plan(
        parse_host_file(host_toml.replace('"h"', '"h"\ndb.password = "given"')),
        make_host(web=SECRET),
    ).steps
    assert step.config_table is not None
    assert step.config_table["db"]["password"] == "given", "the file takes precedence"


@pytest.mark.parametrize("secrets", [True, False])
def test_an_export_describes_the_present_state(secrets: bool) -> None:
    """`stead export > h.toml; stead apply h.toml` finds nothing to do, with secrets or without."""
    customized = replace(
        WEB_SPEC,
        instance="web-a",
        group="blue",
        url="https://d.test",
        channel="dev",
        strategy=Strategy.AT_ONCE,
        after=("redis",),
        desired=DesiredState.DOWN,
        shutdown_timeout_s=3.5,
        health_check_interval_s=7.0,
        config_from="/tmp/x",
        other={"of": "others"},
    )
    listed = AppliedConfig(
        version=1,
        table={"users": [{"name": "ann", "token": "t0p"}], "n": 1},
        secret_keys=frozenset({"users.*.token"}),
    )
    current = make_host(
        WEB_SPEC,
        REDIS_SPEC,
        customized,
        web=SECRET,
        redis=listed,
        elsewhere=AppliedConfig(version=9, table={"x": 1}),
    )
    text, left_out = render_host_file(current, secrets=secrets)
    assert build_plan(parse(text, thing="export"), current) == HostPlan()
    assert ("hunter2" in text, "t0p" in text) == (secrets, secrets)
    assert left_out == ([] if secrets else ["redis.default: users", "web.default: db.password"])
    assert "elsewhere" not in text
    assert REDACTED not in text


def test_an_export_has_no_defaults() -> None:
    assert render_host_file(make_host(REDIS_SPEC), secrets=False) == (
        '[service.redis]\nident = "t/redis"\n',
        [],
    )


VALUES = st.recursive(
    st.booleans()
    | st.integers(-(2**62), 2**62)
    | st.text(st.characters(codec="utf-8"), max_size=8)
    | st.floats(allow_nan=False),
    lambda inner: (
        st.lists(inner, max_size=3)
        | st.dictionaries(
            st.text(st.characters(codec="utf-8"), min_size=1, max_size=4), inner, max_size=3
        )
    ),
    max_leaves=8,
)


@example({"b": {"=": []}}, {"b.*"})
@example({"b": {"\x7f": False}}, {"b.*"})
@example({"b": {'"=\\': 1, "'": 2}}, {"b.*"})
@given(
    st.dictionaries(st.sampled_from(["a", "b", "c d", "é"]), VALUES, max_size=4),
    st.sets(st.sampled_from(["a", "b", "b.*", '"c d"'])),
)
def test_any_configuration_can_be_exported_and_applied(
    table: Mapping[str, Any], secrets: set[str]
) -> None:
    current = make_host(
        WEB_SPEC,
        web=AppliedConfig(
            version=1, table=loads(dumps(dict(table)), thing="it"), secret_keys=frozenset(secrets)
        ),
    )
    text, _ = render_host_file(current, secrets=False)
    assert build_plan(parse(text, thing="export"), current) == HostPlan()


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("[services.web]\n", "did you mean service?"),
        ("service = 1\n", "[service.web]"),
        ("service.web = 1\n", "[service.web]"),
        ("[service.web]\n", "ident"),
        ('[service.web]\nident = "t/web"\nchanel = "dev"\n', "did you mean channel?"),
        (
            '[service.web]\nident = "t/web"\nname = "other"\n',
            "the table name sets the service name",
        ),
        ('[service."a b"]\nident = "t/web"\n', "service name"),
        (
            '[service.web]\nident = "t/web"\nupdate_strategy = "gradual"\n',
            "is not one of none, at-once, rolling",
        ),
        ('[service.web]\nident = "t/web"\nconfig_from = "plan"\n', "absolute"),
        (
            (
                '[service.a]\nident = "t/x"\nafter = ["b"]\n[service.b]\nident = "t/x"\n'
                'after = ["a"]\n'
            ),
            "would wait for itself",
        ),
        ("[config.web]\n", "SERVICE.GROUP"),
        ('config."web.default" = 1\n', "table for each name"),
        ("keep = 1\n", "keep is not a table"),
        ('[config."web.default"]\n[keep]\n"web.default" = 1\n', "must be a list of keys"),
        ('[config."web.default"]\n[keep]\n"web.default" = ["a b"]\n', "key"),
        ('[keep]\n"web.default" = ["a"]\n', "but not in [config]"),
        ("= 1", "host.toml"),
    ],
)
def test_an_invalid_file_is_refused_with_the_reason(text: str, message: str) -> None:
    with pytest.raises(InputError) as caught:
        parse_host_file(text)
    assert message in f"{caught.value} {caught.value.next}"


def test_a_failed_step_is_reported_with_finished_and_remaining_steps(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """A second apply resumes at the failed step, because finished steps drop out of the plan."""
    commands = []

    def send(_root: str | None, request: Request[Any]) -> Any:
        commands.append(request.command_name())
        if isinstance(request, LoadSpec) and request.spec.startswith('ident = "t/redis"'):
            raise StorageError("disk", "no space left on the device", next="free some space")
        return SimpleNamespace(version=1)

    monkeypatch.setattr(host_file, "send", send)
    with pytest.raises(StorageError) as caught:
        host_file.apply_plan(None, build_plan(parse_host_file(DOCUMENT), make_host()), "host.toml")
    assert commands == ["config apply", "load"]
    assert caught.value.data == {
        "done": ["configure web.default"],
        "failed": "load redis",
        "not_done": ["load web"],
    }
    assert caught.value.next == "free some space; then run stead apply host.toml to resume"
    stderr = capsys.readouterr().err
    assert "done: configure web.default\nfailed: load redis; not done: load web\n" in stderr


def test_job_schedules_are_normalized_and_validated() -> None:
    """`run_once` is rejected because it is an action rather than a state."""
    text = '[service.sweep]\nident = "t/sweep"\nevery = "90m"\noverlap = "queue"\n'
    desired = parse(text, thing="it")
    assert desired.services["sweep"].schedule is not None
    assert desired.services == parse(text.replace("90m", "1h30m"), thing="it").services
    with raises_error("format", thing="service sweep of it: every 'often'", key="every"):
        parse(text.replace("90m", "often"), thing="it")
    with pytest.raises(FormatError, match="run_once is not allowed"):
        parse('[service.once]\nident = "t/once"\nrun_once = "0123456789"\n', thing="it")


def test_plan_that_exceeds_the_service_limit_is_rejected() -> None:
    """Services to be unloaded still exist while the others are loaded."""
    current = CurrentHost(
        services={
            f"s{number}": ServiceSpec(ident=Ident("t", f"s{number}"))
            for number in range(SERVICES_MAX)
        }
    )
    desired = parse('[service.web]\nident = "t/web"\n', thing="it")
    for prune in (False, True):
        with pytest.raises(LimitError, match=f"would have {SERVICES_MAX + 1} services"):
            build_plan(desired, current, prune=prune)


@pytest.mark.parametrize("text", ["", "# as a failed download\n", "[service]\n"])
def test_empty_file_is_rejected_with_prune(text: str) -> None:
    with pytest.raises(FormatError, match="is empty, and --prune would unload all services"):
        refuse_empty(parse(text, thing="host.toml"), "host.toml")
    refuse_empty(parse('[config."web.default"]\nport = 1\n', thing="host.toml"), "host.toml")
