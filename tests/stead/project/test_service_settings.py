"""Tests of how the settings in stead.toml reach the application's spec on the hosts."""

from dataclasses import replace
from types import SimpleNamespace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from hart.toml import dumps
from stead.environments import PRODUCTION
from stead.files.project_file import ENVIRONMENT_KEYS, SERVICE_SETTINGS, parse
from stead.project import desired_state
from stead.project.steps import application
from stead.project.stored_options import format_options, read_options
from steadlib.errors import FormatError, ServiceError
from steadlib.fields import Fields
from supervisor.model.messages.service import LoadOptions
from supervisor.model.messages.service_status import ServiceRow
from supervisor.model.spec import update_policy
from tests.support.project_options import build_options
from tests.support.setting_values import list_accepted, sample_accepted, send_options, store

# Released clients record these strings for RELEASED_TABLE.
RELEASED_OPTIONS = (
    *("--strategy=rolling", "--min-healthy-time=10s", "--max-unavailable=1", "--warm-up=7"),
    *("--traffic-check=errors", "--jobs=once", "--limit=cpu=1.5", "--limit=memory=512MiB"),
    *("--instances=worker=2", "--isolate=true", "--publish="),
)
RELEASED_TABLE = {"memory": "512M", "cpu": 1.5, "instances": {"worker": 2}}
LONG_TABLE = RELEASED_TABLE | {"healthy-for": "240s"}
LONG_OPTIONS = tuple(
    option.replace("=10s", "=240s").replace("=7", "=168") for option in RELEASED_OPTIONS
)


def read_project(table):
    base = {"name": "shop", "hosts": ["web1", "web2"], "domains": ["example.org"]}
    project = parse(dumps(base | table), PRODUCTION)
    desired_state.validate_spec(project)
    return project


def build_spec(table):
    spec = desired_state.build_spec(read_project(table), isolate=True)
    deadline_s = max(300, round(120 + spec.warm_up_s + spec.policy.min_healthy_s))
    policy = replace(spec.policy, deadline_s=deadline_s, progress_s=2 * deadline_s)
    return store(replace(spec, ident=desired_state.BLANK_SPEC.ident, policy=policy))


class DeployedHost:
    """A host with an isolated application that was loaded with the stored options."""

    label = "web1"
    has_started_application = False

    def __init__(self, stored=RELEASED_OPTIONS):
        self.record = SimpleNamespace(options=stored, changing=False)
        self.spec = send_options(desired_state.BLANK_SPEC, read_options(stored))
        self.services = {"shop": ServiceRow(service="shop", state="ready", isolation=[])}
        self.failure = None
        self.requests, self.messages = [], []

    def say(self, message):
        self.messages.append(message)

    def read_specs(self):
        return {"shop": self.spec}

    def send(self, request):
        self.requests.append(request)
        self.spec = send_options(self.spec, request.options)
        update_policy.validate_policy(self.spec.policy, "policy")
        if self.failure:
            raise self.failure

    def change_by_hand(self, **options):
        self.spec = send_options(self.spec, LoadOptions(**options))
        return self.spec

    def connect(self, table):
        return SimpleNamespace(
            project=read_project(table),
            project_record=self.record,
            update_record=vars(self.record).update,
            running=[self],
            choose_running_host=lambda: self,
            is_isolated=True,
            user_name="ann",
        )

    def deploy(self, table):
        hosts = self.connect(table)
        application.apply_load_options(hosts, build_options(hosts.project, isolate=True))
        return self.spec


def generate_tables():
    """Return a strategy for project files, with every key that has an effect on the spec."""
    default = build_spec({})
    values = {
        key: list_accepted(lambda value, key=key: build_spec({key: value}) != default)
        for key in ENVIRONMENT_KEYS
    }
    optional = {key: st.sampled_from(items) for key, items in values.items() if items}
    return st.fixed_dictionaries({}, optional=optional)


@given(st.deferred(generate_tables))
def test_every_stored_option_reaches_the_spec(table):
    options = build_options(read_project(table), isolate=True)
    restored = read_options(format_options(options))
    spec = send_options(desired_state.BLANK_SPEC, desired_state.add_deadlines(restored))
    assert spec == build_spec(table)


@given(st.lists(st.deferred(generate_tables), min_size=1, max_size=3))
def test_the_host_has_the_projects_spec_after_any_edits(tables):
    host, options = DeployedHost(), build_options(read_project(tables[0]), isolate=True)
    host.record.options = format_options(options)
    host.spec = send_options(desired_state.BLANK_SPEC, desired_state.add_deadlines(options))
    for table in (*tables, {}):
        assert host.deploy(table) == build_spec(table)


@pytest.mark.parametrize("name", SERVICE_SETTINGS)
@given(data=st.data())
def test_a_declared_setting_reaches_the_host_and_returns_to_its_default(name, data):
    setting, host = SERVICE_SETTINGS[name], DeployedHost()

    def read(value):
        return setting.type.read(Fields({setting.key: value}, "test"), setting.key)

    value = data.draw(sample_accepted(lambda v: read(v) != setting.default, setting.type.choices))
    table = {setting.dashed_key: value}
    assert getattr(host.deploy(table), name) == read(value)
    assert getattr(host.deploy({}), name) == setting.default
    assert read_project(table).describe_settings() != read_project({}).describe_settings()


