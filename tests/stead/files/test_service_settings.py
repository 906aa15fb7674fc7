"""The settings of stead.toml reach the application's spec."""

from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from hart.toml import dumps
from stead.environments import PRODUCTION
from stead.files.project_file import SERVICE_SETTINGS, parse
from stead.files.project_translation import Circumstances, translate
from steadlib.errors import FormatError
from steadlib.fields import Fields
from tests.support.setting_values import sample_accepted, store


def build_spec(table):
    base = {"name": "shop", "hosts": ["web1", "web2"], "domains": ["example.org"]}
    project = parse(dumps(base | table), PRODUCTION)
    return store(translate(project, Path(), Circumstances(is_isolated=True)).services["shop"].spec)


@pytest.mark.parametrize("name", SERVICE_SETTINGS)
@given(data=st.data())
def test_a_declared_setting_reaches_the_spec(name, data):
    setting = SERVICE_SETTINGS[name]

    def read(value):
        return setting.type.read(Fields({setting.key: value}, "test"), setting.key)

    value = data.draw(sample_accepted(lambda v: read(v) != setting.default, setting.type.choices))
    table = {setting.dashed_key: value}
    assert getattr(build_spec(table), name) == read(value)
    assert getattr(build_spec({}), name) == setting.default


@pytest.mark.parametrize("period", ["299s", "5m", "1d"])
def test_the_deadlines_leave_room_for_a_long_period(period):
    spec = build_spec({"healthy-for": period})
    needed_s = spec.warm_up_s + spec.policy.min_healthy_s
    assert needed_s + 60 < spec.policy.deadline_s < spec.policy.progress_s


@pytest.mark.parametrize(
    "table",
    [{"healthy-for": "2d"}, {"instances": {"worker": 10**6}}],
)
def test_what_a_host_would_refuse_is_refused_without_a_host(table):
    with pytest.raises(FormatError):
        build_spec(table)
