"""A supervisor trusts the private CA of its fleet's depot, and only for that depot."""

import asyncio
from pathlib import Path

import pytest

from hart.ident import Ident
from hart.installed.tree import InstalledTree
from hart.keys.cache import KeyCache
from hart.root import Root
from steadlib.errors import SteadError
from supervisor.service.depot.depot_access import Depots
from tests.support.depot.tls_server import certificate, pytestmark, url

__all__ = ["certificate", "pytestmark", "url"]  # Fixtures.


@pytest.mark.asyncio
@pytest.mark.parametrize(("is_declared", "cause"), [(True, "a web server"), (False, "not trusted")])
async def test_the_ca_is_trusted_for_the_declared_depot(
    tmp_path, url, certificate, is_declared, cause
):
    """After a successful handshake, the client finds a web server instead of a depot."""
    root, authority = Root(tmp_path), await asyncio.to_thread(Path(certificate).read_text)
    depots = Depots(InstalledTree(root), KeyCache(root.keys), {}, switch=False)
    depots.use_declared(url if is_declared else "https://depot.example.org", authority)
    with pytest.raises(SteadError, match=cause):
        await depots.has_release(url, Ident.parse("t/web/1/20260101000000"))
