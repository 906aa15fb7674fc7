"""Test the planning of secrets and readers, which needs no ring."""

import sys
import tomllib

import pytest
from msgspec.structs import replace

from stead.files.completed_fleet import CompletedFleet
from stead.files.fleet_file import parse_fleet_file
from stead.plan.declaration import declare_as_written
from stead.plan.host_setup import HostSetup
from stead.plan.ring_state import RingState
from stead.plan.secrets.actions import CopiedValue
from stead.plan.secrets.inputs import Inputs, list_access
from stead.plan.secrets.plan import plan_secrets
from stead.plan.secrets.rotation import list_next_readers
from stead.plan.secrets.versions import choose_secret_versions
from steadlib.errors import DeniedError, UnavailableError
from supervisor.fleet.core.declaration import Declaration
from supervisor.fleet.core.document import FORMAT
from supervisor.fleet.messages import FleetHost, FleetState
from supervisor.fleet.planning_messages import GroupFacts, RingFacts, SecretFacts

WEB, DB = "web.default", "db.default"
SERVICES = """
service.web = { ident = "t/web", roles = ["web"] }
service.db = { ident = "t/db", roles = ["db"] }
"""
LOGIN = 'secret.login = { keys = ["web.default:password"], generate = true }\n'
SHARED = LOGIN.replace("keys = [", 'keys = ["db.default:password", ')


def write_file(secrets=LOGIN, *, web="a", db="b"):
    hosts = [f'{name} = ["web"]' for name in web] + [f'{name} = ["db"]' for name in db]
    return SERVICES + secrets + "[hosts]\n" + "\n".join(hosts)


def stored(readers, **fields):
    """Return a stored secret. A member's ID is its name, which is one letter."""
    return SecretFacts(
        **{"admitted": [], "stamp": 1, "is_used": True, **fields}, readers=[*readers]
    )


def build_inputs(
    text,
    secrets=None,
    *,
    before="",
    down="",
    sockets="a",
    config="",
    earlier_versions=None,
    **options,
):
    """Return the inputs for a ring of the hosts a to d, to which `before` has been applied."""
    members = {
        name: FleetHost(name=name, member_id=name, is_reachable=name not in down, is_supported=True)
        for name in "abcd"
    }
    groups = {
        group: GroupFacts(secrets=keys, config=config) for group, keys in (secrets or {}).items()
    }
    facts = RingFacts(
        member_id="a", now=2, is_locked=options.pop("is_locked", False), groups=groups
    )
    declaration = Declaration()
    for source in filter(None, (before, text)):
        published = FleetState(
            ring="", revision=1, declaration=declaration, history=[], hosts=[], format=FORMAT
        )
        state = RingState(published, facts, members)
        fleet = parse_fleet_file(tomllib.loads(source), "-")
        declaration = declare_as_written(fleet, state, HostSetup())
    inputs = Inputs(
        fleet=CompletedFleet.start_from(fleet),
        declaration=declaration,
        state=state,
        sockets=frozenset(sockets),
        **options,
    )
    return replace(inputs, fleet=choose_secret_versions(inputs, earlier_versions or {}))


def plan(*arguments, **options):
    return plan_secrets(build_inputs(*arguments, **options))


def list_steps(result):
    actions = (*result.new_hosts, *result.unused_values, *result.grants)
    lines = [*(action.line for action in actions), *result.returns]
    return [str(line) for line in (*lines, *(action.line for action in result.removals))]


def test_a_new_secret_is_generated_for_the_hosts_of_each_key():
    (store,) = plan(write_file(SHARED)).unused_values
    assert store.value.may_generate
    assert {item.key.group: item.readers for item in store.destinations} == {DB: {"b"}, WEB: {"a"}}


def test_a_fleet_that_matches_its_file_needs_no_step():
    secrets = {WEB: {"password": stored("ad"), "certificate-account": stored("a", is_used=False)}}
    result = plan(write_file(), secrets, before=write_file())
    assert (list_steps(result), result.notes, result.drift) == ([], (), ())


def test_no_value_is_generated_over_plain_text():
    (store,) = plan(write_file(), {WEB: {}}, config='password = "in-use"').unused_values
    assert not store.value.may_generate


