"""Download restic for a host that Stead sets up without the host bundle.

Those hosts are `localhost`, and the EC2 instances that install Stead from a wheel. After a
failure, each apply to the former tries again, and the latter runs this module until it succeeds.
"""

from __future__ import annotations

import sys
from contextlib import suppress
from pathlib import Path
from typing import Final

from hart.root import Root
from steadlib.cli.console import say, warn
from steadlib.errors import NotFoundError, SteadError, UnavailableError
from steadlib.files import make_dirs
from supervisor.backups.restic_program import OLDEST_RESTIC, find_restic, get_restic_link

RETRY_DELAY_S: Final = 60


def require_restic(root: Root) -> None:
    """Download conda-forge's restic unless the host has one, or raise UnavailableError."""
    with suppress(NotFoundError):
        find_restic(root, oldest=OLDEST_RESTIC)
        return
    say("downloading restic, which backs up the services' data")
    try:
        download_restic(root)
    except (SteadError, OSError) as error:
        version = ".".join(map(str, OLDEST_RESTIC))
        raise UnavailableError(
            "restic",
            f"is needed for backups, but cannot be downloaded: {error}",
            next=f"install restic {version} or later in a directory of PATH, or set "
            "CONDA_CHANNEL_ALIAS to a mirror of conda-forge",
        ) from None


def provide_restic(root: Root) -> bool:
    """Return whether a booting instance has restic. It does not know its services yet.

    For a service with data, `stead apply` and the fleet's status fail until its backups succeed.
    """
    try:
        require_restic(root)
    except UnavailableError as error:
        warn(f"backups will fail until a later attempt succeeds: {error}")
        return False
    return True


def format_retry_command(root: Root) -> list[str]:
    """Return the command that has systemd repeat the download until it succeeds."""
    settings = ("Restart=on-failure", f"RestartSec={RETRY_DELAY_S}")
    return [
        "systemd-run",
        "--description=Download restic for Stead",
        *(f"--property={setting}" for setting in settings),
        *(sys.executable, "-m", "stead.agent.restic_download", str(root.path)),
    ]


def download_restic(root: Root) -> None:
    from stead.bundle import tools  # This import is slow.

    link = get_restic_link(root)
    make_dirs(link.parent, mode=0o755)
    directory = tools.provide_tool("restic", tools.find_machine(), link.parent, root.sources)
    link.unlink(missing_ok=True)
    link.symlink_to(directory.relative_to(link.parent) / "bin/restic")


if __name__ == "__main__":
    sys.exit(not provide_restic(Root(Path(sys.argv[1]))))