@pytest.mark.parametrize("period", ["299s", "5m", "1d"])
def test_the_deadlines_leave_room_for_a_long_period(period):
    spec = DeployedHost().deploy({"healthy-for": period})
    needed_s = spec.warm_up_s + spec.policy.min_healthy_s
    assert needed_s + 60 < spec.policy.deadline_s < spec.policy.progress_s


@pytest.mark.parametrize(
    "table",
    [{"healthy-for": "2d"}, {"instances": {"worker": 10**6}}, {"run-on": {"A b": ["web1"]}}],
)
def test_what_a_host_would_refuse_is_refused_without_a_host(table):
    with pytest.raises(FormatError):
        read_project(table)


def test_the_record_has_the_strings_that_released_clients_expect():
    stored = format_options(build_options(read_project(RELEASED_TABLE), isolate=True))
    assert sorted(stored) == sorted(RELEASED_OPTIONS)


def test_the_record_has_the_projects_own_spelling_and_no_deadlines():
    host = DeployedHost()
    networks = ["10.2.0.0/16", "10.1.0.0/16"]
    host.deploy({"healthy-for": "240s", "memory": "1.5G", "cpu": 2.0, "publish": networks})
    assert set(host.record.options) == {
        *LONG_OPTIONS[:6],
        *("--limit=cpu=2.0", "--limit=memory=1.5GiB", "--isolate=true"),
        *("--publish=10.2.0.0/16", "--publish=10.1.0.0/16"),
    }


def test_an_upgraded_client_changes_nothing():
    host = DeployedHost()
    host.change_by_hand(limits=["memory=2GiB"])
    host.deploy(RELEASED_TABLE)
    assert (host.requests, host.record.options) == ([], RELEASED_OPTIONS)


def test_a_rollback_does_not_inherit_a_short_deadline(monkeypatch):
    monkeypatch.setattr(application, "choose_overlap_policy", lambda _: {})
    host = DeployedHost(LONG_OPTIONS)
    last_policy = host.spec.policy
    options = application.choose_rollback_policy(host.connect(LONG_TABLE))
    assert update_policy.read(options, "policy", last_policy).deadline_s == 528


@pytest.mark.parametrize(("period", "deadline_s"), [("5s", 60), ("50s", 300), ("90s", 300)])
def test_an_operators_deadline_stays_only_if_it_is_long_enough(period, deadline_s):
    host = DeployedHost()
    host.change_by_hand(policy={"deadline": "1m"})
    assert host.deploy({"healthy-for": period}).policy.deadline_s == deadline_s


@pytest.mark.parametrize("period", ["4m", "5m"])
def test_a_new_period_that_does_not_fit_the_rule_for_absent_hosts_is_refused(period):
    host = DeployedHost()
    spec = host.change_by_hand(policy={"absent": "skip-after 10m"})
    with pytest.raises(FormatError):
        host.deploy({"healthy-for": period})
    assert (host.spec, host.record.options) == (spec, RELEASED_OPTIONS)


def test_a_capped_deadline_returns_to_its_default():
    host = DeployedHost()
    spec = host.change_by_hand(policy={"absent": "skip-after 12m"})
    assert host.deploy({"healthy-for": "3m"}).policy.deadline_s == 360
    assert host.deploy({}).policy == spec.policy


def test_an_edit_overwrites_only_the_settings_that_the_project_controls():
    host = DeployedHost()
    policy = {"deadline": "1h", "canary": 1, "max_unavailable": 2}
    host.change_by_hand(limits=["memory=2GiB", "pids=50"], drain_s=9, policy=policy)
    for period in ("5m", "10s"):
        spec = host.deploy({"memory": "512M", "healthy-for": period})
        assert (spec.limits, spec.drain_s) == ({"memory": 512 << 20, "pids": 50}, 9)
        assert (spec.policy.deadline_s, spec.policy.canary) == (3600, 1)
        assert spec.policy.max_unavailable.number == 1


def test_an_operators_rule_for_absent_hosts_stays_valid():
    host = DeployedHost()
    host.change_by_hand(policy={"absent": "skip-after 10m"})
    assert host.deploy({"healthy-for": "2m"}).policy.deadline_s == 300


def test_a_failed_change_restores_the_hosts_spec():
    host = DeployedHost()
    spec = host.change_by_hand(limits=["memory=2GiB"])
    host.failure = ServiceError("shop", "crashes")
    with pytest.raises(ServiceError):
        host.deploy({"memory": "8M", "healthy-for": "5m"})
    assert (host.spec, host.record.options) == (spec, RELEASED_OPTIONS)


@pytest.mark.parametrize(
    ("change", "is_watched"), [({"healthy-for": "30m"}, False), ({"memory": "1G"}, True)]
)
def test_only_a_change_that_restarts_the_application_is_watched(change, is_watched):
    """The watch lasts until the process has run for the period, which may be a day."""
    host = DeployedHost()
    host.deploy(RELEASED_TABLE | change)
    assert host.requests
    assert host.has_started_application is is_watched
