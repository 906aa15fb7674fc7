"""The validation, limits and history of a fleet's declaration."""

import zlib
from random import Random

import pytest

from hart.keys.cache import generate_ring_key
from steadlib.limits import SERVICES_MAX
from steadlib.wire import encode
from supervisor.features.fleet.core import document
from supervisor.features.fleet.core.declaration import Declaration, DeclaredHost, DeclaredService
from supervisor.features.fleet.core.document import (
    NO_DOCUMENT,
    Content,
    Document,
    SpecChange,
    revise,
)
from supervisor.features.fleet.core.state import FleetRevision
from supervisor.features.fleet.core.validation import validate
from supervisor.model.lock.scopes import FLEET_KEY
from tests.support.explanations import raises_explained
from tests.support.ring.records import make_record_store, put
from tests.support.sim.fleet.declarations import declare_service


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
        content = revise(NO_DOCUMENT, Declaration(hosts=hosts), 1, {}, ())
        return document.encode_document(content, by="", at=0, summary="")

    assert encode(1000)
    with raises_explained("limit", document.BODY_MAX):
        encode(4000)


@pytest.mark.parametrize("data", [b"", b"text", document.pack("x")[:-2], document.pack("x" * 200)])
def test_corrupt_and_oversized_content_is_refused(data):
    with raises_explained("format", has_advice=False):
        document.unpack(data, str, limit=100)


@pytest.mark.parametrize(
    ("is_rejected", "proven", "drain"), [(False, ["web"], 2), (False, [], 1), (True, ["web"], 1)]
)
def test_the_fallback_is_the_last_spec_that_worked(is_rejected, proven, drain):
    first = revise(NO_DOCUMENT, declare(drain=1), 1, {}, ())
    second = revise(Document(1, first), declare(drain=2), 2, {}, ["web"])
    rejections = {second.changes["web"].id: "crashed"} if is_rejected else {}
    third = revise(Document(2, second), declare(drain=3), 3, rejections, proven)
    assert third.changes["web"].fallback == declare(drain=drain).services["web"].spec
    assert third.ancestry == (third.id, second.id, first.id)


def test_the_history_names_the_services_that_each_revision_has_changed():
    records = make_record_store()
    hosts = {name: DeclaredHost(("web",), name * 32) for name in "ab"}
    for revision, names in enumerate((["web", "db"], ["web", "cache"]), start=1):
        declaration = Declaration(
            services={name: declare_service(name) for name in names}, hosts=hosts
        )
        content = revise(document.read_document(records), declaration, revision, {}, ())
        put(records, FLEET_KEY, document.encode_document(content, by="ann", at=1.0, summary="why"))
    assert document.read_document(records).history == (
        FleetRevision(revision=1, by="ann", at=1.0, summary="why", services=["db", "web"]),
        FleetRevision(revision=2, by="ann", at=1.0, summary="why", services=["cache", "db"]),
    )


@pytest.mark.parametrize(
    ("body", "has_advice"),
    [
        (b"\xc1", False),
        (encode([]), False),
        (encode({"format": document.FORMAT + 1}), True),
        *(
            (encode({"format": 1, "content": document.pack(content)}), False)
            for content in (1, Content(), Content(declaration=declare(), ancestry=(b"id",)))
        ),
    ],
    ids=["undecodable", "no map", "newer", "no content", "no ID", "no changes"],
)
def test_an_unreadable_document_is_explained_until_it_is_deleted(body, has_advice):
    records = make_record_store()
    put(records, FLEET_KEY, body)
    with raises_explained("format", has_advice=has_advice):
        document.read_document(records)
    put(records, FLEET_KEY, None)
    assert document.read_document(records) == Document(2)


def test_a_published_revision_is_read_back():
    records, content = make_record_store(), revise(NO_DOCUMENT, declare(), 1, {}, ())
    put(records, FLEET_KEY, document.encode_document(content, by="ann", at=1.0, summary=""))
    stored = document.read_document(records)
    assert (stored.revision, stored.content) == (1, content)


@pytest.mark.parametrize("reason", ["", "crash"])
def test_an_unchanged_service_keeps_its_change_and_its_rejection(reason):
    first = revise(NO_DOCUMENT, declare(), 1, {}, ())
    change_id, history = first.changes["web"].id, tuple(range(document.HISTORY_KEPT))
    declaration = Declaration(services=declare().services, config_versions={"web.default": 1})
    second = revise(
        Document(1, first, history), declaration, 2, {change_id: reason} if reason else {}, ()
    )
    assert second == Content(
        declaration=declaration,
        ancestry=(second.id, first.id),
        changes={"web": SpecChange(change_id, rejection=reason)},
        changed_configs=("web.default",),
        earlier=history[1:],
    )


def test_concurrent_changes_have_different_ids():
    first = revise(NO_DOCUMENT, declare(), 1, {}, ())
    parents = [Content(), first, revise(Document(1, first), declare(drain=9), 2, {}, ())]
    ids = {
        revise(Document(2, parent), declare(drain=drain), 3, {}, ()).changes["web"].id
        for parent in parents
        for drain in (1, 2)
    }
    assert len(ids) == 6


def test_a_host_has_its_pinned_and_its_claimed_roles():
    hosts = {role: DeclaredHost((role,), f"{role} ID") for role in ("db", "cache")}
    assert Declaration(hosts=hosts).list_roles("db ID", ["web"]) == ["db", "web"]


def test_the_largest_content_that_can_be_published_can_be_read(monkeypatch):
    content = revise(NO_DOCUMENT, declare(), 1, {}, ())
    size = len(zlib.decompress(document.pack(content)))
    monkeypatch.setattr(document, "UNPACKED_MAX", size)
    assert document.encode_document(content, by="", at=0, summary="")
    assert document.unpack(document.pack(content), Content, size) == content
    monkeypatch.setattr(document, "UNPACKED_MAX", size - 1)
    with raises_explained("limit", size):
        document.encode_document(content, by="", at=0, summary="")
