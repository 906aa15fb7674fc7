"""The validation, limits and history of a fleet's declaration."""

import zlib
from random import Random

import pytest
from msgspec.structs import replace

from hart.keys.cache import generate_ring_key
from steadlib.limits import SERVICES_MAX
from steadlib.wire import encode
from supervisor.fleet.core import document
from supervisor.fleet.core.change import Change, GroupStep, RetainedService
from supervisor.fleet.core.declaration import (
    ConfigScope,
    Declaration,
    DeclaredHost,
    DeclaredService,
)
from supervisor.fleet.core.declaration_validation import validate
from supervisor.fleet.core.document import (
    Content,
    Document,
    FormerGroup,
    revise,
)
from supervisor.fleet.core.document_format_1 import (
    FirstContent,
    SpecChange,
    has_same_first_fields,
)
from supervisor.fleet.core.owners import FLEET_FILE
from supervisor.fleet.core.status_types import FleetRevision
from supervisor.model.groups.config import ConfigId
from supervisor.model.lock.scopes import FLEET_KEY
from tests.support.explanations import raises_explained
from tests.support.ring.records import make_record_store, put
from tests.support.sim.fleet.declarations import declare_service

STEP = GroupStep(id="s", group="web.default", stage=1, config=ConfigId(2), base_config=ConfigId(1))
CHANGE = Change(id="c", revision=1, steps=(STEP,))


def encode_body(format_number, content):
    return encode({"format": format_number, "content": document.pack(content)})


def declare(**settings):
    return Declaration(services={"web": declare_service("web", **settings)})


@pytest.mark.parametrize(
    ("declaration", "code", "has_advice"),
    [
        (Declaration(services={"web": DeclaredService("ident =", ())}), "format", False),
        (Declaration(services=dict.fromkeys(map(str, range(SERVICES_MAX + 1)))), "limit", False),
        (declare(ident="t/other"), "format", False),
        (declare(run_once="1"), "format", True),
        (declare(roles=["two words"]), "format", True),
        (declare(after=["web"]), "config", False),
        (Declaration(hosts={"a": DeclaredHost((), "short")}), "format", True),
        (Declaration(hosts=dict.fromkeys("ab", DeclaredHost((), "0" * 32))), "config", True),
        (Declaration(former_hosts=("short",)), "format", False),
        (Declaration(users=("--help",)), "format", False),
        (Declaration(origin_keys=("text",)), "format", False),
        (
            Declaration(origin_keys=(generate_ring_key("t", "20260101000000").text(),)),
            "format",
            True,
        ),
        (Declaration(depot_url="https://ann:password@depot.example.org"), "format", False),
        (Declaration(depot_authority="PRIVATE KEY"), "format", False),
        (Declaration(config_versions={"web": 1}), "format", False),
    ],
)
def test_an_invalid_declaration_is_refused(declaration, code, has_advice):
    with raises_explained(code, has_advice=has_advice):
        validate(declaration)


def test_a_thousand_hosts_fit_and_the_size_is_limited():
    def encode(count):
        rng = Random(1)
        hosts = {f"h{n}": DeclaredHost(("web",), rng.randbytes(16).hex()) for n in range(count)}
        content = revise(Document(), Declaration(hosts=hosts), 1)
        return document.encode_document(content, by="", at=0, summary="")

    assert encode(1000)
    with raises_explained("limit", document.BODY_MAX):
        encode(4000)


@pytest.mark.parametrize("data", [b"", b"text", document.pack("x")[:-2], document.pack("x" * 200)])
def test_corrupt_and_oversized_content_is_refused(data):
    with raises_explained("format", has_advice=False):
        document.unpack(data, str, limit=100)


def test_the_ancestry_begins_with_the_newest_revision():
    first = revise(Document(), declare(drain=1), 1)
    second = revise(Document(1, first), declare(drain=2), 2)
    third = revise(Document(2, second), declare(drain=3), 3)
    assert third.ancestry == (third.id, second.id, first.id)


def test_the_history_names_the_services_that_each_revision_has_changed():
    records = make_record_store()
    hosts = {name: DeclaredHost(("web",), name * 32) for name in "ab"}
    for revision, names in enumerate((["web", "db"], ["web", "cache"]), start=1):
        declaration = Declaration(
            services={name: declare_service(name) for name in names}, hosts=hosts
        )
        content = revise(document.read_document(records, FLEET_FILE), declaration, revision)
        put(records, FLEET_KEY, document.encode_document(content, by="ann", at=1.0, summary="why"))
    assert document.read_document(records, FLEET_FILE).history == (
        FleetRevision(revision=1, by="ann", at=1.0, summary="why", services=["db", "web"]),
        FleetRevision(revision=2, by="ann", at=1.0, summary="why", services=["cache", "db"]),
    )


