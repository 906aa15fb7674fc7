"""Shortcuts from a project's settings to its load options and to a host's spec."""

from stead.project import desired_state
from stead.project.stored_options import format_options, read_options

build_options = desired_state.build_options


def change_spec(old, new):
    """Return the spec of a host that has been given the old options and then the new ones."""
    current = desired_state.add_deadlines(old).apply_to(desired_state.BLANK_SPEC)
    desired = desired_state.merge_spec(current, read_options(format_options(old)), new)
    return new.between(current, desired).apply_to(current)
