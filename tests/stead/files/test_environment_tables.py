"""What an environment of a fleet file inherits and overrides."""

import tomllib

import pytest

from stead.files.environment_tables import select_environment
from stead.files.fleet_file import parse_fleet_file
from steadlib.fields import Fields
from tests.support.errors import raises_error

FILE = """
fleet.name = "shop"
hosts = { "me@a" = ["web", "db"], "me@b" = ["depot"] }
service.api = { plan = "./api", roles = ["web"] }
service.db = { ident = "t/db", roles = ["db"] }
config."api.default" = { names = ["a", "b"], pool = { size = 9, idle = 1 } }
[environments.staging]
"""
HOSTS = 'hosts."me@test" = ["web"]\n'


def parse(overrides, environment="staging"):
    return parse_fleet_file(tomllib.loads(FILE + overrides), "fleet.toml", environment)


def select(text):
    return select_environment(Fields(tomllib.loads(text), "fleet.toml"), "staging")


def test_an_environment_has_its_own_ring_and_hosts_but_the_same_origin():
    production, staging = parse(HOSTS, "production"), parse(HOSTS)
    assert (production.name, production.ssh_hosts) == ("shop", ["me@a", "me@b"])
    assert (staging.name, staging.ssh_hosts) == ("shop-staging", ["me@test"])
    assert staging.origin == production.origin == "shop"


def test_a_role_needs_no_host_in_an_environment():
    staging = parse(HOSTS)
    assert staging.list_hosts(staging.services["db"].roles) == []
    assert "depot" not in staging.roles


def test_a_role_of_a_listed_host_is_not_open_to_any_number_of_hosts():
    assert set(parse(HOSTS).roles) == {"db"}
    assert set(parse(HOSTS + "role.web = {}").roles) == {"db", "web"}


def test_tables_are_merged_and_other_values_are_replaced():
    document = select(FILE + HOSTS + 'config."api.default" = { names = ["c"], pool.size = 2 }')
    assert document["config"] == {"api.default": {"names": ["c"], "pool": {"size": 2, "idle": 1}}}


def test_nothing_that_names_productions_resources_is_inherited():
    document = select(
        'fleet.name = "shop"\n'
        'role.web.aws.instance_type = "t3.small"\n'
        'role.db.aws.instance_type = "t3.small"\n'
        'service.api = { roles = ["web"], aws_role = "x", load_balancers = ["y"], run_on = "a" }\n'
        f"[environments.staging]\n{HOSTS}"
    )
    assert (document["role"], document["service"]) == ({"db": {}}, {"api": {"roles": ["web"]}})


def test_a_plan_and_an_ident_replace_each_other():
    staging = parse(HOSTS + 'service.api.ident = "t/api"\nservice.db.plan = "postgresql"')
    assert list(staging.plans) == ["db"]
    assert str(staging.services["api"].spec.ident) == "t/api"


@pytest.mark.parametrize(
    ("overrides", "environment", "code", "thing"),
    [
        (HOSTS, "stagign", "not_found", "fleet.toml"),
        ("", "staging", "format", "fleet.toml [environments] [staging]"),
        (HOSTS + "[environments.production]", "production", "format", "fleet.toml"),
        (HOSTS + "servcie = {}", "staging", "format", "fleet.toml:staging"),
        (HOSTS + "service.api.rols = []", "staging", "format", "fleet.toml:staging [service.api]"),
    ],
)
def test_an_error_names_its_place(overrides, environment, code, thing):
    with raises_error(code, thing=thing):
        parse(overrides, environment)


def test_an_environment_needs_a_name_to_get_its_own_ring():
    document = {"hosts": {"a": []}, "environments": {"staging": {"hosts": {"b": []}}}}
    with raises_error("format", thing="fleet.toml [environments] [staging]"):
        parse_fleet_file(document, "fleet.toml", "staging")
