"""Check that the programs that Stead depends on can be obtained for every supported platform.

    python -m tests.support.obtainable [WORD]

This runs the checks whose names contain WORD, with an empty cache. The nightly workflow also runs
`make release` on each kind of machine, which covers the wheels, Go's modules and its toolchains.
"""

import os
import sys
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory

from builder.conda.core.environment import SUBDIRS, Request
from builder.conda.solve import find_newest, solve
from builder.detect.docker_and_procfile.compose_program import PINNED
from builder.plan.image_table import select_conda_deps
from builder.plan.plan_toml import read_plan
from builder.plan.runtime_series import DEFAULT_SERIES
from builder.source.cache import SourceCache
from builder.source.pinned_deb import download_deb
from builder.source.scheme import FetchContext
from builder.steps import pasta, pinned_bubblewrap
from stead.bundle import tools
from steadlib.errors import SteadError

IMAGE_PLAN = '[package]\nname = "web"\nversion = "1"\n[image]\narchive = "image.tar"\n'


def iter_checks(cache: Path) -> Iterator[tuple[str, Callable[[], object]]]:
    for machine in tools.MACHINES:
        for tool in ("python", "go", "restic"):
            # Without a pin, restic is compiled, and Python is the one that runs Stead.
            if tool == "go" or tools.read_pins(tool, machine):
                download = partial(tools.provide_tool, tool, machine, cache, cache)
                yield f"conda-forge: the bundle's {tool} for {machine}", download
    context = FetchContext(plan_dir=cache, cache=cache, environ=os.environ)
    for subdir in tools.MACHINES.values():
        spec = f"{PINNED.name} =={PINNED.version}"
        yield f"conda-forge: {spec} for {subdir}", partial(find_newest, spec, subdir, context)
    defaults = [(f"conda:{name}/{series}",) for name, series in DEFAULT_SERIES.items()]
    for target in SUBDIRS:
        runtime = select_conda_deps(read_plan(IMAGE_PLAN, thing="plan"), target)
        for requires in (tuple(map(str, runtime)), ("conda:crane",), *defaults):
            request = Request(target, "deps", requires)
            yield f"conda-forge: {request} for {target}", partial(solve, request, context)
    # Only the snapshot archive must have the file. Mirrors drop it sooner or later.
    for deb in (pasta.PACKAGE, *pinned_bubblewrap.PACKAGES.values()):
        download = partial(download_deb, deb, deb.snapshot_url, SourceCache(cache))
        yield f"Debian: {deb.file_name}", download


def main(word: str = "") -> int:
    exit_code = 0
    with TemporaryDirectory() as directory:
        for name, check in iter_checks(Path(directory)):
            if word in name:
                try:
                    check()
                    print(f"ok      {name}", flush=True)
                except SteadError as error:
                    print(f"FAILED  {name}: {error}", flush=True)
                    exit_code = 1
    return exit_code


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
