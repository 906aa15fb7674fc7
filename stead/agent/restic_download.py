"""Download restic for a host that Stead sets up without the host bundle.

Those hosts are `localhost`, and the EC2 instances that install Stead from a wheel.
"""

from __future__ import annotations

from contextlib import suppress

from hart.root import Root
from steadlib.cli.console import say, warn
from steadlib.errors import NotFoundError, SteadError, with_next
from steadlib.files import make_dirs
from supervisor.backups.restic_program import find_restic, get_restic_link


def provide_restic(root: Root) -> None:
    """Download conda-forge's restic, unless the host already has a restic.

    A failure is only a warning, because services without data need no restic. The backups of any
    other service fail until restic exists, and the fleet's status reports that.
    """
    with suppress(NotFoundError):
        find_restic(root)
        return
    say("downloading restic, which backs up the services' data")
    try:
        download_restic(root)
    except (SteadError, OSError) as error:
        warn(f"backups will fail, because restic could not be downloaded: {with_next(error)}")


def download_restic(root: Root) -> None:
    from stead.bundle import tools  # This import is slow.

    link = get_restic_link(root)
    make_dirs(link.parent, mode=0o755)
    directory = tools.provide_tool("restic", tools.find_machine(), link.parent, root.sources)
    link.unlink(missing_ok=True)
    link.symlink_to(directory.relative_to(link.parent) / "bin/restic")
