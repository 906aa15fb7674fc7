"""Prepare a Linux host to build the bundle for a machine that cannot, such as a Mac.

The host may have neither Python nor Stead. It gets the pinned interpreter and the files of the
running Stead, and installs the pinned libraries itself, all in the login user's cache.
"""

from __future__ import annotations

import shutil
import tarfile
import tempfile
from pathlib import Path
from typing import Final

from stead.bundle import archive, tools
from stead.bundle.cache import get_cache_dir, mark_used
from stead.project.ssh_transport.ssh import Ssh
from steadlib import about
from steadlib.cli.console import say
from steadlib.errors import BuildError, SteadError
from steadlib.files import translate_os_errors

# The first argument of each script is the build ID of Stead.
PRELUDE: Final = """
set -eu
workers=${XDG_CACHE_HOME:-$HOME/.cache}/stead/workers
worker=$workers/$1
shift
"""
READY: Final = "stead-worker-ready"
CHECK_SCRIPT: Final = f'{PRELUDE}if [ -d "$worker" ]; then touch "$worker"; echo {READY}; fi'
RUN_SCRIPT: Final = f'{PRELUDE}exec "$worker/bin/python3" -I -m stead.bundle.worker "$@" --send'
# This script reads the archive from stdin. It keeps the two most recently used other workers.
SETUP_SCRIPT: Final = rf"""{PRELUDE}
mkdir -p "$workers"
cd "$workers"
ls -At | tail -n +3 | xargs rm -rf
work=$(mktemp -d .incoming.XXXXXX)
trap 'rm -rf "$work"' EXIT
trap 'exit 1' HUP PIPE TERM
tar -xz --no-same-owner -C "$work"
"$work/bin/python3" -I -m pip install --quiet --disable-pip-version-check --no-input --no-compile \
  --root-user-action ignore --no-warn-script-location --no-deps --require-hashes \
  --only-binary :all: -r "$work"/lib/python3*/site-packages/stead/bundle/plan/requirements.txt
sync -f .
mv -T "$work" "$worker" || [ -d "$worker" ]
"""


def prepare_worker(ssh: Ssh, architecture: str) -> list[str]:
    """Set up the host if necessary, and return the command that runs stead.bundle.worker there."""
    if READY not in ssh.run(CHECK_SCRIPT, about.build(), as_root=False):
        say(f"{ssh.login.label}: preparing to build Stead's programs, which requires Linux")
        with tempfile.TemporaryDirectory(prefix="stead-") as name, translate_os_errors(Path(name)):
            path = pack_worker(architecture, Path(name))
            try:
                ssh.run(SETUP_SCRIPT, about.build(), given=path, as_root=False)
            except SteadError as error:
                raise BuildError(
                    ssh.login.label,
                    f"cannot be prepared to build the host bundle: {error.cause}",
                    next=error.next
                    or "check its disk space and its access to PyPI; or choose another host with "
                    "`stead up --builder HOST`; or set STEAD_RELEASE to a release",
                ) from None
    return ["sh", "-c", RUN_SCRIPT, "sh", about.build()]


def pack_worker(architecture: str, work_dir: Path) -> Path:
    """Return an archive of the pinned interpreter with pip and Stead. No Linux program runs."""
    build_cache = archive.get_build_cache_dir(get_cache_dir())
    mark_used(build_cache, keep=archive.BUILD_CACHES_MAX)
    target = archive.choose_target(architecture)
    python_dir = tools.provide_tool("python", target, work_dir, build_cache / "src")
    worker_dir = work_dir / "worker"
    tools.copy_runtime(python_dir, worker_dir)
    packages = tools.find_standard_library(python_dir).relative_to(python_dir) / "site-packages"
    shutil.copytree(python_dir / packages, worker_dir / packages, dirs_exist_ok=True)
    archive.copy_sources(worker_dir / packages)
    path = work_dir / "worker.tar.gz"
    with tarfile.open(path, "w:gz", compresslevel=1) as tar:
        tar.add(worker_dir, ".")
    return path