def test_the_leftover_of_an_interrupted_command_is_abandoned():
    (store,) = plan(
        write_file(SHARED), {DB: {"password": stored("c", is_used=False)}}
    ).unused_values
    names = {item.key.group: item.key.stored_name for item in store.destinations}
    assert names == {WEB: "password", DB: "password.v2000"}


def test_a_declared_key_is_in_use_before_any_configuration_refers_to_it():
    secrets = {WEB: {"password": stored("a", is_used=False)}}
    (store,) = plan(write_file(SHARED), secrets, before=write_file()).unused_values
    assert isinstance(store.value, CopiedValue)


@pytest.mark.parametrize(("revision", "warning_count"), [(0, 0), (1, 1)])
def test_keys_that_were_set_separately_are_drift_only_after_a_takeover(revision, warning_count):
    secrets = {DB: {"password": stored("b")}, WEB: {"password": stored("a", stamp=2)}}
    inputs = build_inputs(write_file(SHARED), secrets)
    state = inputs.state
    state.facts.groups[WEB] = replace(state.facts.groups[WEB], members=["a"])
    state = RingState(replace(state.fleet, revision=revision), state.facts, state.members)
    fleet = replace(inputs.fleet, plans={"web": None})
    assert len(plan_secrets(replace(inputs, fleet=fleet, state=state)).drift) == warning_count


def plan_loss(secrets, text, **options):
    """Plan a file after the loss of host b, which ran the database."""
    keys = {DB: {"password": stored("b")}, WEB: {"password": stored("a")}}
    return plan(text, keys, before=write_file(secrets), down="b", **options)


def test_a_lost_key_is_copied_from_another_key_under_a_new_name():
    result = plan_loss(SHARED, write_file(SHARED, db="c"))
    (store,) = result.unused_values
    assert [item.key.stored_name for item in store.destinations] == ["password.v2000"]
    assert (store.value.source.group, store.value.reader) == (WEB, "a")
    assert not store.line.is_removal
    assert (result.grants, result.obstacles) == ((), ())


def test_a_key_is_not_copied_by_a_lost_host_whose_login_is_still_known():
    keys = {DB: {"password": stored("b")}, WEB: {"password": stored("bd")}}
    text, before = write_file(SHARED, web="d", db="c"), write_file(SHARED, web="d")
    (store,) = plan(text, keys, before=before, down="b", sockets="bcd").unused_values
    assert store.value.reader == "d"


def test_a_lost_key_that_a_token_cannot_copy_is_not_generated():
    (value,) = plan_loss(SHARED, write_file(SHARED, db="c"), sockets="").list_new_values()
    assert not value.may_generate


def test_generating_a_lost_value_again_needs_confirmation():
    secrets = LOGIN.replace("web.", "db.")
    (store,) = plan_loss(secrets, write_file(secrets, db="c")).unused_values
    assert store.value.may_generate
    assert store.line.is_removal


def test_a_value_is_kept_while_its_unreachable_reader_is_listed():
    result = plan_loss(SHARED, write_file(SHARED, db="bc"))
    assert list_steps(result) == []
    assert list(map(type, result.obstacles)) == [UnavailableError]


def test_a_lost_certificate_is_neither_drift_nor_an_obstacle():
    """The plan has a step that discards it, which test_sites.py tests."""
    secrets = {WEB: {"certificate-account": stored("c", is_used=False)}}
    result = plan(write_file(""), secrets, down="c")
    assert (result.drift, result.obstacles) == ((), ())


def test_every_secret_but_a_restricted_certificate_follows_the_roles():
    secrets = {
        "by_hand": stored("a"),
        "certificate-account": stored("d", is_used=False),
        "certificate.shop": stored("a", is_used=False, is_restricted=True),
    }
    (addition,) = plan(write_file("", web="ac"), {WEB: secrets}, sockets="ad").new_hosts
    assert addition.keys_by_reader == {"a": ("by_hand",), "d": ("certificate-account",)}


