"""A seeded sample of the faults that mutmut's operators can plant in the bodies of functions."""

import difflib
import random
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import libcst
from libcst.metadata import MetadataWrapper, PositionProvider
from mutmut.mutation.mutators import mutation_operators

# Tests must not depend on wording, so string literals stay as they are.
OPERATORS = [
    (kind, mutate) for kind, _, mutate in mutation_operators if kind is not libcst.BaseString
]


@dataclass(frozen=True, slots=True)
class Mutant:
    """One replaced syntax node. `lines` runs from the start of its statement to the node's end."""

    path: Path
    module: libcst.Module
    function_line: int
    lines: range
    original: libcst.CSTNode
    replacement: libcst.CSTNode

    def render(self) -> str:
        return self.module.deep_replace(self.original, self.replacement).code

    def format_diff(self) -> str:
        before, after = self.module.code.splitlines(), self.render().splitlines()
        return "\n".join(list(difflib.unified_diff(before, after, n=1, lineterm=""))[3:])


def find_functions(parent: libcst.Module | libcst.BaseSuite) -> Iterator[libcst.FunctionDef]:
    for node in parent.body:
        if isinstance(node, libcst.FunctionDef):
            yield node
        elif isinstance(node, libcst.ClassDef):
            yield from find_functions(node.body)


def list_mutants(path: Path) -> Iterator[Mutant]:
    module = libcst.parse_module(path.read_text())
    positions = MetadataWrapper(module, unsafe_skip_copy=True).resolve(PositionProvider)

    def visit(node: libcst.CSTNode, function_line: int, statement_line: int) -> Iterator[Mutant]:
        if isinstance(node, libcst.Annotation | libcst.Assert):
            return
        if isinstance(node, libcst.BaseStatement):
            statement_line = positions[node].start.line
        for kind, mutate in OPERATORS:
            for replacement in mutate(node) if isinstance(node, kind) else ():
                lines = range(statement_line, positions[node].end.line + 1)
                yield Mutant(path, module, function_line, lines, node, replacement)
        for child in node.children:
            yield from visit(child, function_line, statement_line)

    for function in find_functions(module):
        line = min(positions[node].start.line for node in (function, *function.decorators))
        yield from visit(function.body, line, line)


def draw_sample(paths: list[Path], seed: int, count: int) -> list[Mutant]:
    mutants = [mutant for path in paths for mutant in list_mutants(path)]
    random.Random(seed).shuffle(mutants)
    print(f"seed {seed}: {min(count, len(mutants))} of {len(mutants)} mutants", flush=True)
    return mutants[:count]
