"""Compare the template compiler with a simple reference interpreter.

Hypothesis generates a syntax tree. The engine renders the tree's source text, while `interpret`
applies the Handlebars rules directly to the tree, using a stack of contexts.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

from hypothesis import given
from hypothesis import strategies as st

from hart.template.engine import compile_template


@dataclass(frozen=True)
class VariablePath:
    """A variable path that consists of `up` times `../`, followed by keys."""

    up: int
    keys: tuple[str, ...]

    def __str__(self) -> str:
        return "../" * self.up + (".".join(self.keys) or "this")


@dataclass(frozen=True)
class TextNode:
    text: str


@dataclass(frozen=True)
class OutputNode:
    name: VariablePath


@dataclass(frozen=True)
class BlockNode:
    """A block such as `{{#if name}}body{{else}}else_body{{/if}}`."""

    helper: str
    name: VariablePath
    body: tuple[Any, ...]
    else_body: tuple[Any, ...] | None


def to_source(nodes: tuple[Any, ...]) -> str:
    out = ""
    for node in nodes:
        if isinstance(node, TextNode):
            out += node.text
        elif isinstance(node, OutputNode):
            out += f"{{{{{node.name}}}}}"
        else:
            else_body = "" if node.else_body is None else "{{else}}" + to_source(node.else_body)
            out += f"{{{{#{node.helper} {node.name}}}}}"
            out += f"{to_source(node.body)}{else_body}{{{{/{node.helper}}}}}"
    return out


def resolve(name: VariablePath, contexts: list[Any]) -> Any:
    """Look up a path. Return None if it is undefined, which lenient mode treats like null."""
    value = contexts[max(len(contexts) - 1 - name.up, 0)]
    for key in name.keys:
        if isinstance(value, dict):
            value = value.get(key)
        elif isinstance(value, list) and key.isdigit():
            value = value[int(key)] if int(key) < len(value) else None
        else:
            value = None
    return value


def format_value(value: Any) -> str:
    if value is None:
        return ""
    if isinstance(value, bool):
        return {True: "true", False: "false"}[value]
    if isinstance(value, list):
        return "[" + ", ".join(format_value(entry) for entry in value) + "]"
    return "[object]" if isinstance(value, dict) else str(value)


def interpret(nodes: tuple[Any, ...], contexts: list[Any]) -> str:
    out = ""
    for node in nodes:
        if isinstance(node, TextNode):
            out += node.text
            continue
        value = resolve(node.name, contexts)
        if isinstance(node, OutputNode):
            out += format_value(value)
            continue
        else_body = node.else_body or ()
        if node.helper == "if":
            out += interpret(node.body if value else else_body, contexts)
        elif node.helper == "unless":
            out += interpret(else_body if value else node.body, contexts)
        elif node.helper == "with":
            out += (
                interpret(node.body, [*contexts, value])
                if value
                else interpret(else_body, contexts)
            )
        else:
            entries = (
                value
                if isinstance(value, list)
                else list(value.values())
                if isinstance(value, dict)
                else []
            )
            for entry in entries:
                out += interpret(node.body, [*contexts, entry])
            if not entries:
                out += interpret(else_body, contexts)
    return out


keys = st.sampled_from(["a", "b", "0", "1"])
names = st.builds(VariablePath, st.integers(0, 3), st.lists(keys, max_size=2).map(tuple)).filter(
    # `{{0}}` is a number
    lambda name: name.up == 0 if not name.keys else name.up > 0 or not name.keys[0].isdigit()
)
text_nodes = st.builds(TextNode, st.text("xy, -", min_size=1, max_size=4))
nodes = st.recursive(
    text_nodes | st.builds(OutputNode, names),
    lambda inner: st.builds(
        BlockNode,
        st.sampled_from(["if", "unless", "each", "with"]),
        names,
        st.lists(inner, max_size=3).map(tuple),
        st.none() | st.lists(inner, max_size=2).map(tuple),
    ),
    max_leaves=10,
)
leaves = st.none() | st.booleans() | st.integers(-3, 3) | st.text("pq", max_size=2)
data = st.recursive(
    leaves,
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(keys, inner, max_size=3),
    max_leaves=12,
)
contexts = st.dictionaries(keys, data, max_size=4)


@given(st.lists(nodes, max_size=5).map(tuple), contexts)
def test_compiled_template_matches_the_reference_interpreter(
    tree: tuple[Any, ...], context: dict[str, Any]
) -> None:
    template = compile_template(to_source(tree), name="t", strict=False)
    assert template.render(context) == interpret(tree, [context])
