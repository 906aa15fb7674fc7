"""Find where a template uses a leader's values without checking that a leader exists.

`svc.leader` is empty while a service group (the instances of one service across hosts) has no
leader. A service whose template uses the values unconditionally would not notice that the leader's
lease has expired, so two members could act as the leader.

In this module, a leader's "owner" is the group that it leads. That is either `svc`, the service's
own group, or `bind.NAME`, a group that the service depends on.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

from hart.template.nodes import Block, Body, Expression, HelperCall, Literal, Output, Path
from hart.template.parser import parse
from hart.template.source import TemplateSource

ANY: Final = "*"  # Stands for an owner that depends on the enclosing blocks.
# A condition on a path that ends in one of these keys tests for a leader, because `svc.leader`,
# `svc.me.leader` and `svc.me.follower` are all false while there is no leader.
ASKED = ("leader", "follower")


def untested_leaders(source: TemplateSource) -> list[tuple[int, str]]:
    """Return (line, path) for each leader value outside a block that tests for a leader.

    Parser errors propagate to the caller.
    """
    return [(source.line_of(path.at), path.text) for path in search(parse(source))]


def leader_of(value: str) -> str:
    """Return a path's leader prefix, such as `bind.db.leader` for `bind.db.leader.sys.ip`."""
    keys = value.lstrip("./")
    parts = keys.split(".")
    return value.removesuffix(keys) + ".".join(parts[: place_of_leader(parts) + 1])


def search(body: Body, tested: frozenset[str] = frozenset()) -> Iterator[Path]:
    """Yield the unguarded leader paths in `body`.

    `tested` contains the owners that are known to have a leader in this part of the template.
    """
    for node in body:
        if isinstance(node, Output):
            yield from below_leader(node.expression, tested)
        elif isinstance(node, Block):
            # `node.hash` holds the block's keyword arguments.
            arguments = (*node.arguments, *(value for _, value in node.hash))
            for argument in arguments:
                yield from below_leader(argument, tested)
            # The owners that the condition tests have a leader, but only in the true branch.
            guarded_owners = tested.union(*map(asked, arguments))
            # `unless` and `{{^…}}` each negate the condition, and together they cancel out.
            is_negated = (node.helper == "unless") != node.inverted
            else_branch = node.inverse or ()
            true_branch = else_branch if is_negated else node.body
            for branch in (node.body, else_branch):
                yield from search(branch, guarded_owners if branch is true_branch else tested)


def paths(expression: Expression) -> Iterator[Path]:
    """Yield all paths in an expression, including those in helper arguments."""
    if isinstance(expression, Path):
        yield expression
    elif isinstance(expression, HelperCall):
        for inner in (*expression.arguments, *(value for _, value in expression.hash)):
            yield from paths(inner)


def below_leader(expression: Expression, tested: frozenset[str] = frozenset()) -> Iterator[Path]:
    """Yield the paths in an expression that read from a leader that may not exist."""
    for path in paths(expression):
        leader_index = place_of_leader(path.keys)
        reads_below_leader = 0 <= leader_index < len(path.keys) - 1
        # In the configuration and the package data, `leader` is an ordinary key.
        if not reads_below_leader or path.keys[0] in ("cfg", "pkg"):
            continue
        is_guarded = exists(owner(path.keys[:leader_index]), tested)
        if not is_guarded:
            yield path


def exists(whose: str, tested: frozenset[str]) -> bool:
    """Return whether an enclosing block has tested that the owner `whose` has a leader."""
    # ANY is an unknown owner, as in `{{leader.sys.ip}}` inside a `with` block. A test of an unknown
    # owner guards every path, and a test of any owner guards a path whose owner is unknown.
    return whose in tested or ANY in tested or (whose == ANY and bool(tested))


def place_of_leader(keys: Sequence[str]) -> int:
    """Return the index of `leader` in a path, or -1. A bind named `leader` is ignored."""
    start = 2 if keys and keys[0] == "bind" else 0  # Skip `bind` and the bind's name.
    for index in range(start, len(keys)):
        if keys[index] == "leader":
            return index
    return -1


def owner(keys: Sequence[str]) -> str:
    """Return the owner that a path refers to, which is `svc`, a bind or ANY."""
    if keys and keys[0] == "svc":
        return "svc"
    if keys and keys[0] == "bind":
        return ".".join(keys)
    return ANY


def asks(expression: Expression) -> bool:
    """Return whether a condition tests for a leader."""
    return bool(asked(expression))


def asked(expression: Expression) -> frozenset[str]:
    """Return the owners whose leader a condition tests, by path or with `lookup`."""
    if isinstance(expression, HelperCall):
        arguments = expression.arguments
        if len(arguments) == 2:  # For example, (lookup svc "leader").
            table, key = arguments
            if isinstance(table, Path) and isinstance(key, Literal) and key.value in ASKED:
                return frozenset({owner(table.keys)})
        return frozenset[str]().union(*map(asked, arguments))
    if isinstance(expression, Path) and expression.keys and expression.keys[-1] in ASKED:
        return frozenset({owner(expression.keys[:-1])})
    return frozenset()
