"""Suggest alternatives for an unknown command, first by synonym and then by spelling."""

from collections.abc import Collection
from difflib import SequenceMatcher, get_close_matches
from typing import Final

from stead.cli import habitat
from stead.cli.groups import GROUPS
from stead.cli.index import VERBS

# VERBS maps each command's path, such as `svc load`, to its index entry. The next two tables map a
# path to its space-separated synonyms. SYNONYMS has the words that a user may type after the group,
# as in `stead svc WORD`. TOP_LEVEL_SYNONYMS has those for `stead WORD`.
SYNONYMS: Final = {
    command: entry.get("synonyms", "") for command, entry in VERBS.items() if " " in command
}
TOP_LEVEL_SYNONYMS: Final = {
    **{
        command: entry.get("top_level_synonyms", "")
        if " " in command
        else entry.get("synonyms", "")
        for command, entry in VERBS.items()
    },
    "--version": "version",
}
# A wrong guess at one of these commands could affect other hosts or users.
RISKY_COMMANDS: Final = frozenset(
    command for command, entry in VERBS.items() if entry.get("affects_others")
)
ADVICE_BY_COMMAND: Final = {  # Advice for commands that have no direct equivalent.
    "deploy": "use `stead apply` or `stead up` to deploy, or `stead rollout` to manage rollouts",
    "depot stop": "the depot runs in the foreground: stop its process or systemd unit",
    "depot restart": "the depot runs in the foreground: restart its process or systemd unit",
    "pkg sbom": "use `stead pkg attestations show IDENT --document sbom`",
    "svc upgrade": (
        "use `stead rollout start GROUP` to roll out a release, or `stead svc load --force IDENT` "
        "to update only this host"
    ),
}
MAX_SUGGESTIONS: Final = 3  # The maximum number of suggestions in one message.
# The minimum similarity, from 0 to 1, that counts as a typo. `abrot` matches `abort`, but `list`
# does not match `lift`.
TYPO_SIMILARITY: Final = 0.78


def suggest_command(group_path: str, args: list[str]) -> str:
    """Return the advice to append to the error for an unknown command in the group `group_path`."""
    words = [*group_path.split(), *args]
    # Look for specific advice, starting with the longest command. A command has at most 3 words.
    for length in range(min(len(words), 3), len(group_path.split()), -1):
        typed_command = " ".join(words[:length])
        if advice := habitat.COMMANDS.get(typed_command) or ADVICE_BY_COMMAND.get(typed_command):
            return f"; {advice}"
    visible_commands = [command for command, entry in VERBS.items() if not entry.get("hidden")]
    commands = [
        *visible_commands,
        *(group for group in GROUPS if group),
    ]
    suggestions = (
        match_synonyms(group_path, args, commands)
        or match_other_groups(group_path, args[0], visible_commands)
        or match_spelling(group_path, args[0], commands)
    )
    if not suggestions:
        return ""
    alternatives = " or ".join(f"`stead {command}`" for command in suggestions)
    return f"; did you mean {alternatives}?"


def get_group(command: str) -> str:
    """Return the group of a command, such as `svc` for `svc load`."""
    return command.rpartition(" ")[0]


def get_last_word(command: str) -> str:
    return command.rpartition(" ")[2]


def match_synonyms(group_path: str, args: list[str], commands: Collection[str]) -> list[str]:
    """Return the commands in the group `group_path` for which `args[0]` is a synonym."""
    word = args[0].casefold()
    if group_path:
        return [
            command
            for command, words in SYNONYMS.items()
            if get_group(command) == group_path and word in words.split()
        ]
    # At the top level, the word can also be a synonym of a group, as in `stead service load`.
    for group, group_info in GROUPS.items():
        if word in group_info.synonyms.split():
            if len(args) == 1:
                return [group]
            subcommand = f"{group} {args[1]}"
            if subcommand in commands:
                return [subcommand]
            return match_synonyms(group, args[1:], commands) or [group]
    return [command for command, words in TOP_LEVEL_SYNONYMS.items() if word in words.split()]


def match_spelling(group_path: str, unknown_word: str, commands: Collection[str]) -> list[str]:
    """Return the command in the group `group_path` with the most similar name or synonym.

    A command in `RISKY_COMMANDS` is suggested only for an obvious typo. At the top level, the names
    of all commands except those in `RISKY_COMMANDS` are candidates.
    """
    if group_path:
        candidates = [command for command in commands if get_group(command) == group_path]
        synonyms = {
            command: words
            for command, words in SYNONYMS.items()
            if get_group(command) == group_path
        }
    else:
        candidates = [command for command in commands if command not in RISKY_COMMANDS]
        synonyms = TOP_LEVEL_SYNONYMS
    command_by_word = {
        word: command for command, words in synonyms.items() for word in words.split()
    }
    # If several commands have the same name, the first one wins.
    command_by_word |= {get_last_word(command): command for command in reversed(candidates)}
    for match in get_close_matches(unknown_word.casefold(), command_by_word):
        if (
            command_by_word[match] not in RISKY_COMMANDS
            or SequenceMatcher(None, unknown_word.casefold(), match).ratio() >= TYPO_SIMILARITY
        ):
            return [command_by_word[match]]
    return []


def match_other_groups(group_path: str, word: str, commands: Collection[str]) -> list[str]:
    """Return the commands named `word` in other groups, preferring those below `group_path`.

    A command in `RISKY_COMMANDS` is included only if no other command has that name and the word is
    not a top-level synonym. Return an empty list if there are more than `MAX_SUGGESTIONS` matches.
    """
    matches = [command for command in commands if get_last_word(command) == word]
    matches_below_path = [
        command for command in matches if group_path and command.startswith(f"{group_path} ")
    ]
    if matches_below_path:
        matches = matches_below_path
    is_synonym = any(word in words.split() for words in TOP_LEVEL_SYNONYMS.values())
    safe_matches = [command for command in matches if command not in RISKY_COMMANDS]
    if safe_matches or is_synonym:
        matches = safe_matches
    return matches if len(matches) <= MAX_SUGGESTIONS else []
