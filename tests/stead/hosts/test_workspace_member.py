"""A member of a workspace is deployed from the workspace's root."""

import json

import pytest

from stead.hosts.workspace_member import refuse_workspace_member
from steadlib.errors import ConflictError


def test_only_a_directory_whose_plan_is_at_the_root_is_refused(tmp_path):
    (member := tmp_path / "backend").mkdir()
    (tmp_path / "package.json").write_text(json.dumps({"workspaces": ["backend"]}))
    (tmp_path / "package-lock.json").write_text("{}")
    (member / "package.json").write_text(json.dumps({"name": "backend"}))
    refuse_workspace_member(member)

    (tmp_path / "habitat/backend").mkdir(parents=True)
    (tmp_path / "habitat/backend/plan.toml").touch()

    with pytest.raises(ConflictError):
        refuse_workspace_member(member)
