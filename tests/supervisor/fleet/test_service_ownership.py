"""Which spec a host gives a declared service, and when it leaves the service alone."""

import dataclasses
from copy import copy

import pytest
from msgspec.structs import replace

from supervisor.fleet.core.declaration import Declaration
from supervisor.fleet.core.document import Content
from supervisor.fleet.core.service_ownership import (
    Managed,
    Memory,
    Switch,
    build_spec,
    expects_hosts,
    has_settings,
    is_untouched,
    may_unload,
)
from supervisor.model.spec.spec import ServiceSpec
from tests.support.sim.fleet.declarations import declare_service

OLD, NEW, EDITED = (declare_service("web", ident=f"t/web/{version}") for version in (1, 2, 3))
CONTENT = Content(declaration=Declaration(services={"web": NEW}), ancestry=(b"new", b"old"))
MANAGED = Managed(NEW.spec, b"old")


def test_a_service_is_unloaded_only_by_an_author_who_knew_of_it():
    assert may_unload(MANAGED, CONTENT)
    assert not may_unload(replace(MANAGED, assigned_in=b"concurrent"), CONTENT)
    assert not may_unload(MANAGED, replace(CONTENT, declaration=Declaration()))


def test_the_previous_spec_is_a_manual_change_except_during_a_switch():
    switch = Switch(spec=EDITED.spec, release=None, config=2, config_hash="")
    assert is_untouched(MANAGED, NEW.parse())
    assert not is_untouched(MANAGED, OLD.parse())
    for service in (NEW, EDITED):
        assert is_untouched(replace(MANAGED, switch=switch), service.parse())


def test_a_service_expects_hosts_only_if_its_role_is_declared():
    with_role = replace(CONTENT.declaration, roles={"web": {}})
    assert expects_hosts("web", replace(CONTENT, declaration=with_role))
    assert not expects_hosts("web", CONTENT)


@pytest.mark.parametrize("name", [field.name for field in dataclasses.fields(ServiceSpec)])
def test_every_setting_that_differs_is_a_manual_change(name):
    changed = copy(NEW.parse())
    object.__setattr__(changed, name, object())
    is_left_to_others = name in ("desired", "other")

    assert is_untouched(MANAGED, changed) == is_left_to_others
    assert has_settings(NEW.parse(), changed) == is_left_to_others


def test_a_service_that_shares_data_by_hand_is_left_alone():
    assert not is_untouched(MANAGED, dataclasses.replace(NEW.parse(), share_data=True))


def test_a_new_spec_keeps_the_fields_of_other_programs():
    current = dataclasses.replace(NEW.parse(), other={"owner": "ann"})
    spec = build_spec(EDITED.spec, MANAGED, current)
    assert spec == dataclasses.replace(EDITED.parse(), other={"owner": "ann"})


def test_a_host_is_ahead_only_of_the_ancestors_of_its_revision():
    assert Memory(ancestry=(b"newer", b"new")).is_ahead_of(CONTENT)
    assert not Memory(ancestry=CONTENT.ancestry).is_ahead_of(CONTENT)


def test_an_operators_stop_holds_until_the_file_changes_the_desired_state():
    stopped = declare_service("web", ident="t/web/2", desired_state="down")
    current = stopped.parse()
    assert is_untouched(MANAGED, current)
    assert build_spec(NEW.spec, MANAGED, current) == current
    assert build_spec(NEW.spec, replace(MANAGED, spec=stopped.spec), current) == NEW.parse()
