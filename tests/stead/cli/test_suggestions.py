"""Tests of the "did you mean" suggestions for unknown commands."""

from __future__ import annotations

import pytest

import stead
from stead.cli.suggestions import RISKY_COMMANDS, SYNONYMS, TOP_LEVEL_SYNONYMS, suggest_command

READ_ONLY_WORDS = (
    "list",
    "ls",
    "status",
    "show",
    "info",
    "get",
    "ps",
    "log",
    "logs",
    "view",
    "describe",
    "health",
)
LOCAL_ACTION_WORDS = (
    "remove",
    "rm",
    "delete",
    "uninstall",
    "restart",
    "reload",
    "start",
    "stop",
    "kill",
    "install",
)


def list_suggestions(line: str) -> list[str]:
    """Return the commands that are suggested for an unknown command line."""
    words = line.split()
    # `path` is the command group with which the line starts, such as "origin key".
    path = words[0] if words[0] in stead.GROUPS and len(words) > 1 else ""
    path = " ".join(words[:2]) if " ".join(words[:2]) in stead.GROUPS and len(words) > 2 else path
    return suggest_command(path, words[len(path.split()) :]).split("`stead ")[1:]


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("pkg remove me/hello", "pkg uninstall"),
        ("pkg erase me/hello", "pkg uninstall"),
        ("sup stop", "sup term"),
        ("svc list", "svc status"),
        ("svc reload web", "svc restart"),
        ("svc rm web", "svc unload"),
        ("rollout list", "rollout status"),
        ("rollout lsit", "rollout status"),
        ("rollout abrot web", "rollout abort"),
        ("ring leave", "ring depart"),
        ("origin key new", "origin key generate"),
        ("tail web", "svc logs"),
        ("ps", "svc status"),
        ("restart web", "svc restart"),
        ("start web", "svc start"),
        ("services", "svc"),
        ("service list", "svc status"),
        ("supervisor stop", "sup term"),
        ("package install x", "pkg install"),
        ("instal x", "pkg install"),
        ("STATE", "svc status"),
        ("depot list", "depot account list"),
        ("depot search web", "pkg search"),
        ("depot account delete carla", "depot account disable"),
        ("users", "depot account"),
    ],
)
def test_synonym_or_typo_suggests_intended_command(line: str, expected: str) -> None:
    """Users often type the command names that they know from other tools."""
    assert [suggestion.partition("`")[0] for suggestion in list_suggestions(line)][:1] == [expected]


@pytest.mark.parametrize("word", [*READ_ONLY_WORDS, *LOCAL_ACTION_WORDS])
@pytest.mark.parametrize("group", ["pkg", "svc", "sup", "plan", ""])
def test_commands_for_other_hosts_are_not_suggested_for_local_ones(group: str, word: str) -> None:
    """Users follow suggestions without checking, so a suggestion must not affect other hosts."""
    if f"{group} {word}".strip() not in stead.VERBS:
        assert (
            not {
                suggestion.partition("`")[0]
                for suggestion in list_suggestions(f"{group} {word} x".strip())
            }
            & RISKY_COMMANDS
        )


@pytest.mark.parametrize("word", READ_ONLY_WORDS)
@pytest.mark.parametrize(
    "group", ["rollout", "lease", "ring", "ring key", "config", "file", "origin", "depot token"]
)
def test_read_only_word_never_suggests_risky_command(group: str, word: str) -> None:
    """For example, `rollout list` must not suggest `rollout unfreeze`."""
    if f"{group} {word}" not in stead.VERBS:
        assert (
            not {
                suggestion.partition("`")[0] for suggestion in list_suggestions(f"{group} {word} x")
            }
            & RISKY_COMMANDS
        )


@pytest.mark.parametrize("group", sorted(stead.GROUPS))
def test_at_most_three_commands_are_suggested(group: str) -> None:
    """Almost every group has `list` and `status`, and suggesting all of them would not help."""
    lines = [
        f"{group} {word}".strip()
        for word in (*READ_ONLY_WORDS, *LOCAL_ACTION_WORDS, "upload", "verify")
    ]
    assert not [
        line for line in lines if line not in stead.VERBS and len(list_suggestions(f"{line} x")) > 3
    ]


def test_synonyms_map_to_existing_commands_and_shadow_none() -> None:
    known = {*stead.VERBS, *stead.GROUPS}
    for command, words in SYNONYMS.items():
        assert command in known, command
        group = command.rpartition(" ")[0]
        assert not [word for word in words.split() if f"{group} {word}" in known], command
    assert {command for command in TOP_LEVEL_SYNONYMS if not command.startswith("--")} <= known
    assert not [
        word
        for words in (
            *TOP_LEVEL_SYNONYMS.values(),
            *(group.synonyms for group in stead.GROUPS.values()),
        )
        for word in words.split()
        if word in known
    ]
