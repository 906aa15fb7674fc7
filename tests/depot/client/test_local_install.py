"""Tests for the revocation check when a package is installed from a local file.

`stead pkg download` saves packages in `artifacts/` and key revocations in `keys/` next to it.
"""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from depot.client.local_install import check_downloaded_revocations
from hart.keys.cache import KeyCache
from tests.support.errors import raises_error
from tests.support.packages.building import KEY, unprivileged


def test_key_revoked_in_the_download_directory_is_rejected(tmp_path: Path) -> None:
    KeyCache(tmp_path / "keys").revoke(KEY.key)
    with raises_error("trust", reason="revoked_key"):
        check_downloaded_revocations(tmp_path / "artifacts" / "web.hart", KEY.key)


@pytest.mark.skipif(
    os.geteuid() != 0, reason="only root makes a directory that its user cannot read"
)
def test_unreadable_keys_directory_is_an_error_only_next_to_artifacts(
    tmp_path: Path,
) -> None:
    """A project may have an unrelated `keys/` directory next to its build output in `results/`."""
    (tmp_path / "keys").mkdir()
    with unprivileged(tmp_path):
        (tmp_path / "keys").chmod(0)
        check_downloaded_revocations(tmp_path / "results" / "web.hart", KEY.key)
        with pytest.raises(PermissionError):
            check_downloaded_revocations(tmp_path / "artifacts" / "web.hart", KEY.key)
