"""Test that a replacement depot host can decrypt the secrets that its predecessor stored."""

from pathlib import Path

import pytest

from depot.server.secrets.vault import Vault
from supervisor.features.clouds.aws.depot_key import fetch
from tests.support.aws.fake_aws import AwsProxy

pytestmark = pytest.mark.slow


def test_all_hosts_of_a_depot_have_the_same_key(aws: AwsProxy, tmp_path: Path) -> None:
    for name in ("first", "second"):
        assert (
            fetch("/stead-depot/prod/secrets-key", tmp_path / name / "secrets").stat().st_mode
            & 0o777
            == 0o600
        )
    sealed = Vault(tmp_path / "first").seal(b"token", now_us=0, has_no_secrets=False)
    assert Vault(tmp_path / "second").open(sealed) == b"token"
