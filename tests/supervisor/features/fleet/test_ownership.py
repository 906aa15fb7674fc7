"""Which spec a host gives a declared service, and when it leaves the service alone."""

import dataclasses

import pytest
from msgspec.structs import replace

from hart.ident import Ident
from supervisor.features.fleet.core.declaration import Declaration
from supervisor.features.fleet.core.document import Content, SpecChange
from supervisor.features.fleet.core.ownership import (
    Failure,
    Managed,
    Memory,
    Target,
    Trial,
    build_spec,
    choose_target,
    expects_hosts,
    find_release_to_restore,
    is_untouched,
    may_unload,
)
from tests.support.sim.fleet.declarations import declare_service

OLD, NEW, EDITED = (declare_service("web", ident=f"t/web/{version}") for version in (1, 2, 3))
CONTENT = Content(
    declaration=Declaration(services={"web": NEW}),
    ancestry=(b"new", b"old"),
    changes={"web": SpecChange("change", OLD.spec)},
)
MANAGED = Managed(NEW.spec, b"old", former_release="t/web/1/20260101000000")


def test_a_service_is_unloaded_only_by_an_author_who_knew_of_it():
    assert may_unload(MANAGED, CONTENT)
    assert not may_unload(replace(MANAGED, assigned_in=b"concurrent"), CONTENT)
    assert not may_unload(MANAGED, replace(CONTENT, declaration=Declaration()))


def test_a_rejected_change_returns_to_the_former_spec_and_release():
    target, reason = choose_target("web", CONTENT, {"change": "crash"}, None)
    assert (target.spec, reason) == (OLD.spec, "crash")
    assert find_release_to_restore(target, MANAGED) == Ident.parse(MANAGED.former_release)
    assert find_release_to_restore(replace(target, is_rollback=False), MANAGED) is None
    assert find_release_to_restore(replace(target, spec=EDITED.spec), MANAGED) is None


def test_a_local_failure_counts_only_against_its_own_change():
    failure = Failure("change", "crash", OLD.spec)
    rollback = Target("", OLD.spec, is_rollback=True)
    assert choose_target("web", CONTENT, {}, failure) == (rollback, "crash")
    earlier = replace(failure, target_id="earlier")
    assert choose_target("web", CONTENT, {}, earlier) == (Target("change", NEW.spec), "")


def test_the_previous_spec_is_a_manual_change_except_during_a_trial():
    on_trial = replace(MANAGED, trial=Trial("change", OLD.spec))
    assert is_untouched(MANAGED, NEW.parse())
    assert not is_untouched(MANAGED, OLD.parse())
    assert is_untouched(on_trial, OLD.parse())
    assert not is_untouched(on_trial, EDITED.parse())


def test_a_service_expects_hosts_only_if_its_role_is_declared():
    with_role = replace(CONTENT.declaration, roles={"web": {}})
    assert expects_hosts("web", replace(CONTENT, declaration=with_role))
    assert not expects_hosts("web", CONTENT)


def test_a_new_spec_keeps_sharing_the_services_data():
    current = dataclasses.replace(NEW.parse(), share_data=True)
    spec = build_spec(Target("next", EDITED.spec), MANAGED, current)
    assert spec == dataclasses.replace(EDITED.parse(), share_data=True)


def test_a_host_is_ahead_only_of_the_ancestors_of_its_revision():
    assert Memory(ancestry=(b"newer", b"new")).is_ahead_of(CONTENT)
    assert not Memory(ancestry=CONTENT.ancestry).is_ahead_of(CONTENT)


def test_an_operators_stop_holds_until_the_file_changes_the_desired_state():
    stopped = declare_service("web", ident="t/web/2", desired_state="down")
    current, target = stopped.parse(), Target("next", NEW.spec)
    assert is_untouched(MANAGED, current)
    assert build_spec(target, MANAGED, current) == current
    for managed in (None, replace(MANAGED, spec=stopped.spec)):
        assert build_spec(target, managed, current) == NEW.parse()


@pytest.mark.parametrize("ident", ["t/web/1", "t/web/2"])
def test_a_partial_rollback_during_a_trial_is_no_manual_change(ident):
    written = declare_service("web", ident="t/web/2", channel="next", binds=["db:db.default"])
    managed = Managed(written.spec, b"old", Trial("change", OLD.spec))
    assert is_untouched(managed, written.parse())
    assert is_untouched(managed, declare_service("web", ident=ident, channel="next").parse())
