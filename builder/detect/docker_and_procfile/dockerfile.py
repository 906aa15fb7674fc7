"""Parse the settings that a Dockerfile declares. Build steps, such as RUN, are not interpreted.

The settings of base images are unknown, so a reference to one of their variables stays in the text.
The library dockerfile-parse is not used because it does not support here-documents.
"""

from __future__ import annotations

import json
import posixpath
import re
from collections import ChainMap
from collections.abc import Iterator, Mapping
from copy import deepcopy
from typing import Final

from msgspec import Struct, field

from builder.detect.docker_and_procfile.interpolation import REFERENCE, interpolate
from builder.detect.unread import Unread

FILE_STEPS: Final = frozenset({"RUN", "COPY", "ADD", "ONBUILD"})
IGNORED_INSTRUCTIONS: Final = FILE_STEPS | {"LABEL", "MAINTAINER", "SHELL", "STOPSIGNAL"}
BACKTICK_DIRECTIVE: Final = re.compile(r"(?i)(?:# *\w+ *=.*\n)*?# *escape *= *`")
HEREDOC: Final = re.compile(r"""'[^']*'|"[^"]*"|(?<!\S)\d*<<-?["']?(?P<end>[\w.-]+)["']?""")
OPTIONS: Final = re.compile(r"^(?:--\S+\s+)+")
WORD_TOKEN: Final = re.compile(rf"{REFERENCE.pattern}|\\.|\w+|.")


class Stage(Struct, kw_only=True):
    """A build stage, including what it inherits from earlier stages.

    `image` is the external image that the stage is ultimately based on. `ports` holds TCP ports.
    A command in shell form is represented as ("/bin/sh", "-c", SCRIPT).
    """

    name: str = ""
    image: str = ""
    args: dict[str, str] = field(default_factory=dict)
    environment: dict[str, str] = field(default_factory=dict)
    workdir: str = "/"
    user: str = ""
    ports: list[int] = field(default_factory=list)
    volumes: list[str] = field(default_factory=list)
    entrypoint: tuple[str, ...] = ()
    command: tuple[str, ...] = ()
    inherits_command: bool = False
    has_run_steps: bool = False
    healthcheck: tuple[str, ...] = ()


class Dockerfile(Struct, frozen=True):
    stages: tuple[Stage, ...]
    unread: tuple[Unread, ...]

    def find_stage(self, target: str = "") -> Stage:
        """Return the named stage or, by default, the last. It is empty if it does not exist."""
        matches = [stage for stage in self.stages if target.lower() in ("", stage.name)]
        return matches[-1] if matches else Stage()


def parse_dockerfile(text: str, build_args: Mapping[str, str] | None = None) -> Dockerfile:
    preamble = Stage()  # The arguments before the first FROM.
    stages = [preamble]
    named_stages: dict[str, Stage] = {}
    unread: list[Unread] = []
    given_args = dict(build_args or {})
    for number, keyword, rest in split_instructions(text):
        stage = stages[-1]
        try:
            if keyword == "FROM":
                stages.append(start_stage(rest, preamble.args, named_stages))
                named_stages[stages[-1].name] = stages[-1]
            elif keyword == "ARG":
                for word in expand_words(rest, ChainMap(stage.environment, stage.args)):
                    name, has_default, default = word.partition("=")
                    values = ChainMap(given_args, {name: default} if has_default else preamble.args)
                    if name in values:
                        stage.args[name] = values[name]
            elif keyword == "RUN":
                stage.has_run_steps = True
            elif keyword == "USER":
                stage.user = interpolate(rest, ChainMap(stage.environment, stage.args))
            elif keyword not in IGNORED_INSTRUCTIONS:
                apply_instruction(stage, keyword, rest)
        except ValueError as error:
            unread.append(Unread(f"line {number}", str(error)))
    return Dockerfile(tuple(stages[1:] or stages), tuple(unread))


def split_instructions(text: str) -> Iterator[tuple[int, str, str]]:
    """Yield the first line number, the keyword and the arguments of each instruction."""
    escape = "`" if BACKTICK_DIRECTIVE.match(text) else "\\"
    lines = enumerate((line.rstrip(" \t\r") for line in text.split("\n")), 1)
    code = ((number, line) for number, line in lines if line.lstrip()[:1] not in ("", "#"))
    for number, line in code:
        parts = [line]
        while parts[-1].endswith(escape):
            parts[-1:] = [parts[-1][:-1], next(code, (0, ""))[1]]
        keyword, rest = split_keyword("".join(parts))
        yield number, keyword.upper(), rest
        if keyword.upper() in FILE_STEPS:
            for end in filter(None, HEREDOC.findall(rest)):
                if not any(body.lstrip("\t") == end for _, body in lines):
                    yield number, "<<", end


