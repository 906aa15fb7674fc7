"""A repository that has vanished is created again, unless it may only be unmounted."""

from unittest.mock import patch

import pytest

from stead.fleet.data.saving import prepare_repository
from stead.hosts.backups.restic import Repository
from steadlib.errors import NotFoundError


def is_created(address, directory, *, was_used):
    repository = Repository(
        program=directory, address=address, password="key", project_dir=directory, credentials={}
    )
    with patch.object(Repository, "create") as create:
        prepare_repository(repository, was_used=was_used)
    return create.called


def test_an_emptied_bucket_gets_a_new_repository(tmp_path):
    assert is_created("s3:localhost/bucket/web", tmp_path, was_used=True)


def test_a_directory_gets_a_repository_only_once(tmp_path):
    assert is_created(str(tmp_path), tmp_path, was_used=False)
    with pytest.raises(NotFoundError) as caught:
        is_created(str(tmp_path), tmp_path, was_used=True)
    assert caught.value.next
