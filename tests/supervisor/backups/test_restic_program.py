"""A host without the bundle uses its own restic, or else the one that was downloaded for it."""

import pytest

from hart.root import Root
from steadlib.errors import NotFoundError
from supervisor.backups.restic_program import find_restic, get_restic_link


def write_restic(path, version):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(f"#!/bin/sh\necho restic {version} compiled with go\n")
    path.chmod(0o755)
    return path


@pytest.fixture
def root(tmp_path, monkeypatch):
    monkeypatch.setenv("PATH", str(tmp_path))
    return Root(tmp_path)


@pytest.mark.parametrize(("version", "is_used"), [("0.14.0", False), ("0.17.3", True)])
def test_a_restic_that_is_too_old_is_passed_over(root, version, is_used):
    program = write_restic(root.path / "restic", version)
    downloaded = write_restic(get_restic_link(root), "0.18.1")
    assert find_restic(root) == program
    assert find_restic(root, oldest=(0, 17)) == (program if is_used else downloaded)


def test_the_error_tells_a_missing_restic_from_an_old_one(root):
    with pytest.raises(NotFoundError, match="is not installed"):
        find_restic(root)
    write_restic(root.path / "restic", "0.14.0")
    with pytest.raises(NotFoundError, match="is too old"):
        find_restic(root, oldest=(0, 17))
