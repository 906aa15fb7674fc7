"""The names of owners, what a project may declare, and which owner a service belongs to."""

import pytest
from msgspec.structs import replace

from steadlib.errors import FormatError
from supervisor.fleet.core.change import Change
from supervisor.fleet.core.declaration import (
    ConfigScope,
    Declaration,
    DeclaredData,
    DeclaredHost,
    DeclaredReboots,
    DeclaredSite,
)
from supervisor.fleet.core.declaration_validation import validate
from supervisor.fleet.core.document import Content, Document
from supervisor.fleet.core.owner_lookup import choose_document
from supervisor.fleet.core.owners import FLEET_FILE, describe_owner, is_owner, name_fact
from supervisor.fleet.core.proxy_sharing import list_declared_restrictions, list_proxy_hosts
from supervisor.model.lock.scopes import get_scope
from supervisor.model.reverse_proxy import PROXY_GROUP, WEB_SERVER
from supervisor.model.site_access import (
    NETWORKS_KEY,
    NO_PASSWORD_YET,
    PASSWORD_KEY,
    Restriction,
    add_restrictions,
)
from tests.support.sim.fleet.declarations import declare_service

FRONT, BACK = "1" * 32, "2" * 32
SHOP = Declaration(
    owner="shop",
    services={"web": declare_service("web"), "db": declare_service("db", ["db"])},
    hosts={"h1": DeclaredHost(("web",), FRONT), "h2": DeclaredHost(("db",), BACK)},
    sites={"web": DeclaredSite(domains=("shop.example.org",))},
)


@pytest.mark.parametrize("text", [FLEET_FILE, "shop", "my-shop.staging"])
def test_the_fleet_file_and_each_environment_are_owners(text):
    assert is_owner(text)


@pytest.mark.parametrize("text", ["Shop", "shop.", ".a", "a.b.c", "../a", "a*", "a\n", "a" * 41])
def test_an_owner_is_safe_in_a_key_a_pattern_and_a_file_name(text):
    assert not is_owner(text)
    with pytest.raises(FormatError):
        validate(replace(SHOP, owner=text))


def test_owners_differ_in_their_descriptions_and_facts():
    owners = (FLEET_FILE, "shop", "shop.staging", "shop-staging")
    assert len({describe_owner(owner) for owner in owners}) == len(owners)
    assert len({name_fact("fleet", owner) for owner in owners}) == len(owners)
    assert name_fact("fleet", FLEET_FILE) == "fleet"


@pytest.mark.parametrize(
    "shared",
    [
        {"services": {**SHOP.services, WEB_SERVER: declare_service(WEB_SERVER)}},
        {"config_scopes": {PROXY_GROUP: ConfigScope()}},
        {"config_scopes": {"other.default": ConfigScope()}},
        {"roles": {"web": {}}},
        {"reboots": DeclaredReboots(schedule="@weekly", window_s=3600)},
    ],
)
def test_only_the_fleet_file_declares_what_a_ring_or_a_host_shares(shared):
    validate(replace(SHOP, config_scopes={"web.default": ConfigScope()}))
    validate(replace(SHOP, owner=FLEET_FILE, **shared))
    with pytest.raises(FormatError):
        validate(replace(SHOP, **shared))


def test_a_service_belongs_to_the_owner_that_declares_or_else_remembers_it():
    retained = {name: declare_service(name) for name in ("web", "removed")}
    blog = Content(
        declaration=Declaration(owner="blog", data={"new": DeclaredData(source="renamed")}),
        changes=(Change(id="1", revision=1, steps=(), retained_services=retained),),
    )
    documents = [Document(1, content) for content in (blog, Content(declaration=SHOP))]
    owners = {"web": "shop", "removed": "blog", "renamed": "blog", "unknown": FLEET_FILE}
    assert {name: choose_document(documents, name).owner for name in owners} == owners


def test_a_host_needs_the_proxy_for_the_site_of_any_owner_or_as_a_service():
    fleet = Declaration(
        services={WEB_SERVER: declare_service(WEB_SERVER, ["db"])}, hosts=SHOP.hosts
    )
    assert list_proxy_hosts([SHOP]) == {FRONT}
    assert list_proxy_hosts([SHOP, fleet]) == {FRONT, BACK}
    assert list_proxy_hosts([replace(SHOP, sites={"web": DeclaredSite()})]) == set()


def test_a_project_declares_the_restrictions_of_its_sites():
    site = DeclaredSite(has_password=True, allowed_networks=("10.0.0.0/8",))
    restrictions = list_declared_restrictions(replace(SHOP, sites={"web": site}))
    rules = {PASSWORD_KEY: NO_PASSWORD_YET, NETWORKS_KEY: ["10.0.0.0/8"]}
    assert add_restrictions({}, restrictions) == {"sites": {"web": rules}}
    assert not list(list_declared_restrictions(SHOP))


@pytest.mark.parametrize(
    ("key", "present", "required", "enforced"),
    [
        (PASSWORD_KEY, "", NO_PASSWORD_YET, NO_PASSWORD_YET),
        (PASSWORD_KEY, "hash", NO_PASSWORD_YET, "hash"),
        (NETWORKS_KEY, [], ["a"], ["a"]),
        (NETWORKS_KEY, ["a", "b"], ["a"], ["a"]),
        (NETWORKS_KEY, ["a"], ["a", "b"], ["a"]),
        (NETWORKS_KEY, ["a"], [], ["a"]),
    ],
)
def test_a_required_restriction_only_closes_a_site_further(key, present, required, enforced):
    config = {"sites": {"web": {key: present}}}
    result = add_restrictions(config, [Restriction("web", key, required)])
    assert result == {"sites": {"web": {key: enforced}}}
    assert config == {"sites": {"web": {key: present}}}


@pytest.mark.parametrize(
    ("declaration", "key"),
    [({}, "ring/fleet"), ({"owner": ""}, "ring/fleet"), ({"owner": "a.b"}, "ring/project/a.b")],
)
def test_a_signed_publication_may_write_only_the_declaration_of_its_owner(declaration, key):
    """The scope is a part of the signature, so the fleet file's must equal that of Stead 0.5.0."""
    groups = ("permit/*", "group/*/permits/*", "group/*/config", "group/*/change")
    publication = {"command": "fleet publish", "declaration": declaration}
    restore = {"command": "data restore together", "publication": publication}
    assert get_scope(publication) == get_scope(restore) == (key, *groups, "ring/deletions/*")
    assert get_scope(publication | {"dry_run": True}) == ()
    assert get_scope(restore | {"publication": None}) == ()