@pytest.mark.parametrize(
    ("body", "has_advice"),
    [
        (b"\xc1", False),
        (encode([]), False),
        (encode({"format": document.FORMAT + 1}), True),
        (encode_body(1, 1), False),
        (encode_body(2, 1), False),
        (encode_body(1, FirstContent()), False),
        (encode_body(2, Content()), False),
        (encode_body(1, FirstContent(declaration=declare(), ancestry=(b"id",))), False),
        *(
            (encode_body(2, replace(content, ancestry=(b"id",))), False)
            for content in (
                Content(base_specs={"web.default": "ident ="}),
                Content(former_groups={"web.default": FormerGroup("ident =", 1)}),
                Content(changes=(replace(CHANGE, steps=(replace(STEP, group="web"),)),)),
                Content(
                    changes=(
                        replace(CHANGE, retained_services={"db": RetainedService("ident =", ())}),
                    )
                ),
            )
        ),
    ],
    ids=[
        "undecodable",
        "no map",
        "newer",
        "no content in format 1",
        "no content",
        "no ID in format 1",
        "no ID",
        "no changes in format 1",
        "base spec",
        "former spec",
        "group of a step",
        "retained spec",
    ],
)
def test_an_unreadable_document_is_explained_until_it_is_deleted(body, has_advice):
    records = make_record_store()
    put(records, FLEET_KEY, body)
    with raises_explained("format", has_advice=has_advice):
        document.read_document(records, FLEET_FILE)
    put(records, FLEET_KEY, None)
    assert document.read_document(records, FLEET_FILE) == Document(2)


def test_a_published_revision_is_read_back():
    records, content = (
        make_record_store(),
        replace(revise(Document(), declare(), 1), changes=(CHANGE,)),
    )
    put(records, FLEET_KEY, document.encode_document(content, by="ann", at=1.0, summary=""))
    stored = document.read_document(records, FLEET_FILE)
    assert (stored.revision, stored.format, stored.content) == (1, 2, content)


def test_format_1_is_read_with_its_rejections_and_with_unknown_scopes():
    declaration = Declaration(
        services=declare(drain=2).services,
        config_versions={"web.default": 1, "db.default": 3},
        secret_names={"db.default:password": "db"},
    )
    changes = {"web": SpecChange("change", declare().services["web"].spec, rejection="crash")}
    first = FirstContent(
        declaration=declaration, ancestry=(b"id",), changes=changes, changed_services=("web",)
    )
    records = make_record_store()
    put(records, FLEET_KEY, encode_body(1, first))
    stored = document.read_document(records, FLEET_FILE)
    scopes = {
        "web.default": ConfigScope(has_table=None),
        "db.default": ConfigScope(has_table=None, secret_keys=("password",)),
    }
    assert (stored.format, stored.spec_changes, stored.content.id) == (1, changes, b"id")
    assert stored.content.declaration == replace(declaration, config_scopes=scopes)
    assert [revision.services for revision in stored.history] == [["web"]]


@pytest.mark.parametrize(
    ("declaration", "is_same"),
    [
        (replace(declare(), config_scopes={"web.default": ConfigScope()}), True),
        (Declaration(services={"web": DeclaredService("ident='t/web'", ("web",))}), True),
        (declare(drain=9), False),
        (declare(roles=["db"]), False),
        (replace(declare(), users=("ann",)), False),
    ],
)
def test_only_what_format_1_stores_makes_its_declaration_differ(declaration, is_same):
    assert has_same_first_fields(declare(), declaration) is is_same


def test_a_revision_inherits_the_recent_history_but_no_changes():
    first = replace(revise(Document(), declare(), 1), changes=(CHANGE,))
    history = tuple(range(document.HISTORY_KEPT))
    declaration = Declaration(services=declare().services, config_versions={"web.default": 1})
    second = revise(Document(1, first, history), declaration, 2)
    assert second == Content(
        declaration=declaration, ancestry=(second.id, first.id), earlier=history[1:]
    )


def test_concurrent_revisions_have_different_ids():
    first = revise(Document(), declare(), 1)
    parents = [Content(), first, revise(Document(1, first), declare(drain=9), 2)]
    ids = {
        revise(Document(2, parent), declare(drain=drain), 3).id
        for parent in parents
        for drain in (1, 2)
    }
    assert len(ids) == 6


def test_a_host_has_its_pinned_and_its_claimed_roles():
    hosts = {role: DeclaredHost((role,), f"{role} ID") for role in ("db", "cache")}
    assert Declaration(hosts=hosts).list_roles("db ID", ["web"]) == ["db", "web"]


def test_the_largest_content_that_can_be_published_can_be_read(monkeypatch):
    content = revise(Document(), declare(), 1)
    size = len(zlib.decompress(document.pack(content)))
    monkeypatch.setattr(document, "UNPACKED_MAX", size)
    assert document.encode_document(content, by="", at=0, summary="")
    assert document.unpack(document.pack(content), Content, size) == content
    monkeypatch.setattr(document, "UNPACKED_MAX", size - 1)
    with raises_explained("limit", size):
        document.encode_document(content, by="", at=0, summary="")
