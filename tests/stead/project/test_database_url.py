"""Tests of updating an application's DATABASE_URL during a deployment or a restore."""

from types import SimpleNamespace

import pytest

from stead.project.steps import backing_services, settings
from stead.project.steps.backing_services import format_database_url
from stead.project.steps.restore_settings import rewrite_url_copies
from steadlib.errors import ErrorCode, SteadError
from supervisor.backups.backup_manifest import GroupSettings


@pytest.mark.parametrize(
    ("code", "pending", "was_ready", "is_complete"),
    [
        (ErrorCode.CHANGE_UNCONFIRMED, 1, True, None),
        # An application that was already failing is tolerated.
        (ErrorCode.CHANGE_FAILED, 0, False, False),
        (ErrorCode.CHANGE_FAILED, 0, True, None),
        (ErrorCode.CHANGE_SUPERSEDED, 0, False, None),
    ],
)
def test_failed_url_change_stops_deployment_only_if_url_may_be_the_cause(
    monkeypatch, code, pending, was_ready, is_complete
):
    """`pending` counts the hosts that have yet to apply the change.

    `is_complete` is False if some hosts may still need the old URL, and None if the error is
    raised.
    """

    def store_secret(*_, **__):
        raise SteadError("secret", "is not in effect", error_code=code, pending=pending)

    monkeypatch.setattr(settings, "store_secret", store_secret)
    row = SimpleNamespace(ready=was_ready, state="ready", health="healthy", failures=0)
    host = SimpleNamespace(services={"web": row})
    hosts = SimpleNamespace(
        running=[host], project=SimpleNamespace(service="web", group="web.default")
    )
    if is_complete is None:
        with pytest.raises(SteadError):
            backing_services.store_database_url(hosts, host, "url")
    else:
        assert backing_services.store_database_url(hosts, host, "url") is is_complete


def test_restore_updates_variables_that_contain_database_password():
    old, new = "a" * 64, "b" * 64
    env = {"PASS": old, "DSN": f"postgres://app:{old}@10.0.0.1:5432/app?a", "PEER": "10.0.0.1:5432"}
    env["FIELDS"] = f"Host=10.0.0.1;Port=5432;Password={old}"
    backup = GroupSettings(config={"env": env}, secrets={}, files={})
    urls = format_database_url(old, "10.0.0.1:5432"), format_database_url(new, "10.0.0.2:5433")
    assert rewrite_url_copies(backup, *urls) == {
        "env.PASS": new,
        "env.FIELDS": f"Host=10.0.0.2;Port=5433;Password={new}",
        "env.DSN": f"postgres://app:{new}@10.0.0.2:5433/app?a",
    }
