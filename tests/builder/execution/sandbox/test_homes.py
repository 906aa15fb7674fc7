"""Tests for how the build sandbox recognizes home directories."""

from builder.execution.sandbox.host import find_home_dirs
from builder.execution.sandbox.view import find_toolchain_dirs, is_under


def test_state_directory_is_hidden_in_a_home_without_a_passwd_entry() -> None:
    """CI jobs often have such a HOME, and the state directory contains project keys."""
    on_path = ["/job/home/.local/bin"]
    visible_dirs = find_toolchain_dirs(on_path, find_home_dirs(on_path))
    assert is_under("/job/home/.local/bin/tool", visible_dirs)
    assert not is_under("/job/home/.local/state/stead", visible_dirs)
