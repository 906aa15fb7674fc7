"""Tests of the search for third-party components in running releases."""

import msgspec
import pytest

from depot import routes
from depot.client.inventory import find_impact
from depot.messages import Inventory
from hart.evidence.bundle import BLAKE2B
from hart.evidence.components import Purl, Selector
from hart.evidence.envelope import Kind, Subject, sign
from steadlib.errors import UsageError
from tests.support.depot.artifacts import KEY, artifact, ident
from tests.support.depot.running_depot import ident_params, running_depot

LIBSSL = "deb/debian/libssl3@3.0.17-1~deb12u2?upstream=openssl"


@pytest.mark.parametrize(
    ("text", "url", "expected"),
    [
        ("OpenSSL < 3.5.1", "conda/openssl@3.5.0?build=h1", True),
        ("openssl<3.5.1", "conda/openssl@3.5.1", False),
        ("openssl<3.5.2", "conda/openssl@3.5.10", False),
        ("openssl<3.5.1", "conda/openssl@3.5.1rc1", True),
        ("openssl>1.1.1,<1.1.1w", "generic/core/openssl@1.1.1a", True),
        ("openssl=3.5", "conda/openssl@3.5.0", True),
        ("openssl<3", "generic/openssl@main", True),
        ("curl<9", "conda/libcurl@8.1", True),
        ("pypi:django<=5.2", "conda/django@5.2+local?build=pyh1_0", True),
        ("xz", "conda/liblzma@5.8", True),
        ("python", "deb/debian/python3.11@3.11.2-6", True),
        ("zlib<=1.2.13", "deb/debian/zlib1g@1:1.2.13.dfsg-1?upstream=zlib", True),
        ("openssl", "pypi/pyopenssl@1", False),
        ("openssl<=3.0.17", LIBSSL, True),
        ("openssl<3.0.17-1~deb12u10", LIBSSL, True),
        ("conda:openssl", LIBSSL, False),
        ("openssl>=3", "rpm/rhel/openssl-libs@1:3.0.7-2?upstream=openssl-3.0.7-2.src.rpm", True),
        ("@babel/core<8", "npm/%40babel/core@7.1.0", True),
        ("golang.org/x/net<0.9", "golang/golang.org/x/net@v0.10.0", False),
    ],
)
def test_a_selector_matches_by_name_source_and_version(text, url, expected):
    assert Selector.parse(text).matches(Purl.parse(f"pkg:{url}")) == expected


@pytest.mark.parametrize(
    "text",
    ["", "a<", "a 3", "a<x", "a>2,<1", "a>1,<2,>3,<4", "pip:a", "a=3.*", "conda:openssl/3.5"],
)
def test_a_selector_that_could_match_nothing_is_refused(text):
    with pytest.raises(UsageError):
        Selector.parse(text)


async def publish(depot, token, package, openssl=None):
    assert (await depot.upload(package, token)).status == 201
    if openssl:
        tool = {"purl": "pkg:conda/openssl@1", "scope": "excluded"}
        sbom = {"components": [{"purl": f"pkg:conda/openssl@{openssl}"}, tool]}
        data = sign(Kind.SBOM, (Subject(name="a", digests={BLAKE2B: package.checksum}),), sbom, KEY)
        await depot.request(
            routes.EVIDENCE_UPLOAD, token=token, data=data, **ident_params(package.ident)
        )
    return str(package.ident)


async def report_and_search(depot, token, **body):
    await depot.request(
        routes.RUNNING_REPORT, token=token, json={"releases": {}} | body, member="a" * 32
    )
    response = await depot.request(
        routes.INVENTORY, token=token, query={"component": "openssl<3.5.1"}
    )
    inventory = msgspec.convert(response.json, Inventory)
    return find_impact(inventory, [key for key, urls in inventory.components.items() if urls])


def host(name, release, reachable=True):
    return {name * 32: {"name": name, "services": {"web.prod": release}, "reachable": reachable}}


@pytest.mark.asyncio
@pytest.mark.usefixtures("storage")
async def test_a_host_that_is_off_is_listed_until_it_has_updated(tmp_path):
    async with running_depot(tmp_path / "depot") as depot:
        token = await depot.create_acme_origin()
        bob = await depot.member(token, "bob")
        old, new = [
            await publish(depot, token, artifact(tmp_path / "w", ident(version=version)), version)
            for version in ("3.5.0", "3.5.1")
        ]
        off = {"b" * 32: {"name": "b", "reachable": False, "complete": False}}
        assert (await report_and_search(depot, token, hosts=off)).unchecked_hosts == ["b"]
        # In the last report, the ring has forgotten the host.
        for others in (host("b", old, reachable=False), off, {}):
            impact = await report_and_search(depot, token, hosts=host("a", new) | others)
            assert [(one.host, one.group) for one in impact.services] == [("b", "web.prod")]
            assert (impact.rebuild, impact.unreported_hosts) == (["acme/web"], ["b"])
        assert await report_and_search(depot, bob, hosts={"b" * 32: {}}) == impact
        impact = await report_and_search(depot, token, hosts=host("b", new))
        assert not any(msgspec.structs.astuple(impact))
        assert (await depot.request(routes.INVENTORY)).status == 401


@pytest.mark.asyncio
async def test_dependencies_are_searched_and_missing_sboms_are_named(tmp_path):
    """The report has the form that older supervisors send."""
    async with running_depot(tmp_path / "depot") as depot:
        token, library = (
            await depot.create_acme_origin(),
            artifact(tmp_path / "l", ident(name="tls")),
        )
        await publish(depot, token, library, "3.5.0")
        middle = artifact(tmp_path / "m", ident(name="http"), tdeps=[library.ident])
        await publish(depot, token, middle, "4")
        web = await publish(
            depot, token, artifact(tmp_path / "w", tdeps=[library.ident, middle.ident])
        )
        local = str(ident(name="local"))
        impact = await report_and_search(depot, token, releases={web: {"a": 1}, local: {"b": 1}})
        assert [one.host for one in impact.services] == ["a"]
        assert (impact.rebuild, impact.unchecked_releases) == (
            ["acme/http", "acme/tls", "acme/web"],
            [local, web],
        )


@pytest.mark.asyncio
@pytest.mark.usefixtures("storage")
async def test_a_host_is_still_named_after_its_report_has_expired(tmp_path, monkeypatch):
    async with running_depot(tmp_path / "depot") as depot:
        token = await depot.create_acme_origin()
        await report_and_search(depot, token, hosts=host("b", str(ident())) | {"c" * 32: {}})
        monkeypatch.setattr("depot.server.lifecycle.reported_hosts.REPORT_LIFETIME_US", 0)
        assert (await report_and_search(depot, token)).expired_hosts == ["b"]
