"""Arrange the service groups that change together in the order of their binds."""

from __future__ import annotations

from collections.abc import Mapping, Sequence


def assign_stages(
    binds: Mapping[str, frozenset[str]], changed_groups: Sequence[str]
) -> dict[str, int]:
    """Assign a stage number, starting at 1, to each changed group.

    `binds` maps each group to the groups that it depends on. A group comes after all of those, even
    if it depends on them indirectly through unchanged groups. A group's health is therefore checked
    only after its dependencies have changed. Groups that depend on each other share a stage.
    """
    dependencies = {name: find_dependencies(binds, name) for name in changed_groups}
    prerequisites = {
        name: [
            other
            for other in changed_groups
            if other in dependencies[name] and name not in dependencies[other]
        ]
        for name in changed_groups
    }
    stage_numbers: dict[str, int] = {}
    # A group has all the prerequisites of its prerequisites, and more. Sorting by their count
    # therefore numbers each prerequisite before the groups that need it.
    for name in sorted(changed_groups, key=lambda name: len(prerequisites[name])):
        stage_numbers[name] = 1 + max(
            (stage_numbers[other] for other in prerequisites[name]), default=0
        )
    return stage_numbers


def find_dependencies(binds: Mapping[str, frozenset[str]], start: str) -> set[str]:
    """Return a group, and all groups that it depends on directly or indirectly."""
    seen, todo = {start}, [start]
    while todo:
        unseen = binds.get(todo.pop(), frozenset()) - seen
        seen |= unseen
        todo += unseen
    return seen