def split_keyword(text: str) -> tuple[str, str]:
    keyword, rest, *_ = *text.strip().split(maxsplit=1), "", ""
    return keyword, rest


def start_stage(rest: str, args: Mapping[str, str], earlier: Mapping[str, Stage]) -> Stage:
    match expand_words(OPTIONS.sub("", rest), args):
        case [base]:
            name = ""
        case [base, keyword, name] if keyword.upper() == "AS":
            pass
        case _:
            raise ValueError("is not FROM IMAGE [AS NAME]")
    stage = deepcopy(earlier.get(base.lower(), Stage(image=base)))
    stage.name = name.lower()
    stage.inherits_command = True
    return stage


def apply_instruction(stage: Stage, keyword: str, rest: str) -> None:
    variables = ChainMap(stage.environment, stage.args)
    match keyword:
        case "ENV":
            stage.environment.update(parse_assignments(expand_words(rest, variables)))
        case "WORKDIR":
            path = posixpath.join(stage.workdir, " ".join(expand_words(rest, variables)))
            stage.workdir = posixpath.normpath(path)
        case "EXPOSE":
            for word in " ".join(expand_words(rest, variables)).lower().split():
                if not word.endswith("/udp"):
                    stage.ports.append(parse_port(word.removesuffix("/tcp")))
        case "VOLUME":
            paths = [interpolate(path, variables) for path in parse_json_list(rest) or ()]
            stage.volumes += paths or expand_words(rest, variables)
        case "CMD":
            stage.command = parse_command(rest)
            stage.inherits_command = False
        case "ENTRYPOINT":
            stage.entrypoint = parse_command(rest)
            if stage.inherits_command:
                stage.command = ()
        case "HEALTHCHECK":
            kind, command = split_keyword(OPTIONS.sub("", rest))
            stage.healthcheck = parse_command(command) if kind.upper() == "CMD" else ()
        case "<<":
            raise ValueError(f"has a here-document without the closing {rest}")
        case _:
            raise ValueError("is not a Dockerfile instruction")


def parse_assignments(words: list[str]) -> dict[str, str]:
    if len(words) > 1 and "=" not in words[0]:
        return {words[0]: " ".join(words[1:])}
    if not words or not all("=" in word for word in words):
        raise ValueError("is not ENV NAME=VALUE")
    return dict(word.split("=", 1) for word in words)


def parse_port(text: str) -> int:
    if not (text.isdecimal() and 0 < int(text) < 65536):
        raise ValueError(f"{text!r} is not a single port number")
    return int(text)


def parse_command(text: str) -> tuple[str, ...]:
    words = parse_json_list(text)
    return ("/bin/sh", "-c", text) if words is None else words


def parse_json_list(text: str) -> tuple[str, ...] | None:
    try:
        words = json.loads(text)
    except ValueError, RecursionError:
        return None
    return tuple(map(str, words)) if isinstance(words, list) else None


def expand_words(text: str, variables: Mapping[str, str]) -> list[str]:
    """Split arguments into words, removing quotes and expanding variables."""
    words: list[list[str]] = [[]]
    quote = ""
    for token in (match[0] for match in WORD_TOKEN.finditer(text)):
        if token == quote or (not quote and token in ("'", '"')):
            quote = "" if quote else token
            words[-1].append("")
        elif quote == "'":
            words[-1].append(token.replace("$", "$$"))
        elif not quote and token in (" ", "\t"):
            words.append([])
        elif token.startswith("\\") and (not quote or token[1:] in '"$\\'):
            words[-1].append(token[1:].replace("$", "$$"))
        elif token.startswith("$") and token[1:].isidentifier():
            words[-1].append(f"${{{token[1:]}}}")  # Text after a quote must not extend the name.
        else:
            words[-1].append(token)
    if quote:
        raise ValueError("has an unclosed quote")
    return [interpolate("".join(parts), variables) for parts in words if parts]
