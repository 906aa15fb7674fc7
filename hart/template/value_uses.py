"""Find the values on which a template's output can depend, whichever branches are taken."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final, NamedTuple

from hart.template.engine import checked
from hart.template.nodes import Block, Body, Expression, HelperCall, Literal, Output, Path
from hart.template.parser import parse
from hart.template.partials import FindPartial, expand_partials
from hart.template.scope import ROOT, FrameKind, Scope, ScopeSlot, enter, resolve
from hart.template.source import TemplateSource

ANY: Final = "*"  # Stands for any key or list index, as in the marked keys of a schema.
Keys = tuple[str, ...]


class ValueUse(NamedTuple):
    """A value that a template reads. `is_whole` is false if a block only tests or enters it."""

    line: int
    keys: Keys
    is_whole: bool

    def depends_on(self, keys: Keys) -> bool:
        """Return whether a change at or below `keys` can change the output."""
        pairs = zip(self.keys, keys, strict=False)
        overlaps = all(own == other or ANY in (own, other) for own, other in pairs)
        # A table's entries decide whether it is empty, but the values inside them do not.
        return overlaps and (self.is_whole or keys[len(self.keys) :] in ((), (ANY,)))


def list_value_uses(text: str, *, name: str, find_partial: FindPartial | None) -> list[ValueUse]:
    """Return the uses in a template. This raises the same exceptions as `compile_template`."""
    source = checked(text, name)
    body = parse(source, expand_partials(source, find_partial))
    return list(_Place(source, (ROOT,), ((),)).search(body))


class _Place(NamedTuple):
    """A place in a template. `origins` has the keys of each frame's value, or None if computed."""

    source: TemplateSource
    scope: Scope
    origins: tuple[Keys | None, ...]

    def search(self, body: Body) -> Iterator[ValueUse]:
        for node in body:
            if isinstance(node, Output):
                yield from self.read(node.expression, is_whole=True)
            elif isinstance(node, Block):
                yield from self.search_block(node)

    def search_block(self, block: Block) -> Iterator[ValueUse]:
        for argument in (*block.arguments, *(value for _, value in block.hash)):
            yield from self.read(argument, is_whole=False)
        body, otherwise = block.body, block.inverse or ()
        if block.inverted:
            body, otherwise = otherwise, body
        inner = self
        if block.helper not in ("if", "unless"):
            keys = self.locate(block.arguments[0])
            is_loop = block.helper in ("each", "eachAlive")
            if keys is not None and is_loop:
                keys = (*keys, ANY)
            elif block.helper is None:  # Only the value's type tells whether a section is a loop.
                yield from self.read(block.arguments[0], is_whole=True)
            kind = FrameKind.LOOP if is_loop else FrameKind.WITH
            scope = enter(self.scope, kind, block.params, foreign=True)
            inner = _Place(self.source, scope, (*self.origins, keys))
        yield from inner.search(body)
        yield from self.search(otherwise)

    def read(self, expression: Expression, *, is_whole: bool) -> Iterator[ValueUse]:
        if (keys := self.locate(expression)) is not None:
            yield ValueUse(self.source.line_of(expression.at), keys, is_whole)
        if isinstance(expression, HelperCall):
            # A lookup that could be located reads only one entry of its first argument.
            arguments = expression.arguments[0 if keys is None else 1 :]
            for argument in (*arguments, *(value for _, value in expression.hash)):
                yield from self.read(argument, is_whole=True)

    def locate(self, expression: Expression) -> Keys | None:
        """Return the keys that lead from the root to a value, or None if it is computed."""
        match expression:
            case Path() if target := resolve(expression, self.scope):
                origin = self.origins[target.frame.depth]
                if origin is not None and target.slot is ScopeSlot.VALUE:
                    return (*origin, *target.keys)
            case HelperCall(name="lookup", arguments=(table, key)):
                if (origin := self.locate(table)) is not None:
                    return (*origin, str(key.value) if isinstance(key, Literal) else ANY)
            case _:
                pass
        return None
