"""Find the settings that the shell alters in the hooks of a plan.sh.

Such hooks are rendered as in Habitat, which inserts `{{cfg.password}}` without quoting it. The
hooks of a plan.toml need no such check, because a host refuses to render them with these values.

An ordinary setting may be meant as shell code, such as a list of options or a path with `$HOME`.
It counts only where no such reading makes sense. A secret is never meant as code.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Mapping
from typing import Final, NamedTuple

from builder.plan.initial_data import SHELL_SHEBANG
from hart.template.shellplace import ShellPlace, places

TAG: Final = re.compile(r"\{\{.*?\}\}\}?", re.DOTALL)
SETTING_TAG: Final = re.compile(r"\{\{[{~]?\s*cfg\.([\w.-]+)\s*[}~]?\}\}")
EXPANSION: Final = r"\$[\w{(@*#?$!-]|`"
ESCAPED_CHARACTER: Final = re.compile(r"\\\W")  # The user has prepared the value for the shell.
# Matches the text that the shell does not pass on as it is.
SPECIAL_TEXT: Final = {
    ShellPlace.WORD: re.compile(rf"""{EXPANSION}|[\s"'\\;&|<>()]"""),
    ShellPlace.DOUBLE: re.compile(rf'{EXPANSION}|"'),
    ShellPlace.SINGLE: re.compile(r"'"),
    ShellPlace.HERE: re.compile(EXPANSION),
}
ASSIGNMENT_START: Final = re.compile(r"[ \t]*(?:export[ \t]+)?\w+=[\w./:-]*")
SEVERAL_WORDS: Final = re.compile(r"""[^\s"'\\$`(]+(?:[ \t]+[^\s"'\\$`(]+)+""")
URL_WITH_AMPERSAND: Final = re.compile(r"""[\w+:]+://[^\s"'\\]*&\w[^\s"'\\]*""")


class AlteredValue(NamedTuple):
    line: int
    key: str


def iter_altered_values(
    hook: str, values: Mapping[str, str], secret_keys: Collection[str]
) -> Iterator[AlteredValue]:
    """Yield the places at which a hook would not get a value as it is. The keys are dotted."""
    if hook.startswith("#!") and not SHELL_SHEBANG.match(hook):
        return
    tags = list(TAG.finditer(hook))
    place_by_offset = places(hook, [tag.span() for tag in tags])
    for tag in tags:
        setting = SETTING_TAG.fullmatch(tag[0])
        if setting is None or setting[1] not in values:
            continue
        key, place = setting[1], place_by_offset[tag.start()]
        *earlier_lines, line_start = hook[: tag.start()].split("\n")
        if key in secret_keys:
            text = ESCAPED_CHARACTER.sub("", values[key])
            is_altered = place in SPECIAL_TEXT and bool(SPECIAL_TEXT[place].search(text))
        else:
            is_altered = place is ShellPlace.WORD and _is_cut_short(values[key], line_start)
        if is_altered:
            yield AlteredValue(len(earlier_lines) + 1, key)


def _is_cut_short(value: str, line_start: str) -> bool:
    if ASSIGNMENT_START.fullmatch(line_start) and SEVERAL_WORDS.fullmatch(value):
        return True
    return URL_WITH_AMPERSAND.fullmatch(value) is not None
