"""Run package managers (pip, npm, apt-get) with a timeout and an output limit.

A tool inherits the caller's environment, which selects the registry, the proxy and the
certificates. Only Stead's and Habitat's own variables are removed. The tool's standard input is
empty, and its process group is killed on a timeout or an interrupt.

The output is stored outside the tool's working directory, because that may be the application's
directory.
"""

from __future__ import annotations

import os
import re
import tempfile
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final

from builder.execution import process
from builder.plan.private_content import without_credentials
from steadlib.cli.live_line import show_still_running
from steadlib.errors import BuildError, NotFoundError
from steadlib.limits import MIB

# The timeout for one run of a tool. It allows for a slow package index.
SOURCE_TOOL_TIMEOUT_S: Final = 1800.0
SOURCE_TOOL_OUTPUT_MAX: Final = 4 * MIB  # A tool that prints more than this is terminated.
# The length limit for an error excerpt, in characters (ten terminal lines).
ERROR_EXCERPT_MAX: Final = 800
# Matches lines such as "ERROR: ...", "npm ERR! ...", "E: ..." (apt) and "go: ...", and lines that
# contain "error: " or "exception: ".
ERROR_LINE: Final = re.compile(
    r"(?i)\W*(?:npm )?(?:error|err!|err_\w+|fatal|go|e)\b(?:: |:|\]|\s)|.*\b(?:error|exception): "
)
# Matches stack trace lines and their headings from Rust, Node.js, Java, Ruby, Python and Go.
STACK_TRACE_LINE: Final = re.compile(
    r"(?i)caused by:$|stack backtrace:|\s*\d+: .*|\s+at .*|\s+from \S+:\d+:in .*|traceback \(most "
    r"recent|\s+file \".*\", line \d+|goroutine \d+ |\W*error\W*$|.*(?:re-run maven|full stack "
    r"trace|complete log of this run|run with `rust_backtrace)"
)
PYTHON_FRAMES: Final = re.compile(r'(?m)^( +)File ".*", line \d+.*\n(?:\1 .*\n)*')


def run_tool(
    argv: Sequence[str], *, cwd: Path, environ: Mapping[str, str], install: str
) -> tuple[int, str]:
    """Run a tool and return its exit code and output. The exit code is -1 after a timeout.

    `install` is the installation command to suggest if the tool is missing.
    """
    inherited = {
        name: value for name, value in environ.items() if not name.startswith(("STEAD_", "HAB_"))
    }
    with tempfile.TemporaryDirectory(prefix="stead-tool-") as directory:
        log = process.Log(Path(directory, "log"), limit=SOURCE_TOOL_OUTPUT_MAX)
        try:
            with process.interruptible(), show_still_running(Path(argv[0]).name):
                result = process.run(
                    argv,
                    cwd=cwd,
                    environ=inherited | {"LC_ALL": "C.UTF-8"},
                    log=log,
                    deadline_s=SOURCE_TOOL_TIMEOUT_S,
                )
        except BuildError as error:
            # argv[0] is a command name, so there is no need for a Path object.
            raise NotFoundError(os.path.basename(argv[0]), error.cause, next=install) from error  # noqa: PTH119
        finally:
            log.close()
        output = log.path.read_text("utf-8", "replace")
    exit_code = -1 if result.timed_out else result.code
    return exit_code, output


def extract_error(output: str, *, count: int = 6) -> str:
    """Extract the part of a tool's output that explains a failure.

    The excerpt starts at the first error line and omits stack traces. If no error line is
    recognised, the last lines of the output are used.
    """
    lines = [
        "".join(char for char in line if char.isprintable()).rstrip()
        for line in PYTHON_FRAMES.sub("", output).expandtabs().splitlines()
    ]
    lines = [line.strip() for line in lines if line.strip() and not STACK_TRACE_LINE.match(line)]
    first_error = next((index for index, line in enumerate(lines) if ERROR_LINE.match(line)), None)
    excerpt = lines[-count:] if first_error is None else lines[first_error : first_error + count]
    return without_credentials("; ".join(excerpt))[:ERROR_EXCERPT_MAX] or "no output"
