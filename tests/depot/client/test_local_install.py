"""depot.client.local_install: what lies beside a package file."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from depot.client.local_install import check_downloaded_revocations
from hart.keys.cache import KeyCache
from steadlib.errors import TrustError
from tests.support.packages.building import KEY, unprivileged


def test_a_key_that_the_download_knew_as_revoked_is_refused(tmp_path: Path) -> None:
    KeyCache(tmp_path / "keys").revoke(KEY.key)
    with pytest.raises(TrustError, match="was revoked by acme"):
        check_downloaded_revocations(tmp_path / "artifacts" / "web.hart", KEY.key)


@pytest.mark.skipif(
    os.geteuid() != 0, reason="only root makes a directory that its user cannot read"
)
def test_a_closed_folder_of_another_program_keeps_no_file_from_being_installed(
    tmp_path: Path,
) -> None:
    """A project has its packages in `results` and the keys of its servers beside them. In a
    download, the same is an error.
    """
    (tmp_path / "keys").mkdir()
    with unprivileged(tmp_path):
        (tmp_path / "keys").chmod(0)
        check_downloaded_revocations(tmp_path / "results" / "web.hart", KEY.key)
        with pytest.raises(PermissionError):
            check_downloaded_revocations(tmp_path / "artifacts" / "web.hart", KEY.key)