@pytest.mark.parametrize(("is_locked", "obstacles"), [(False, [DeniedError]), (True, [])])
def test_a_token_adds_a_reader_only_in_a_locked_ring(is_locked, obstacles):
    secrets = {WEB: {"password": stored("a")}}
    result = plan(write_file(web="ac"), secrets, sockets="", is_locked=is_locked)
    assert list(map(type, result.obstacles)) == obstacles


def test_removed_readers_get_one_step_for_all_their_secrets():
    secrets = {WEB: {"password": stored("ac"), "token": stored("ac")}}
    result = plan(write_file(), secrets, before=write_file(web="ac"))
    (removal,) = result.removals
    (risk,) = result.risks
    assert removal.member_ids == ("c",)
    assert "login, web.default:token" in risk.reason


@pytest.mark.parametrize("down", ["", "c"])
def test_the_next_value_omits_a_removed_host_and_keeps_one_that_was_added_by_hand(down):
    secrets = {WEB: {"password": stored("acd")}}
    inputs = build_inputs(write_file(), secrets, before=write_file(web="ac"), down=down)
    (key,) = inputs.fleet.secret_keys
    assert list_next_readers(inputs, list_access(inputs)[WEB], key) == {"a", "d"}


def test_a_lost_host_does_not_read_the_value_that_replaces_its_own():
    result = plan_loss(SHARED, write_file(SHARED, db="c"), rotated_secrets=("login",))
    (store,) = result.unused_values
    assert {item.key.group: item.readers for item in store.destinations} == {DB: {"c"}, WEB: {"a"}}


@pytest.mark.parametrize(
    ("earlier", "steps"),
    [
        (stored("a", stamp=0.5), ["revert secret login"]),
        (stored("a", stamp=0.5, is_exposed=True), []),
        (stored("c", stamp=0.5), []),
        (None, []),
    ],
    ids=["usable", "known to a removed host", "lost", "deleted"],
)
def test_a_rollback_returns_only_to_a_usable_value(earlier, steps):
    secrets = {"password": stored("a"), **({"password.v1": earlier} if earlier else {})}
    options = {"before": write_file(), "down": "c", "earlier_versions": {f"{WEB}:password": 1}}
    assert list_steps(plan(write_file(), {WEB: secrets}, **options)) == steps


@pytest.mark.parametrize(("down", "obstacles"), [("", []), ("c", [UnavailableError])])
def test_a_shared_secret_returns_only_while_all_of_its_hosts_are_reachable(down, obstacles):
    text, readers = write_file(SHARED, web="ac"), {WEB: "ac", DB: "b"}
    secrets = {
        group: {"password": stored(hosts), "password.v1": stored(hosts, stamp=0.5)}
        for group, hosts in readers.items()
    }
    versions = {f"{group}:password": 1 for group in readers}
    inputs = build_inputs(text, secrets, before=text, down=down, earlier_versions=versions)
    groups = inputs.state.facts.groups
    groups[WEB] = replace(groups[WEB], members=["a", "c"])
    result = plan_secrets(inputs)
    assert list_steps(result) == ["revert secret login"]
    assert list(map(type, result.obstacles)) == obstacles


def test_only_a_webhook_that_the_file_has_declared_is_removed():
    secrets = {"stead.notifications": {"webhook": stored("ab", is_used=False)}}
    with_alerts = write_file("fleet.alerts = true\n")
    assert list_steps(plan(write_file(""), secrets, before=with_alerts)) == ["remove alerts"]
    assert list_steps(plan(write_file(""), secrets, before=write_file(""))) == []


def count_lines(count):
    """Return how many lines of Python parse and plan `count` secrets, of which half are stored."""
    text = "".join(f'secret.s{n} = {{ keys = ["{WEB}:k{n}"] }}\n' for n in range(count))
    secrets = {WEB: {f"k{n}": stored("ad") for n in range(count // 2)}}
    lines = 0

    def trace(*_):
        nonlocal lines
        lines += 1
        return trace

    previous = sys.gettrace()
    sys.settrace(trace)
    try:
        plan(write_file(text, web="ac"), secrets, before=write_file(text, web="ad"))
    finally:
        sys.settrace(previous)
    return lines


def test_planning_is_linear_in_the_number_of_secrets():
    assert count_lines(400) < 4.2 * count_lines(100)
