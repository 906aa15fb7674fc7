"""Tests that removing a host preserves the data in a container's writable layer."""

import pytest

from hart.root import Root
from stead.agent import data_files
from stead.hosts.fleet_operations import ListDataFiles
from stead.project.agent import cleanup
from stead.project.agent_protocol.operations import DeleteSecrets
from supervisor.backups import data_directory
from tests.support.packages.image_volumes import create_service, run_instance


@pytest.mark.parametrize(("name", "is_data"), [("app/a.db", True), ("etc/shop/config", False)])
def test_a_layer_is_listed_and_kept_only_if_it_has_data(tmp_path, monkeypatch, name, is_data):
    root = Root(tmp_path)
    for module in (cleanup, data_directory, data_files):
        monkeypatch.setattr(module, "ROOT", root)
    monkeypatch.setattr(data_files, "get_private_dir", lambda *_: tmp_path)
    files = run_instance(create_service(root.service("shop")), {name: "text"})
    assert bool(data_files.list_data_files(ListDataFiles("shop"))) == is_data
    cleanup.delete_secrets(DeleteSecrets("shop", with_proxy=False))
    assert (files / name).exists() == is_data
