"""The first revision of a converted project says what runs, and gives up no data or variable."""

import pytest
from msgspec.structs import replace

from hart.toml import dumps
from stead.files.project_file import parse
from stead.files.project_translation import Circumstances, translate
from stead.plan.build_records import NO_RECORDS
from stead.plan.conversion import Conversion
from stead.plan.ring_state import RingState
from stead.plan.secrets.lost_readers import list_keys
from steadlib.errors import ConflictError, UnavailableError
from supervisor.fleet.conversion_messages import RecordedProject
from supervisor.fleet.core.declaration_validation import validate
from supervisor.fleet.core.project_history import Entry
from supervisor.fleet.core.project_record import Deployment, Member, Record
from supervisor.fleet.core.status_types import FleetHost
from supervisor.fleet.planning_messages import GroupFacts

WEB1, WEB2 = "1" * 32, "2" * 32
RELEASE, SERVER_RELEASE = "shop/shop/1/20260101000000", "shop/postgresql/17.1/20260101000000"
SPECS = {
    "shop": 'ident = "shop/shop"\nisolate = true',
    "shop-postgresql": 'ident = "shop/postgresql"\nname = "shop-postgresql"\nisolate = true',
}
RECORD = Record(
    hosts={
        "a": Member(login="root@web1", member_id=WEB1),
        "b": Member(login="root@web2", member_id=WEB2),
    },
    data_host="a",
    deployments=(Deployment(release=RELEASE),),
    servers={"postgresql": SERVER_RELEASE},
)


def refer(location):
    return {"secret": f"ring:{location}"}


CONFIG = {
    "web": {"domains": ["shop.test"]},
    "postgresql": {"password": refer("shop.default/postgresql.password")},
    "env": {"MOOD": "calm", "DATABASE_URL": refer("shop.default/env.DATABASE_URL.v1")},
}
SERVER_CONFIG = {
    "port": 5433,
    "clients": ["127.0.0.1/32"],
    "accounts": {"app": {"password": refer("shop-postgresql.default/accounts.app.password")}},
}


def convert(
    tmp_path, *, reporting=(WEB1, WEB2), reachable=(WEB1, WEB2), record=RECORD, specs=None, **fields
):
    project = parse('name = "shop"\nhosts = ["root@web1", "root@web2"]', "production")
    empty = RingState.build_empty("stead", "shop")
    groups = {
        "shop.default": GroupFacts(config=dumps(CONFIG)),
        "shop-postgresql.default": GroupFacts(config=dumps(SERVER_CONFIG)),
    }
    hosts = [
        FleetHost(name=key[0], member_id=key, is_reachable=key in reachable, is_supported=True)
        for key in (WEB1, WEB2)
    ]
    state = RingState.build(replace(empty.facts, groups=groups), replace(empty.fleet, hosts=hosts))
    loaded = {WEB1: SPECS, WEB2: specs or {"shop": SPECS["shop"]}}
    reports = {
        key: RecordedProject(
            record=record,
            entries=(Entry(release=RELEASE, binds=("postgresql",)),),
            specs=loaded[key],
            keys={},
            has_generated_url=False,
            **{
                "releases": {"shop": RELEASE, "shop-postgresql": SERVER_RELEASE},
                **(fields if key == WEB2 else {}),
            },
        )
        for key in reporting
    }
    return Conversion(translate(project, tmp_path, Circumstances()), state, reports)


def test_the_services_keep_their_releases_and_hosts(tmp_path):
    declaration = convert(tmp_path).declare(NO_RECORDS, {})
    validate(declaration)
    idents = {name: str(item.parse().ident) for name, item in declaration.services.items()}
    assert idents == {"shop": RELEASE, "shop-postgresql": SERVER_RELEASE}
    roles = {key: host.roles for key, host in declaration.hosts.items()}
    assert roles == {"root@web1": ("web", "db"), "root@web2": ("web",)}
    assert declaration.protection.isolate
    assert convert(tmp_path).is_isolated  # It needs no `isolate` in stead.toml.


def test_only_the_derived_keys_become_those_of_the_file(tmp_path):
    application, server = convert(tmp_path).declare(NO_RECORDS, {}).config_scopes.values()
    assert application.implied_keys == (("web", "domains"),)
    assert application.secret_keys == ("postgresql.password",)
    assert (server.implied_keys, server.secret_keys) == (
        (("clients",),),
        ("accounts.app.password",),
    )


def test_a_stopped_project_stays_stopped_with_its_releases_and_derived_keys(tmp_path):
    record = replace(
        RECORD, hosts={"b": RECORD.hosts["b"]}, data_host="b", options=("--isolate=true",)
    )
    server = {"shop-postgresql": SPECS["shop-postgresql"]}
    conversion = convert(
        tmp_path, reporting=[WEB2], reachable=[WEB2], record=record, specs=server, releases={}
    )
    conversion.check(is_restore=False, may_leave_data=False)

    declaration = conversion.declare(NO_RECORDS, {})

    validate(declaration)
    application, server = (item.parse() for item in declaration.services.values())
    assert (str(application.ident), str(server.ident)) == (RELEASE, SERVER_RELEASE)
    assert application.isolate
    assert list(map(str, application.binds)) == ["postgresql:shop-postgresql.default"]
    assert not application.should_run
    assert declaration.config_scopes["shop.default"].secret_keys == ("postgresql.password",)


def test_the_loss_of_a_host_can_rotate_the_generated_password(tmp_path):
    declaration = convert(tmp_path).declare(NO_RECORDS, {})
    (name,) = declaration.implied_secrets
    assert list_keys(declaration, name) == {
        "shop.default:postgresql.password",
        "shop-postgresql.default:accounts.app.password",
    }


def test_a_lost_data_host_needs_a_decision_and_keeps_its_server(tmp_path):
    conversion = convert(tmp_path, reporting=[WEB2], reachable=[WEB2])
    with pytest.raises(UnavailableError):
        conversion.check(is_restore=False, may_leave_data=False)
    conversion.check(is_restore=True, may_leave_data=False)
    declaration = conversion.declare(NO_RECORDS, {})
    assert declaration.hosts["root@web1"].roles == ("web", "db")
    assert declaration.data["shop-postgresql"].is_on_lost_host


@pytest.mark.parametrize(
    "situation",
    [
        {"reporting": [WEB1]},
        {"record": replace(RECORD, unfinished_restore="stead restore")},
        {"record": replace(RECORD, deployments=(Deployment(release=f"other{RELEASE}"),))},
        {"has_open_rollout": True},
        {"newer_generation": 20260101},
    ],
)
def test_an_unlisted_host_unfinished_work_or_wrong_data_is_refused(tmp_path, situation):
    with pytest.raises(ConflictError):
        convert(tmp_path, **situation).check(is_restore=False, may_leave_data=False)


@pytest.mark.parametrize(
    "difference",
    [
        {"specs": {"shop": f"{SPECS['shop']}\ndrain = 9"}},
        {"releases": {"shop": "shop/shop/2/20260102000000"}},
    ],
)
def test_hosts_with_different_settings_or_releases_are_refused(tmp_path, difference):
    conversion = convert(tmp_path, **difference)
    with pytest.raises(ConflictError):
        conversion.declare(NO_RECORDS, {})
