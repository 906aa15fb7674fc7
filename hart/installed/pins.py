"""Find the releases that the supervisor uses, which are "pinned" and must not be uninstalled.

Each service has a spec file, `sup/default/specs/*.spec`, that names its package. If
`sup/default/running/<name>.toml` exists, the running, next and rollback releases in it are pinned.
So is the newest release that matches the spec, because the next start uses it. Without that file,
all releases of the package are pinned.

Every string that parses as an ident counts as a pin, so that no pin is missed in files written by
other versions of Stead.
"""

from __future__ import annotations

import os
import stat
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path
from typing import Any

from hart.ident import Ident
from hart.metafiles import read_bounded
from hart.root import Root
from hart.toml import loads
from hart.version import ident_key
from steadlib.errors import SteadError, StorageError
from steadlib.files import get_mode, is_absent, read_optional, translate_os_errors
from steadlib.limits import SPEC_MAX, TOML_MAX
from steadlib.linux import procfs


def supervisor_pins(root: Root, installed: list[Ident]) -> set[Ident]:
    """Return the full or partial idents that the supervisor under `root` uses."""
    pins: set[Ident] = set()
    for path in _list_spec_files(root):
        service = path.stem
        spec_ident = ident_of(read_table(path).get("ident")) or family_named(service, installed)
        recorded = _read_recorded_idents(root, service)
        if spec_ident is None:
            # The spec's package is unknown, so pin every release of the recorded packages.
            pins |= {ident.family for ident in recorded}
            continue
        candidates = [ident for ident in installed if ident.satisfies(spec_ident)]
        if any(ident.is_full for ident in recorded):
            pins |= recorded
            if candidates:
                pins.add(max(candidates, key=ident_key))  # The next start uses the newest release.
        else:
            pins.add(spec_ident)  # The running release is unknown, so pin all that match.
    return pins


def find_running_releases(root: Root, releases: Iterable[Ident]) -> set[Ident]:
    """Return the releases that hold the program, working directory or an argument of a process.

    This finds processes that no service record names, such as those of `stead pkg exec`.
    """
    paths: list[str] = []
    with suppress(FileNotFoundError):  # /proc may not be mounted.
        for pid in procfs.iter_pids():
            paths.append(os.fsdecode(procfs.read_proc_file(f"/proc/{pid}/cmdline")))
            for link in ("exe", "cwd"):
                with suppress(OSError):
                    paths.append(str(Path(f"/proc/{pid}/{link}").readlink()))
    text = "\0".join(paths)
    prefixes = {root.pkgs, root.pkgs.resolve()}
    return {ident for ident in releases if any(f"{prefix}/{ident}" in text for prefix in prefixes)}


def _list_spec_files(root: Root) -> list[Path]:
    """Return the sorted spec files, or raise StorageError if their directory is unreadable."""
    specs = root.sup / "specs"
    with translate_os_errors(specs):
        # The path may be a link to an unmounted disk, for example.
        if not stat.S_ISDIR(get_mode(specs)) and not is_absent(specs):
            raise StorageError(
                str(specs),
                "cannot be read, so the packages in use are unknown",
                next=f"ls -ld {specs} {root.sup}",
            )
        exists = bool(get_mode(specs))
        # Unlike iterdir, glob would silently return nothing for an unreadable directory.
        entries = list(specs.iterdir()) if exists else []
    return sorted(entry for entry in entries if entry.name.endswith(".spec"))


def _read_recorded_idents(root: Root, service: str) -> set[Ident]:
    """Return the idents in the files in which the supervisor records what a service runs."""
    running = root.sup / "running"
    values = list(read_table(running / f"{service}.toml").values())
    # A job may still be running an earlier release.
    process_files = (running / "processes").glob(f"{service}.*.toml")
    values.extend(read_table(file).get("release") for file in process_files)
    return {ident for ident in map(ident_of, values) if ident is not None}


def restorable_file(root: Root) -> Path:
    return root.sup / "restorable.toml"


def restorable_releases(root: Root) -> set[Ident]:
    """Return the releases that the supervisor keeps for `stead rollout restore`.

    They are removed only if the user names them explicitly.
    """
    try:
        data = read_optional(restorable_file(root), limit=TOML_MAX)
        releases = loads(data or b"", thing="restorable releases").get("releases")
    except SteadError:
        return set()
    if not isinstance(releases, list):
        return set()
    return {ident for ident in map(ident_of, releases) if ident is not None and ident.is_full}


def read_table(path: Path) -> dict[str, Any]:
    """Read a small TOML file, returning an empty dict if it is missing or unreadable."""
    try:
        with translate_os_errors(path):
            data = read_bounded(path, SPEC_MAX)
        return loads(data or b"", thing=str(path))
    except SteadError:
        return {}


def ident_of(value: object) -> Ident | None:
    if not isinstance(value, str):
        return None
    try:
        return Ident.parse(value)
    except SteadError:
        return None


def family_named(name: str, installed: list[Ident]) -> Ident | None:
    """Infer the package of an unreadable spec from the spec's file name."""
    return next((ident.family for ident in installed if ident.name == name), None)
