"""The bind `database_url` gives DATABASE_URL to a package that names no database."""

from urllib.parse import urlsplit

import pytest

from tests.support.sim.fleet.commands import run
from tests.support.sim.fleet.databases import (
    build_file,
    declare,
    fleet_with_servers,
    publish_client,
    read_config,
    read_secret,
)
from tests.support.sim.fleet.fleet_files import apply, refuse
from tests.support.sim.fleet.service import DEFAULTS, extend_config

pytestmark = [pytest.mark.simulation, pytest.mark.long]
BIND = 'binds = ["database_url:postgresql.default"]'
EXTERNAL = "postgresql://me:secret@db.example.org/shop"


@pytest.fixture
def fleet(tmp_path):
    with fleet_with_servers(tmp_path) as fleet:
        yield fleet


@pytest.fixture(autouse=True)
def shop(fleet):
    defaults = {"default.toml": DEFAULTS + '[env]\nDATABASE_URL = ""\n'}
    fleet.publish("t/shop/1", defaults | extend_config(url="{{cfg.env.DATABASE_URL}}"))


def read_urls(fleet):
    return [host.process("shop").config["url"] for host in fleet.hosts]


def set_url(fleet):
    arguments = ("config", "apply", "--secret", "shop.default", "env.DATABASE_URL", "--for=h1,h2")
    run(fleet.hosts[0], *arguments, stdin=EXTERNAL)
    fleet.wait(20)


def test_each_host_gets_the_url_at_which_it_reaches_the_server(fleet):
    text = build_file(declare("shop", BIND))
    apply(fleet, text, "--yes")

    password = read_secret(fleet, "postgresql", "accounts.app.password")
    addresses = "127.0.0.1", fleet.hosts[0].internals.sys.ip
    assert read_urls(fleet) == [f"postgresql://app:{password}@{ip}:5432/app" for ip in addresses]
    assert read_config(fleet, "shop")["env"]["PGSSLMODE"] == "disable"
    apply(fleet, text, "--dry-run")

    apply(fleet, text + '[config."postgresql.default"]\nport = 5440\n', "--yes")
    assert {urlsplit(url).port for url in read_urls(fleet)} == {5440}


def test_an_earlier_url_is_replaced_only_after_confirmation(fleet):
    apply(fleet, '[hosts]\nh1 = ["app"]\nh2 = ["app"]\n' + declare("shop", ""), "--yes")
    set_url(fleet)
    text = build_file(declare("shop", BIND))

    refuse(fleet, text, 6)
    apply(fleet, text, "--yes")

    password = read_secret(fleet, "postgresql", "accounts.app.password")
    assert password != EXTERNAL
    assert {urlsplit(url).password for url in read_urls(fleet)} == {password}


def test_a_url_that_is_set_later_is_used_as_it_is(fleet):
    apply(fleet, build_file(declare("shop", BIND)), "--yes")
    set_url(fleet)
    assert read_urls(fleet) == [EXTERNAL, EXTERNAL]


def test_such_a_server_has_no_other_client(fleet):
    publish_client(fleet, "blog")
    refuse(fleet, build_file(declare("shop", BIND), declare("blog")), 3, "--yes")


def test_a_switch_to_a_declared_login_must_keep_the_database(fleet):
    apply(fleet, build_file(declare("shop", BIND, ident="t/shop/1")), "--yes")
    client = publish_client(fleet, "shop", 'account = "shop"\ndatabase = "shop"', version=2)
    text = build_file(declare("shop", ident=client))

    refuse(fleet, text, 6, "--yes")

    names = '[config."shop.default".postgresql]\naccount = "app"\ndatabase = "app"\n'
    apply(fleet, text + names, "--yes")


def test_a_switch_from_a_declared_login_must_keep_the_database(fleet):
    client = publish_client(fleet, "shop", 'account = "shop"', version=2)
    apply(fleet, build_file(declare("shop", ident=client)), "--yes")

    refuse(fleet, build_file(declare("shop", BIND, ident="t/shop/1")), 6, "--yes")
