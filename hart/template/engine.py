"""Compile templates into objects that can be rendered repeatedly.

    template = compile_template(text, name="redis.conf", strict=True)
    template.render({"cfg": {"port": 6379}})

Stead's plans use strict templates, in which every undefined path is an error. This applies to
`{{cfg.x}}`, to helper arguments, and to the arguments of `if`, `unless`, `each` and `with`, where a
misspelled key would otherwise go unnoticed. A null value counts as defined. Optional values must be
accessed with `lookup`:

    {{#if (lookup bind "database")}}
    {{#with (lookup cfg "tls") as |tls|}}

Habitat's packages use lenient templates, which render an undefined path as an empty string.

Strict hooks prevent shell injection through values from outside the package. `{{sh cfg.x}}` quotes
the value, `{{cfg.x}}` accepts only a plain word such as a port, path or host name, and
`{{{cfg.x}}}` is not checked. `unquoted_in_shell` finds unquoted values at build time. Lenient hooks
are rendered as in Habitat.

Rendering has no side effects and reads only its context. The only exceptions raised are
TemplateError and LimitError, which carry the template name, line and column. See steadlib/limits.py
for the limits.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, Final

from hart.template import leader, shell
from hart.template.compiler import Keys, Render, compile_body
from hart.template.habitat import restore
from hart.template.leader import leader_of
from hart.template.nodes import Expression, HelperCall, Path
from hart.template.parser import parse
from hart.template.partials import FindPartial, expand_partials
from hart.template.runtime import BudgetError, DataError, RenderBudget, UndefinedError
from hart.template.shell import Finding
from hart.template.source import TemplateSource
from steadlib.errors import ErrorCode, LimitError
from steadlib.limits import MIB, TEMPLATE_MAX
from steadlib.spelling import find_nearest

TEMPLATE_OUTPUT: Final = 1 * MIB  # Size limit of a rendered file.
__all__ = [
    "Finding",
    "Template",
    "compile_template",
    "leader_of",
    "unquoted_in_shell",
    "untested_leaders",
]

LISTED_MAX = 8  # Maximum number of names in a suggestion.
SPELLING_CANDIDATES_MAX = 1000  # Maximum number of keys that are compared with a misspelled one.


@dataclass(frozen=True, slots=True)
class Template:
    """A compiled template. It is stateless, so threads can render it concurrently."""

    name: str
    strict: bool
    hook: bool
    _source: TemplateSource = field(repr=False)
    _render: Render = field(repr=False)
    _sites: list[Expression] = field(repr=False)  # Runtime errors refer to these by index.
    # The context paths that the template reads. An empty path means the whole context.
    _roots: frozenset[Keys] = field(default=frozenset({()}), repr=False)

    def mentions(self, text: str) -> bool:
        return text in self._source.text

    def may_read(self, *keys: str) -> bool:
        """Return whether the output may depend on the context value at the given path.

        False positives are possible, but false negatives are not.
        """
        # The paths overlap if either one is a prefix of the other.
        return any(root[: len(keys)] == keys[: len(root)] for root in self._roots)

    def render(self, context: Mapping[str, Any]) -> str:
        """Render the template with the given context.

        The context may contain nested mappings with string keys, lists, strings, numbers, booleans,
        None and dates.

        Raise LimitError if a limit is exceeded. Other failures raise a TemplateError whose data
        contains `name`, `line`, `column`, `source` and `expression`.
        """
        budget = RenderBudget(context, strict=self.strict)
        try:
            parts = self._render(budget, context)
        except UndefinedError as undefined:
            expression = self._sites[undefined.site]
            problem = f"{spelt(expression)} is not defined"
            failure = self._source.error(
                expression.at, problem, next=hint(undefined, expression, context)
            )
            failure.error_code = ErrorCode.UNDEFINED_TEMPLATE_NAME
            failure.data["expression"] = spelt(expression)
            raise failure from None
        except DataError as data_error:
            expression = self._sites[data_error.site]
            message = (
                data_error.cause
                if isinstance(expression, HelperCall)
                else f"{spelt(expression)}: {data_error.cause}"
            )
            failure = self._source.error(expression.at, message, next=data_error.next)
            failure.data["expression"] = spelt(expression)
            raise failure from None
        except BudgetError as exhausted:
            raise self._source.limit(f"{exhausted}") from None
        except RecursionError:
            raise self._source.limit("its data is nested too deeply") from None
        return self._join_output(parts)

    def _join_output(self, parts: list[str]) -> str:
        """Join the rendered parts, checking that the text is valid UTF-8 and within the limit."""
        # Count characters before joining. Only non-ASCII text has more bytes than characters.
        if sum(map(len, parts)) > TEMPLATE_OUTPUT:
            raise self._source.limit(f"renders to more than {TEMPLATE_OUTPUT} bytes")
        text = "".join(parts)
        if not text.isascii():
            try:
                size = len(text.encode())
            except UnicodeEncodeError as error:
                line = text.count("\n", 0, error.start) + 1
                raise self._source.error(
                    0, f"line {line} of the output contains an unpaired Unicode surrogate"
                ) from None
            if size > TEMPLATE_OUTPUT:
                raise self._source.limit(f"renders to more than {TEMPLATE_OUTPUT} bytes")
        return text


def compile_template(
    text: str,
    *,
    name: str,
    strict: bool,
    hook: bool = False,
    find_partial: FindPartial | None = None,
) -> Template:
    """Compile a template.

    `name` is used in error messages. Set `hook` if a shell will run the output. `find_partial`
    supplies the templates for `{{> name}}`. Raise TemplateError for invalid syntax, and LimitError
    if a limit is exceeded.
    """
    source = checked(text, name)
    try:
        body = parse(source, expand_partials(source, find_partial))
        render, sites, roots = compile_body(source, body, strict=strict, hook=hook)
    except RecursionError, MemoryError:
        raise source.limit("is too complex") from None
    return Template(name, strict, hook, source, render, sites, roots)


def unquoted_in_shell(text: str, *, name: str) -> list[Finding]:
    """Find where a hook inserts configuration or ring data without quoting it with `sh`.

    This raises the same exceptions as `compile_template`.
    """
    source = checked(text, name)
    return shell.unquoted(source, parse(source))


def untested_leaders(text: str, *, name: str) -> list[tuple[int, str]]:
    """Return (line, path) for each leader value used without checking that a leader exists.

    This raises the same exceptions as `compile_template`.
    """
    return leader.untested_leaders(checked(text, name))


def checked(text: str, name: str) -> TemplateSource:
    """Enforce the size limit and return the source, undoing any translation for Habitat."""
    if len(text) > TEMPLATE_MAX:
        raise LimitError(f"template {name}", f"is larger than {TEMPLATE_MAX} bytes", name=name)
    return TemplateSource(name, restore(text))


def spelt(expression: Expression) -> str:
    """Return the text that identifies an expression in error messages."""
    if isinstance(expression, Path):
        return expression.text
    return expression.name if isinstance(expression, HelperCall) else repr(expression.value)


def hint(undefined: UndefinedError, expression: Expression, context: Mapping[str, Any]) -> str:
    """Return a suggestion for fixing an undefined path."""
    keys = undefined.keys
    index = undefined.at  # The position of the first key that could not be resolved.
    value = undefined.value  # The value that lacks this key.
    missing_key = keys[index]
    parent_path = ".".join(keys[:index]) or "this"
    lookup_hint = f'to test for an optional value, use (lookup {parent_path} "{missing_key}")'
    # The first key is missing from a block's value, but exists at the top level.
    if (
        index == 0
        and isinstance(expression, Path)
        and not expression.up  # The path does not start with `../`.
        and value is not context
        and missing_key in context
    ):
        return (
            f"names inside this block are relative to the block's value; use @root.{'.'.join(keys)}"
        )
    if isinstance(value, Mapping):
        available_keys = [key for key in value if isinstance(key, str)]
        if nearest_key := find_nearest(missing_key, available_keys[:SPELLING_CANDIDATES_MAX]):
            corrected_path = ".".join((*keys[:index], nearest_key, *keys[index + 1 :]))
            return f"did you mean {corrected_path}? {lookup_hint}"
        listed = ", ".join(sorted(available_keys)[:LISTED_MAX]) or "none"
        if len(available_keys) > LISTED_MAX:
            listed += ", …"
        return f"available keys: {listed}; {lookup_hint}"
    if isinstance(value, list | tuple):
        return f"the list has {len(value)} entries; {lookup_hint}"
    return lookup_hint
