"""Read a file of rules that select hosts by their cloud identity."""

from __future__ import annotations

from steadlib.cli.file_arguments import read_argument_text
from steadlib.limits import JOIN_RULES_BYTES
from supervisor.ring.admission.core.rules import read_rules


def read_rules_file(path: str) -> str:
    """Read and validate a rules file, raising FormatError with the line of any error."""
    text = read_argument_text(path, limit=JOIN_RULES_BYTES)
    read_rules(text, subject=path, is_new=True)
    return text
