"""The parts of `stead pkg install` that use the depot client, which is slow to import."""

from __future__ import annotations

from contextlib import ExitStack, nullcontext
from pathlib import Path
from typing import Self

from depot.client import artifacts
from depot.client.api import Depot
from depot.client.artifacts import KeyMissingError
from depot.client.command_options import resolve_target, run_with_depot
from depot.client.evidence import download_attestations
from depot.client.install import Event, Installed, Resolved, install_file
from depot.client.install import install as install_package
from depot.client.local_install import InstallReport
from hart.ident import Ident
from hart.installed.tree import InstalledPackage, InstalledTree
from hart.keys.cache import KeyCache
from steadlib.cli.console import Progress, progress_bar, say, warn
from steadlib.errors import ErrorCode


def fetch_attestations(depot: Depot, tree: InstalledTree, package: InstalledPackage) -> None:
    missing = run_with_depot(depot, lambda depot: download_attestations(depot, tree, package))
    if missing:
        say(f"{depot.url} has no attestations for {', '.join(map(str, missing))}")


async def install_with_dependencies(
    depot: Depot | None,
    tree: InstalledTree,
    keys: KeyCache,
    source: Ident | Path,
    *,
    channel: str,
    ignore_local: bool,
    fetch_keys: bool,
) -> tuple[InstallReport, InstallReporter]:
    target = resolve_target(None)
    async with depot or nullcontext():
        with InstallReporter() as reporter:
            if isinstance(source, Path):
                report = await install_file(
                    depot,
                    tree,
                    keys,
                    source,
                    target=target,
                    progress=reporter,
                    trust_depot_keys=fetch_keys,
                )
            else:
                report = await install_package(
                    depot,
                    tree,
                    keys,
                    source,
                    channel=channel,
                    target=target,
                    progress=reporter,
                    trust_depot_keys=fetch_keys,
                    ignore_local=ignore_local,
                )
    return report, reporter


class InstallReporter:
    """A progress callback that prints to stderr, with one bar for all downloads.

    It is meant for commands that have a --fetch-keys option, which it suggests when a key is
    missing.
    """

    def __init__(self) -> None:
        self.newly_trusted_keys: list[dict[str, str]] = []
        self._stack = ExitStack()
        self._bar: Progress | None = None
        # Maps each download to its received bytes and its total size, which may be unknown.
        self._sizes: dict[Ident, tuple[int, int | None]] = {}

    def __enter__(self) -> Self:
        return self

    def __exit__(self, _kind: object, error: BaseException | None, _trace: object) -> None:
        self._stack.close()
        if isinstance(error, KeyMissingError) and error.error_code == ErrorCode.KEY_NOT_FETCHED:
            error.next += "; or use --fetch-keys"

    def __call__(self, event: Event) -> None:
        from rich.filesize import decimal

        match event:
            case Resolved(choice=choice):
                say(f"{choice.ident}: {choice.reason}")
            case artifacts.Downloading(ident=ident, done=done, total=total):
                self._update_bar(ident, done, total)
            case artifacts.Downloaded(ident=ident, path=path):
                say(f"downloaded {ident} ({decimal(path.stat().st_size)})")
            case artifacts.DeltaDownloaded(ident=ident, since=since, size=size):
                say(f"downloaded {ident} as a delta from {since} ({decimal(size)})")
            case artifacts.CacheDropped(path=path, because=reason):
                warn(f"{path} {reason}; removed from the cache, downloading it again")
            case artifacts.KeyTrusted(key=key, fingerprint=fingerprint, saved_in=Path() as key_dir):
                warn(
                    f"saved {key}.pub from the depot in {key_dir}: before you import it on a host, "
                    f"verify its fingerprint {fingerprint} with the origin's owner"
                )
            case artifacts.KeyTrusted(key=key, fingerprint=fingerprint):
                self.newly_trusted_keys.append({"key": str(key), "fingerprint": fingerprint})
                warn(
                    f"key {key} from the depot is now trusted: verify its fingerprint "
                    f"{fingerprint} with the origin's owner"
                )
            case artifacts.Noticed(text=text):
                warn(text)
            case Installed(ident=ident):
                self._stack.close()
                say(f"installed {ident}")

    def _update_bar(self, ident: Ident, done: int, total: int | None) -> None:
        if self._bar is None:
            self._bar = self._stack.enter_context(progress_bar("downloading"))
        self._sizes[ident] = (done, total)
        totals = [size for _, size in self._sizes.values()]
        known_sizes = [size for size in totals if size is not None]
        self._bar(
            sum(so_far for so_far, _ in self._sizes.values()),
            sum(known_sizes) if len(known_sizes) == len(totals) else None,
        )
