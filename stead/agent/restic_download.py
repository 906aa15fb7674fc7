"""Download restic for a host that Stead sets up without the host bundle.

Those hosts are `localhost`, and the EC2 instances that install Stead from a wheel.
"""

from __future__ import annotations

import time
from contextlib import suppress
from typing import Final

from hart.root import Root
from steadlib.cli.console import say, warn
from steadlib.errors import NotFoundError, SteadError, with_next
from steadlib.files import make_dirs
from supervisor.backups.restic_program import OLDEST_RESTIC, find_restic, get_restic_link

RETRY_DELAY_S: Final = 10.0


def provide_restic(root: Root, *, attempts: int = 1) -> None:
    """Download conda-forge's restic, unless the host already has a restic.

    A failure is only a warning, because services without data need no restic. The backups of any
    other service fail until restic exists, and the fleet's status reports that.
    """
    with suppress(NotFoundError):
        find_restic(root, oldest=OLDEST_RESTIC)
        return
    say("downloading restic, which backs up the services' data")
    for remaining in reversed(range(attempts)):
        try:
            download_restic(root)
        except (SteadError, OSError) as error:
            if remaining:
                time.sleep(RETRY_DELAY_S)
                continue
            warn(f"backups will fail, because restic could not be downloaded: {with_next(error)}")
        return


def download_restic(root: Root) -> None:
    from stead.bundle import tools  # This import is slow.

    link = get_restic_link(root)
    make_dirs(link.parent, mode=0o755)
    directory = tools.provide_tool("restic", tools.find_machine(), link.parent, root.sources)
    link.unlink(missing_ok=True)
    link.symlink_to(directory.relative_to(link.parent) / "bin/restic")
