"""Tests of the checks that `stead database import` makes before it changes anything."""

from contextlib import nullcontext
from io import BytesIO
from unittest.mock import Mock

import pytest

from stead.cli.project import database
from steadlib.errors import UsageError


def test_import_is_refused_if_the_project_has_no_postgresql(monkeypatch):
    hosts = Mock()
    hosts.project.service = "shop"
    monkeypatch.setattr(database, "connect_server", lambda *_: nullcontext((hosts, "mariadb")))
    with pytest.raises(UsageError, match="shop-mariadb"):
        database.import_dump.callback(BytesIO(), 300, "production", yes=True, as_json=False)
