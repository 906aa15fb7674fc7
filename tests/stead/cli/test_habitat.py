"""Tests of the hints shown for Chef Habitat commands and options that Stead does not have."""

import stead
from stead.cli import habitat


def test_existing_commands_and_options_have_no_hint() -> None:
    """A hint says that something is unsupported, so it must go once Stead supports it."""
    known = {*stead.VERBS, *stead.GROUPS}
    assert not known & set(habitat.COMMANDS)
    options = {
        command: {option for parameter in stead.load(command).params for option in parameter.opts}
        for command in stead.VERBS
    }
    # A key is either "COMMAND --option", or a bare option that no command may have.
    for hinted_option in habitat.OPTIONS:
        command, _, option = hinted_option.rpartition(" ")
        assert not command or option not in options[command], hinted_option
    assert not {option for known in options.values() for option in known} & set(habitat.OPTIONS)


def test_commands_and_options_mentioned_in_hints_exist() -> None:
    for hint in (*habitat.COMMANDS.values(), *habitat.OPTIONS.values()):
        for code_span in hint.split("`")[1::2]:
            words = code_span.split()
            if words[0] == "stead":
                # Find the longest command name with which the text starts.
                command = next(
                    command
                    for command in sorted(stead.VERBS, key=len, reverse=True)
                    if f"{code_span} ".startswith(f"stead {command} ")
                )
                options = {
                    option for parameter in stead.load(command).params for option in parameter.opts
                } | {"--help"}
                assert {word for word in words if word.startswith("--")} <= options, code_span
