"""The validation, limits and history of a fleet's declaration."""

from random import Random

import pytest

from hart.keys.cache import generate_ring_key
from steadlib.errors import InputError, LimitError
from supervisor.features.fleet.core import document
from supervisor.features.fleet.core.declaration import Declaration, DeclaredHost, DeclaredService
from supervisor.features.fleet.core.document import NO_DOCUMENT, Document, revise
from supervisor.features.fleet.core.state import FleetRevision
from supervisor.features.fleet.core.validation import validate
from supervisor.model.lock.scopes import FLEET_KEY
from tests.support.ring.records import make_record_store, put
from tests.support.sim.fleet.declarations import declare_service


def declare(**settings):
    return Declaration(services={"web": declare_service("web", **settings)})


@pytest.mark.parametrize(
    "declaration",
    [
        Declaration(services={"web": DeclaredService("ident =", ())}),
        declare(ident="t/other"),
        declare(run_once="1"),
        declare(roles=["two words"]),
        declare(after=["web"]),
        Declaration(hosts={"a": DeclaredHost((), "short")}),
        Declaration(hosts=dict.fromkeys("ab", DeclaredHost((), "0" * 32))),
        Declaration(users=("--help",)),
        Declaration(origin_keys=("text",)),
        Declaration(origin_keys=(generate_ring_key("t", "20260101000000").text(),)),
        Declaration(depot_url="https://ann:password@depot.example.org"),
        Declaration(config_versions={"web": 1}),
    ],
)
def test_an_invalid_declaration_is_refused(declaration):
    with pytest.raises(InputError):
        validate(declaration)


def test_a_thousand_hosts_fit_and_the_size_is_limited():
    def encode(count):
        rng = Random(1)
        hosts = {f"h{n}": DeclaredHost(("web",), rng.randbytes(16).hex()) for n in range(count)}
        content = revise(NO_DOCUMENT, Declaration(hosts=hosts), 1, {}, ())
        return document.encode_document(content, by="", at=0, summary="")

    assert encode(1000)
    with pytest.raises(LimitError):
        encode(4000)


@pytest.mark.parametrize("data", [b"", b"text", document.pack("x")[:-2], document.pack("x" * 200)])
def test_corrupt_and_oversized_content_is_refused(data):
    with pytest.raises(InputError):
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
