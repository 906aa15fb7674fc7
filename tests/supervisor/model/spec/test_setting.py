"""Properties of every declared setting. A new declaration is tested without a change here."""

from dataclasses import fields

import click
import pytest
from hypothesis import given
from hypothesis import strategies as st

from stead.cli.generate import render_spec_reference
from steadlib.errors import FormatError
from steadlib.messages import from_plain
from supervisor.cli.load_options import load_options, read_load_options
from supervisor.model.host_file.host_plan import (
    get_non_default_fields,
    parse_service,
    plan_service_steps,
)
from supervisor.model.messages.service import LoadOptions
from supervisor.model.messages.service_status import ServiceRow
from supervisor.model.spec.setting import LIVE
from supervisor.model.spec.spec import (
    SCHEDULE_SETTINGS,
    SETTINGS,
    SPEC_KEYS,
    ReconcileAction,
    ServiceSpec,
    reconcile,
)
from supervisor.model.spec.update_policy import POLICY_BY_KEY, POLICY_SETTINGS, Policy
from tests.support.setting_values import sample_accepted, send_options, store

BY_KEY = {item.key: item for item in SETTINGS.values()} | SCHEDULE_SETTINGS | POLICY_BY_KEY
# `name` selects the service, and only `svc run-once` sets `run_once`.
KEYS = sorted(BY_KEY.keys() - {"name", "run_once"})
COMMAND = click.command()(load_options(lambda **_: None))


def declare(key, value=None):
    """Return the spec from a host file that has the setting and those that it requires."""
    table = {"ident": "acme/web", "isolate": key == "aws_role"}
    if key in SCHEDULE_SETTINGS.keys() - {"every", "cron"}:
        table["cron"] = "0 3 * * *"
    if value is not None:
        table |= {"update": {key: value}} if key in POLICY_BY_KEY else {key: value}
    return parse_service("web", table, subject="host file")


def sample_values(key):
    return sample_accepted(
        lambda value: declare(key, value) != declare(key), BY_KEY[key].type.choices
    )


def format_arguments(key, value):
    option = BY_KEY[key].option_names[-1]
    if isinstance(value, bool):
        return [option if value else option.replace("--", "--no-")]
    if BY_KEY[key].type.metavar == "DURATION" and not isinstance(value, str):
        value = f"{value}s"  # Only a file may omit the unit.
    if isinstance(value, dict):
        value = [
            f"{name}={','.join(item) if isinstance(item, list) else item}"
            for name, item in value.items()
        ]
    return [f"{option}={item}" for item in (value if isinstance(value, list) else [value])]


def load(spec, arguments):
    return send_options(spec, read_load_options(COMMAND.make_context("load", arguments).params))


@pytest.mark.parametrize("key", [key for key in KEYS if BY_KEY[key].section])
@given(data=st.data())
def test_an_option_reaches_the_spec_and_stays_until_it_is_reset(key, data):
    values = sample_values(key)
    if minimum := BY_KEY[key].type.option_minimum:  # A file also accepts 0 and Habitat's table.
        values = values.filter(lambda value: not isinstance(value, dict) and value >= minimum)
    value = data.draw(values)
    default, expected = declare(key), declare(key, value)
    assert load(default, format_arguments(key, value)) == expected
    assert (load(expected, []), load(default, [])) == (expected, default)
    if key in SCHEDULE_SETTINGS:
        assert load(expected, format_arguments(key, BY_KEY[key].default)) == default
    else:
        assert send_options(default, LoadOptions.between(default, expected)) == expected
        assert send_options(expected, LoadOptions.between(expected, default)) == default


@pytest.mark.parametrize("key", [key for key in KEYS if key != "desired_state"])
@given(data=st.data())
def test_a_host_file_sets_exports_and_removes_a_setting(key, data):
    default, expected = declare(key), declare(key, data.draw(sample_values(key)))
    (step,) = plan_service_steps(default, expected)
    assert store(step.spec) == expected
    assert parse_service("web", get_non_default_fields(expected), subject="export") == expected
    is_live = BY_KEY[key].on_change is LIVE or default.is_job
    assert (reconcile(default, expected).action is ReconcileAction.ADOPT_SPEC) == is_live
    removals = [store(step.spec) for step in plan_service_steps(expected, default)]
    assert removals == ([] if key == "share_data" else [default])  # A host file never revokes it.


@pytest.mark.parametrize("name", [name for name, item in SETTINGS.items() if item.in_status])
@given(data=st.data())
def test_status_shows_a_setting(name, data):
    key = SETTINGS[name].key
    spec = declare(key, data.draw(sample_values(key)))
    row = from_plain({"service": "web", "state": "up", **spec.to_status()}, ServiceRow, thing="row")
    assert getattr(row, name) == spec.to_table()[key]


@pytest.mark.parametrize("option", ["--instances", "--hook-timeout"])
def test_an_invalid_option_is_not_reported_as_a_table(option):
    with pytest.raises(FormatError) as caught:
        load(declare("instances"), [option, "init=-1"])
    assert caught.value.thing.endswith("'init=-1'")


@pytest.mark.parametrize("key", ["restart_after", "canary", "failure_budget"])
def test_the_reference_states_the_maximum_of_an_integer(key):
    maximum = int(BY_KEY[key].type.description.split()[-1])
    declare(key, maximum)
    with pytest.raises(FormatError):
        declare(key, maximum + 1)


def test_every_field_is_declared_and_every_key_is_in_the_reference():
    undeclared = {item.name for item in fields(ServiceSpec)} - SETTINGS.keys()
    assert undeclared == {"ident", "policy", "schedule", "other"}
    assert [item.name for item in fields(Policy)] == list(POLICY_SETTINGS)
    assert not any(item.in_status or item.in_project for item in POLICY_SETTINGS.values())
    page = render_spec_reference().replace("`update.", "`")
    assert [key for key in SPEC_KEYS | POLICY_BY_KEY.keys() if f"`{key}`" not in page] == []
