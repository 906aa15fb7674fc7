"""The `stead` command, and the features that use all other packages: projects and AWS stacks."""

import os
import sys
from contextlib import suppress
from importlib import import_module
from typing import Any, Final, NoReturn

from steadlib.version import VERSION

__version__ = VERSION
# These names come from modules of stead.cli, which are imported on first use.
_EXPORTS: Final = {
    "GROUPS": "groups",
    "VERBS": "index",
    "command_tree": "tree",
    "load": "index",
    "run": "main",
}


def __getattr__(name: str) -> Any:
    if name not in _EXPORTS:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    return getattr(import_module(f"stead.cli.{_EXPORTS[name]}"), name)


def main(argv: list[str] | None = None) -> NoReturn:
    """Run the command line and exit. `--version` alone skips the import of the parser."""
    if argv is None and sys.argv[1:] == ["--version"]:
        from steadlib.about import describe_version

        with suppress(OSError):  # The regular path reports output that cannot be written.
            os.write(1, f"{describe_version()}\n".encode())
            sys.exit(0)
    from stead.cli.main import main as run_and_exit

    run_and_exit(argv)
