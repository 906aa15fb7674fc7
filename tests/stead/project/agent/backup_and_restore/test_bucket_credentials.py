"""Test how a host stores its access to a backup bucket."""

import json

from stead.project.agent.backup_and_restore import backups
from stead.project.agent_protocol.operations import SetBackupCredentials


def test_a_region_keeps_the_keys_but_new_keys_replace_everything(tmp_path, monkeypatch):
    monkeypatch.setattr(backups, "ensure_project_dir", lambda _: tmp_path)

    def store(credentials):
        backups.set_backup_credentials(SetBackupCredentials("shop", credentials))
        return json.loads((tmp_path / "credentials.json").read_text())

    keys = {"AWS_ACCESS_KEY_ID": "id", "AWS_SECRET_ACCESS_KEY": "secret"}
    region = {"AWS_DEFAULT_REGION": "eu-south-2"}
    assert store(keys) == keys
    assert store(region) == keys | region
    assert store(keys) == keys
    assert store({}) == {}
