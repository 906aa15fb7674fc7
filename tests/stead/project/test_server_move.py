"""Tests that a database server keeps its exact package when it moves to another host."""

from unittest.mock import DEFAULT, Mock

import pytest

from hart.runtime.postgresql_variant import Variant
from stead.project.agent_protocol.database_operations import FindReleaseForData
from stead.project.agent_protocol.replies import Inventory
from stead.project.steps import backing_services, packages

RELEASE = "shop/postgresql/15/20260101000000"
ARCHIVE = "shop-postgresql-15-20260101000000-x86_64-linux.hart"


@pytest.mark.parametrize("archives", [[ARCHIVE], []])
def test_a_server_is_built_only_if_the_former_host_lacks_its_package(monkeypatch, archives):
    former_host = Mock(services={"shop-postgresql": Mock(release=RELEASE)})
    new_host, other_host = Mock(services={}), Mock(services={})
    for host, names in ((former_host, archives), (new_host, []), (other_host, [])):
        host.call.return_value = Inventory(installed=[], packages=names, keys=[], projects=[])
    new_host.call.side_effect = lambda request: (
        "" if isinstance(request, FindReleaseForData) else DEFAULT
    )
    project = Mock(service="shop", database="postgresql", depot_url="", postgresql=Variant())
    hosts = Mock(
        project=project,
        server_releases={},
        data_host=new_host,
        configured=[new_host, other_host],
        connected=[new_host, other_host, former_host],
    )
    builder, copies = Mock(), []
    # Record each package transfer as (source, destination hosts).
    for name in ("copy_artifacts", "copy_from_builder"):
        monkeypatch.setattr(
            packages, name, lambda _, source, *rest: copies.append((source, rest[-1]))
        )
    backing_services.install(hosts, builder, Mock(binds=[], defaults={}))
    assert copies == [(former_host if archives else builder, [new_host])]
