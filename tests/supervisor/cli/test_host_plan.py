"""The steps from the present state of a host to the state in a file, and the export of such a
file.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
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
from supervisor.cli.host.host_plan import (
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

WEB, REDIS = ServiceGroup("web", "default"), ServiceGroup("redis", "default")
SPEC = ServiceSpec(ident=Ident("t", "web"), binds=(Bind("redis", "redis.default"),))
FEED = ServiceSpec(ident=Ident("t", "redis"))
DOCUMENT = """
[service.web]
ident = "t/web"
binds = ["redis:redis.default"]
[service.redis]
ident = "t/redis"
[config."web.default"]
port = 8080
"""


def wanted(text: str) -> DesiredHost:
    return parse(text, thing="host.toml")


def here(*specs: ServiceSpec, **config: AppliedConfig) -> CurrentHost:
    return CurrentHost(
        services={spec.name: spec for spec in specs},
        config={ServiceGroup(name, "default"): applied for name, applied in config.items()},
    )


def acts(found: HostPlan) -> list[tuple[str, str]]:
    return [(str(step.action), step.subject) for step in found.steps]


def test_an_empty_host_gets_configuration_first_and_producers_before_consumers() -> None:
    """The first start has its configuration, and no service waits for one that is loaded after
    it.
    """
    found = build_plan(wanted(DOCUMENT), here())
    assert acts(found) == [("configure", "web.default"), ("load", "redis"), ("load", "web")]
    assert found.steps[0].expected_version == 0
    assert found.steps[2].spec == SPEC


def test_applied_again_there_is_nothing_to_do() -> None:
    present = here(SPEC, FEED, web=AppliedConfig(version=3, table={"port": 8080}))
    assert build_plan(wanted(DOCUMENT), present) == HostPlan()


@pytest.mark.parametrize(
    ("changes", "act", "because"),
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
def test_a_changed_field_has_its_effect(
    changes: dict[str, Any], act: HostAction | None, because: str
) -> None:
    """Missing keys return to their default; fields of other programs in a spec file stay."""
    found = build_plan(
        wanted(DOCUMENT),
        here(replace(SPEC, **changes), FEED, web=AppliedConfig(version=3, table={"port": 8080})),
    )
    assert [(step.action, step.reason) for step in found.steps] == ([(act, because)] if act else [])


def test_a_service_that_is_to_be_down_is_stopped_and_stays_loaded() -> None:
    found = build_plan(
        wanted('[service.redis]\nident = "t/redis"\ndesired_state = "down"\n'), here(FEED)
    )
    assert acts(found) == [("stop", "redis")]


def test_other_services_are_reported_and_unloaded_only_on_request() -> None:
    """Consumers before producers, and after the services that replace them are loaded."""
    other = ServiceSpec(ident=Ident("t", "old"))
    assert build_plan(wanted(""), here(SPEC, FEED)) == HostPlan(unlisted_services=("redis", "web"))
    found = build_plan(
        wanted('[service.new]\nident = "t/new"\n'), here(SPEC, FEED, other), prune=True
    )
    assert acts(found) == [
        ("load", "new"),
        ("unload", "old"),
        ("unload", "web"),
        ("unload", "redis"),
    ]
    assert not found.unlisted_services


def test_several_instances_and_their_order() -> None:
    text = (
        '[service.web-a]\nident = "t/web"\nafter = ["web-b"]\n[service.web-b]\nident = "t/web"\n'
        'requires_ready = ["db"]\n'
    )
    found = build_plan(wanted(text), here())
    assert acts(found) == [("load", "web-b"), ("load", "web-a")]
    assert found.notes == ("web-b requires db, which is not loaded and not in the file",)
    assert build_plan(wanted(text), here(ServiceSpec(ident=Ident("t", "db")))).notes == ()


def test_configuration_is_the_whole_and_is_replaced_only_as_it_was_seen() -> None:
    """Compare-and-set: `expect` is the version that the plan was made from."""
    (step,) = build_plan(
        wanted('[config."web.default"]\nport = 1\n'),
        here(web=AppliedConfig(version=7, table={"port": 2, "word": "x"})),
    ).steps
    assert (step.expected_version, step.config_table) == (7, {"port": 1})
    assert [(row.key, row.before, row.after) for row in step.changes] == [
        ("port", 2, 1),
        ("word", "x", None),
    ]


@pytest.mark.parametrize(
    ("now", "then"), [(1, 1.0), (1, True), ("1", 1), ([1], [1, 1]), ({}, {"a": {}})]
)
def test_values_of_another_kind_differ(now: Any, then: Any) -> None:
    assert not values_equal(now, then)
    assert values_equal({"a": now, "b": then}, {"b": then, "a": now}), (
        "the order of keys is nobody's business"
    )


def test_a_configuration_that_cannot_be_read_is_replaced() -> None:
    (step,) = build_plan(
        wanted('[config."web.default"]\n'), here(web=AppliedConfig(version=2, table=None))
    ).steps
    assert step.reason == "version 2 cannot be read"


SECRET = AppliedConfig(
    version=2,
    table={"port": 8080, "db": {"host": "h", "password": "hunter2"}},
    secret_keys=frozenset({"db.password"}),
)


def test_secrets_are_never_shown_in_a_plan() -> None:
    text = '[config."web.default"]\nport = 1\ndb.host = "h"\ndb.password = "hunter3"\n'
    (step,) = build_plan(wanted(text), here(web=SECRET)).steps
    shown = str(step.to_json_row())
    assert "hunter" not in shown
    assert [row.key for row in step.changes] == ["db.password", "port"]
    (unknown,) = build_plan(wanted(text), here()).steps
    assert "hunter" not in str(unknown.to_json_row()), (
        "nobody knows yet what of a package that is not here is secret"
    )


def test_kept_keys_stay_and_missing_ones_are_reported() -> None:
    keeping = (
        '[config."web.default"]\nport = 8080\ndb.host = "h"\n[keep]\n'
        '"web.default" = ["db.password"]\n'
    )
    assert build_plan(wanted(keeping), here(web=SECRET)).steps == ()
    (step,) = build_plan(wanted(keeping.replace("8080", "1")), here(web=SECRET)).steps
    assert step.config_table == {"port": 1, "db": {"host": "h", "password": "hunter2"}}
    fresh = build_plan(wanted(keeping), here())
    assert "db.password to keep" in fresh.notes[0]
    (step,) = build_plan(
        wanted(keeping.replace('"h"', '"h"\ndb.password = "given"')), here(web=SECRET)
    ).steps
    assert step.config_table is not None
    assert step.config_table["db"]["password"] == "given", "what the file gives counts"


@pytest.mark.parametrize("secrets", [True, False])
def test_an_export_describes_the_present_state(secrets: bool) -> None:
    """`stead export > h.toml; stead apply h.toml` finds nothing to do, with secrets or without."""
    strange = replace(
        SPEC,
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
    present = here(
        SPEC,
        FEED,
        strange,
        web=SECRET,
        redis=listed,
        elsewhere=AppliedConfig(version=9, table={"x": 1}),
    )
    text, left_out = render_host_file(present, secrets=secrets)
    assert build_plan(parse(text, thing="export"), present) == HostPlan()
    assert ("hunter2" in text, "t0p" in text) == (secrets, secrets)
    assert left_out == ([] if secrets else ["redis.default: users", "web.default: db.password"])
    assert "elsewhere" not in text
    assert REDACTED not in text


def test_an_export_has_no_defaults() -> None:
    assert render_host_file(here(FEED), secrets=False) == (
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
    present = here(
        SPEC,
        web=AppliedConfig(
            version=1, table=loads(dumps(dict(table)), thing="it"), secret_keys=frozenset(secrets)
        ),
    )
    text, _ = render_host_file(present, secrets=False)
    assert build_plan(parse(text, thing="export"), present) == HostPlan()


@pytest.mark.parametrize(
    ("text", "said"),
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
def test_an_invalid_file_is_refused_with_the_reason(text: str, said: str) -> None:
    with pytest.raises(InputError) as caught:
        wanted(text)
    assert said in f"{caught.value} {caught.value.next}"


def test_a_failed_step_is_reported_with_finished_and_remaining_steps(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """The next apply continues there, because finished steps are no longer differences."""
    asked = []

    def send(_root: str | None, request: Request[Any]) -> None:
        asked.append(request.command_name())
        if isinstance(request, LoadSpec) and request.spec.startswith('ident = "t/redis"'):
            raise StorageError("disk", "no space left on the device", next="free some space")

    monkeypatch.setattr(host_file, "send", send)
    with pytest.raises(StorageError) as caught:
        host_file.apply_plan(None, build_plan(wanted(DOCUMENT), here()), "host.toml")
    assert asked == ["config apply", "load"]
    assert caught.value.data == {
        "done": ["configure web.default"],
        "failed": "load redis",
        "not_done": ["load web"],
    }
    assert caught.value.next == "free some space; then run stead apply host.toml to resume"
    told = capsys.readouterr().err
    assert "done: configure web.default\nfailed: load redis; not done: load web\n" in told


def test_jobs_are_declared_as_they_are_loaded() -> None:
    """The notation of a duration does not matter; a single run is no state."""
    text = '[service.sweep]\nident = "t/sweep"\nevery = "90m"\noverlap = "queue"\n'
    wanted = parse(text, thing="it")
    assert wanted.services["sweep"].schedule is not None
    assert wanted.services == parse(text.replace("90m", "1h30m"), thing="it").services
    with pytest.raises(FormatError, match="is not a duration"):
        parse(text.replace("90m", "often"), thing="it")
    with pytest.raises(FormatError, match="run_once is not allowed"):
        parse('[service.once]\nident = "t/once"\nrun_once = "0123456789"\n', thing="it")


def test_more_services_than_a_host_can_have_are_refused_before_the_first_step() -> None:
    """Services to be unloaded still exist while the others are loaded."""
    here = CurrentHost(
        services={
            f"s{number}": ServiceSpec(ident=Ident("t", f"s{number}"))
            for number in range(SERVICES_MAX)
        }
    )
    wanted = parse('[service.web]\nident = "t/web"\n', thing="it")
    for prune in (False, True):
        with pytest.raises(LimitError, match=f"would have {SERVICES_MAX + 1} services"):
            build_plan(wanted, here, prune=prune)


@pytest.mark.parametrize("text", ["", "# as a failed download\n", "[service]\n"])
def test_an_empty_file_unloads_nothing(text: str) -> None:
    with pytest.raises(FormatError, match="is empty, and --prune would unload all services"):
        refuse_empty(parse(text, thing="host.toml"), "host.toml")
    refuse_empty(parse('[config."web.default"]\nport = 1\n', thing="host.toml"), "host.toml")
