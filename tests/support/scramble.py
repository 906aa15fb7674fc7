"""Runs tests against a copy of Stead whose messages are scrambled: `make test-scrambled`.

Every word of a message gets a marker at a random position, so code that searches for a phrase no
longer finds it. The tests remove the markers from the output that they check.
"""

import ast
import os
import re
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path
from random import Random

from steadlib.about import PACKAGE_DIRS
from tests.support.paths import PROJECT

MARKER = "^"
# These files contain the phrases of old releases, and fragments of generated Python code.
UNCHANGED_FILES = {"compiler.py"}
# The program's name, options, paths and placeholders are not wording.
WORD = re.compile(r"(?<![^\s(])(?!stead\b)[A-Za-z][a-z-]*[a-z](?=[:;,.?)]?(?:\s|$))")
ENGLISH = re.compile(
    r"(?<!\S)(a|an|and|are|at|back|be|by|for|has|in|is|it|its|no|not|of|on|the|to|was|with|\w{3,}(ed|ing))[:;,.]?(?!\S)"
)
PROGRAM_TEXT = re.compile(
    r"[\n$\\|<>]|&&|\b(SELECT|FROM|WHERE|CREATE|ALTER|UPDATE|INSERT|DROP|GRANT|PRAGMA)\b|^(select|"
    r"import) "
)
MESSAGE_CALLS = re.compile(r".*(Error|\bsay|\bwarn|journal\.write)")
MESSAGE_KEYWORDS = {"because", "cause", "next", "why"}
# What these calls search for stays unchanged. The messages of other programs then still match.
SEARCH_CALLS = re.compile(
    r"re\.\w+|.*\.(startswith|endswith|r?partition|r?split|removeprefix|removesuffix|find|index)"
)


class Scrambler(ast.NodeVisitor):
    def __init__(self):
        self.count = 0
        self._random = Random(0)
        self._is_message = False

    def visit_Expr(self, node):
        if not isinstance(node.value, ast.Constant):  # Docstrings stay.
            self.generic_visit(node)

    def visit_ClassDef(self, node):
        is_enum = any(ast.unparse(base).endswith("Enum") for base in node.bases)
        for statement in node.body:
            if not (is_enum and isinstance(statement, ast.Assign)):  # Enum values are wire names.
                self.visit(statement)

    def visit_Compare(self, node):
        """Leave the operands of `in` and `==` unchanged."""

    def visit_comprehension(self, node):
        """Leave the phrases in `any(phrase in text for phrase in (…))` unchanged."""

    def visit_Call(self, node):
        name = ast.unparse(node.func)
        if not SEARCH_CALLS.fullmatch(name):
            self._visit_children(node, is_message=bool(MESSAGE_CALLS.fullmatch(name)))

    def visit_keyword(self, node):
        if node.arg != "tag":  # That is a wire name.
            self._visit_children(node, is_message=node.arg in MESSAGE_KEYWORDS)

    def _visit_children(self, node, *, is_message):
        outer, self._is_message = self._is_message, is_message
        self.generic_visit(node)
        self._is_message = outer

    def visit_JoinedStr(self, node):
        text = "".join(
            part.value if isinstance(part, ast.Constant) else "0" for part in node.values
        )
        if self._is_prose(text):
            self._visit_children(node, is_message=True)

    def visit_Constant(self, node):
        if isinstance(node.value, str) and self._is_prose(node.value):
            node.value, words = WORD.subn(self._mark, node.value)
            self.count += bool(words)

    def _is_prose(self, text):
        return " " in text and (
            self._is_message or (ENGLISH.search(text) and not PROGRAM_TEXT.search(text))
        )

    def _mark(self, match):
        position = self._random.randrange(1, len(match[0]))
        return match[0][:position] + MARKER + match[0][position:]

    def scramble(self, source):
        tree = ast.parse(source)
        self.visit(tree)
        return ast.unparse(tree)


def unscramble(text):
    return text.replace(MARKER, "") if "STEAD_TEST_SCRAMBLED" in os.environ else text


def copy_scrambled(destination):
    """Copy the checkout with scrambled messages, and return their number."""
    shutil.copytree(
        PROJECT,
        destination,
        symlinks=True,
        ignore=shutil.ignore_patterns(".venv", ".demo", ".*_cache", "__pycache__"),
    )
    scrambler = Scrambler()
    for file in sorted(
        file for package in PACKAGE_DIRS for file in (destination / package).rglob("*.py")
    ):
        if file.name not in UNCHANGED_FILES:
            file.write_text(scrambler.scramble(file.read_text()))
    return scrambler.count


def main():
    with tempfile.TemporaryDirectory() as directory:
        copy = Path(directory, "stead")
        print(f"scrambled {copy_scrambled(copy)} string literals", flush=True)
        env = {**os.environ, "PYTHONPATH": str(copy), "STEAD_TEST_SCRAMBLED": "1"}
        return subprocess.run(
            [sys.executable, "-m", "pytest", *sys.argv[1:]], cwd=copy, env=env, check=False
        ).returncode


if __name__ == "__main__":
    sys.exit(main())
