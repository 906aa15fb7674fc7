"""Tests of how much of a package is sent to a host."""

import io
import random
from types import SimpleNamespace
from unittest.mock import MagicMock

from hart.ident import Ident
from hart.installed.tree import InstalledTree
from hart.package_patch import restore_package
from hart.root import Root
from hart.target import host_target
from stead.agent import builds_and_transfers
from stead.hosts import package_delivery
from stead.hosts.operations import WritePatched
from steadlib.limits import MIB
from tests.support.packages.building import build_block_package, trust

SERVER = random.Random(1).randbytes(5 * MIB)


def test_a_server_that_another_project_has_installed_is_sent_as_a_patch(tmp_path) -> None:
    installed = Ident("acme", "postgresql", "18.1", "20260101000000")
    wanted = Ident("blog", "postgresql", "18.1", "20260202000000")
    for release in (installed, wanted):
        content = build_block_package(tmp_path, release, {"bin/postgres": SERVER})
    tree = InstalledTree(Root(tmp_path / "host"))
    tree.install(tmp_path / installed.archive_name(host_target()), trust)
    received = {}

    def receive(request, source=()):
        if isinstance(request, WritePatched):
            received[request.base] = b"".join(source)

    builder = MagicMock(
        call=lambda request, sink: builds_and_transfers.send_patch(
            request, SimpleNamespace(write=sink)
        )
    )
    host, path = MagicMock(call=receive), tmp_path / wanted.archive_name(host_target())
    artifact = SimpleNamespace(ident=str(wanted), path=str(path), size=len(content))
    inventories = {host: SimpleNamespace(installed=[str(installed)])}

    assert package_delivery.send_patch(builder, artifact, inventories, path) == [host]
    patch = received[str(installed)]
    assert len(patch) < len(content) / 100
    assert b"".join(restore_package(io.BytesIO(patch), tree.get(installed).path)) == content
