"""A project gets a backup location only if somebody besides its hosts has the key."""

from types import SimpleNamespace

import pytest

from stead.hosts import local_backup_keys
from stead.project.steps import backups
from steadlib.errors import UsageError
from supervisor.model.backups.backup_state import BackupState

BUCKET = "s3://bucket/backups"


@pytest.mark.parametrize(
    ("situation", "is_refused"),
    [
        ({}, True),
        ({"has_terminal": True}, False),
        ({"has_terminal": True, "ci": "true"}, True),
        ({"supplied": "a"}, False),
        ({"location": ""}, False),
        ({"host_key": "a"}, True),
        ({"host_key": "a", "supplied": "b"}, True),
        ({"host_key": "a", "supplied": "a"}, False),
        ({"host_key": "a", "stored": "a"}, False),
        ({"host_key": "a", "place": BUCKET}, False),
    ],
)
def test_a_new_location_needs_a_key_that_is_kept(situation, is_refused, monkeypatch, tmp_path):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    monkeypatch.setenv("CI", situation.get("ci", ""))
    monkeypatch.setenv(local_backup_keys.KEY_VARIABLE, situation.get("supplied", ""))
    monkeypatch.setattr("sys.stderr.isatty", lambda: "has_terminal" in situation)
    state = BackupState(place=situation.get("place", ""))
    monkeypatch.setattr(backups, "read_backup_state", lambda _: (state, 0))
    if "stored" in situation:
        local_backup_keys.save_local_key("shop", situation["stored"])
    location = situation.get("location", BUCKET)
    hosts = SimpleNamespace(
        project=SimpleNamespace(service="shop", backup_location=location, backup_schedule=""),
        data_host=SimpleNamespace(call=lambda _: situation.get("host_key", "")),
    )

    if is_refused:
        with pytest.raises(UsageError):
            backups.require_kept_key(hosts)
    else:
        backups.require_kept_key(hosts)
