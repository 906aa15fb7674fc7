"""Build one package of the bundle into ./results, with STEAD_ROOT and STEAD_KEYS.

    python -m stead.bundle.package PLAN RELEASE TARGET

Unlike `stead pkg build`, this also works on macOS, because the bundle's plans run no program of
the target and use only the options that GNU and BSD tools share.
"""

from __future__ import annotations

import os
import sys
from pathlib import Path

from builder.build import build
from builder.execution.environment import release_to_epoch
from builder.execution.options import Options
from builder.execution.reporter import Reporter
from builder.steps.pinned_bubblewrap import provide_bubblewrap
from hart.archive.package_format import PackageFormat
from hart.keys.cache import KeyCache
from hart.root import Root
from hart.target import Target
from steadlib.cli.console import show_error
from steadlib.errors import SteadError
from steadlib.linux.cpus import count_cpus


def main(plan: str, release: str, target: str) -> int:
    options = Options(
        root=Root(Path(os.environ["STEAD_ROOT"])),
        keys=KeyCache(Path(os.environ["STEAD_KEYS"])),
        results=Path("results").absolute(),
        environ=dict(os.environ),
        now_s=release_to_epoch(release),
        jobs=count_cpus(),
        channel="stable",
        origin="stead",
        release=release,
        target=Target(target),
        sandbox=sys.platform == "linux",
        compression=1,
        formats=(PackageFormat.STEAD,),
    )
    try:
        if options.sandbox:
            provide_bubblewrap(options.root, options.environ)
        build(Path(plan), options, Reporter())
    except SteadError as error:
        show_error(error)
        return error.exit_code
    return 0


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
