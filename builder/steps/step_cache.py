"""Manage the directories kept between builds in `<root>/cache/steps/ORIGIN/NAME`.

Only one build at a time can use a plan's cache. A concurrent build starts with empty directories,
which are discarded afterwards.

Tools such as make and Cargo trust timestamps, which say nothing about unpacked or checked-out
sources. A cached path under $src is therefore emptied unless the previous build succeeded with the
same inputs. Caches that their tools index by content, such as those of Go and ccache, are kept.
"""

from __future__ import annotations

import fcntl
import mmap
import os
import re
import tomllib
from collections.abc import Collection, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

import msgspec
from msgspec import Struct

from builder.execution.builddir import remove
from builder.execution.environment import release_to_epoch
from builder.inputs.core.description import Description, hash_value
from builder.plan.build_settings import BuildSettings
from builder.plan.tool_caches import PATHS, TOOLS, paths
from hart.ident import Ident
from hart.root import Root
from steadlib.files import make_dirs, translate_os_errors, walk, write_atomic

CONTENT_INDEXED_PATHS: Final = (".next/cache",)
# These inputs affect the archive, but not the output of the steps. See `CacheState.release`.
PACKAGING_INPUTS: Final = ("release", "signing key", "compression", "formats", "purpose")
# These inputs describe the application's own code, which third-party crates do not depend on.
APPLICATION_INPUTS: Final = ("package", "list of source files", "Git state")
# Cargo keeps a crate's output in CRATE/HASH, or in CRATE-HASH in its older layout.
CARGO_HASH: Final = re.compile(r"-[0-9a-f]{16}\Z")


class CacheState(msgspec.Struct, frozen=True):
    """What the cached output was built from."""

    inputs: str | None = None  # The hash of all inputs, or None if the output cannot be trusted.
    release: str | None = None  # The release, if the output contains it, for example in $prefix.
    toolchain: str | None = None  # The hash of the inputs other than the application's files.
    crates: frozenset[str] = frozenset()  # The names of the third-party crates.
    cargo_lock: str = ""  # The hash of the lock files that listed those crates.


class StepCache(Struct, frozen=True):
    """A plan's locked cache directory. `names` is the plan's `cache` setting."""

    path: Path
    names: Collection[str]

    @property
    def _state_file(self) -> Path:
        return self.path.with_name(f".{self.path.name}.json")  # Steps cannot write here.

    def prepare(self, inputs: Description, steps: str, release: str) -> None:
        """Remove outdated output, and distrust the rest until `record_success` is called."""
        state = CacheState()
        with suppress(OSError, msgspec.DecodeError):
            state = msgspec.json.decode(self._state_file.read_bytes(), type=CacheState)
        toolchain = _hash_toolchain(inputs, steps)
        crates = state.crates if state.toolchain == toolchain else frozenset()
        if state.cargo_lock == _hash_cargo_lock(inputs):
            self._save(CacheState(toolchain=toolchain, crates=crates, cargo_lock=state.cargo_lock))
        else:  # This build may compile a local crate under the name of a third-party one.
            self._save(CacheState())
        self._create_directories()
        is_current = state.inputs == _hash_inputs(inputs) and state.release in (None, release)
        if inputs.unknown or not is_current:
            with translate_os_errors(self.path):
                self._remove_output(crates)

    def record_success(
        self, inputs: Description, steps: str, release: str, *, src: Path, package: Path
    ) -> None:
        """Record that all steps have succeeded. `package` holds the installed files."""
        with translate_os_errors(package):
            has_release = bool(paths(self.names)) and _contains_release(package, release)
        self._save(
            CacheState(
                inputs=None if inputs.unknown else _hash_inputs(inputs),
                release=release if has_release else None,
                toolchain=_hash_toolchain(inputs, steps),
                crates=_read_third_party_crates(src),
                cargo_lock=_hash_cargo_lock(inputs),
            )
        )

    def prepare_for_studio(self) -> None:
        """Keep all output, but distrust it in later builds, because the user may change it."""
        self._save(CacheState())
        self._create_directories()

    def _create_directories(self) -> None:
        with translate_os_errors(self.path):
            for name in (*TOOLS.keys() & self.names, *paths(self.names).values()):
                directory = self.path / name
                if directory.is_symlink():  # The sandbox must not mount a target that a step chose.
                    directory.unlink()
                directory.mkdir(parents=True, exist_ok=True)

    def _save(self, state: CacheState) -> None:
        write_atomic(self._state_file, msgspec.json.encode(state))

    def _remove_output(self, crates: Collection[str]) -> None:
        for source_path, name in paths(self.names).items():
            directory = self.path / name
            if source_path == PATHS["cargo"] and crates:
                _keep_only_crates(directory, crates)
            elif not source_path.endswith(CONTENT_INDEXED_PATHS):
                remove(directory)
                directory.mkdir()
        if "maven" in self.names:
            # `mvn install` leaves this file beside the application's own modules.
            markers = [
                name for name, _ in walk(self.path) if name.endswith("/maven-metadata-local.xml")
            ]
            for marker in markers:
                remove((self.path / marker).parent)


def get_cache_dir(root: Root, ident: Ident) -> Path:
    return root.path / "cache" / "steps" / ident.origin / ident.name


@contextmanager
def lock_step_cache(
    root: Root, ident: Ident, settings: BuildSettings, fallback_dir: Path
) -> Iterator[Path | None]:
    """Lock and yield the plan's cache directory, or yield None if the plan has no caches.

    If another build holds the lock, yield the empty directory `fallback_dir` instead.
    """
    if not settings.cache:
        yield None
        return
    path = get_cache_dir(root, ident)
    make_dirs(path)
    with translate_os_errors(path):
        lock = path.with_name(f".{path.name}.lock").open("w")
    with lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            path = fallback_dir
        yield path


def _hash_inputs(inputs: Description) -> str:
    return hash_value(
        {name: value for name, value in inputs.entries.items() if name not in PACKAGING_INPUTS}
    )


def _hash_toolchain(inputs: Description, steps: str) -> str:
    excluded = (*PACKAGING_INPUTS, *APPLICATION_INPUTS)
    settings = {name: value for name, value in inputs.settings.items() if name not in excluded}
    return hash_value([settings, inputs.tools, steps])


def _hash_cargo_lock(inputs: Description) -> str:
    files = inputs.files.items()
    return hash_value({name: file.digest for name, file in files if name.endswith("Cargo.lock")})


def _contains_release(package: Path, release: str) -> bool:
    """Return whether a file that the steps installed contains the release or its Unix time."""
    patterns = (release.encode(), str(release_to_epoch(release)).encode())
    for _, entry in walk(package):
        if entry.is_symlink():
            if release in os.readlink(entry):  # noqa: PTH115
                return True
        elif entry.is_file() and entry.stat().st_size:
            with (
                Path(entry).open("rb") as file,
                mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ) as content,
            ):
                if any(content.find(pattern) >= 0 for pattern in patterns):
                    return True
    return False


def _read_third_party_crates(src: Path) -> frozenset[str]:
    """Return the names of the crates in Cargo.lock that come from a registry or from Git."""
    lock_file = src / "Cargo.lock"
    if (src / "vendor").exists() or not lock_file.is_file():  # Vendored crates can be edited.
        return frozenset()
    try:
        crates = tomllib.loads(lock_file.read_text("utf-8"))["package"]
        local_names = {crate["name"] for crate in crates if "source" not in crate}
        return frozenset(crate["name"] for crate in crates) - local_names
    except OSError, ValueError, KeyError, TypeError:
        return frozenset()


def _keep_only_crates(directory: Path, crates: Collection[str]) -> None:
    """Remove from Cargo's target directory all but the output of the given crates.

    Cargo recompiles a crate whose fingerprint is missing, which overwrites its files in `deps`.
    """
    for entry in list(directory.iterdir()):
        if entry.is_symlink() or not entry.is_dir():
            remove(entry)
        elif directory.name in (".fingerprint", "build"):
            if CARGO_HASH.sub("", entry.name) not in crates:
                remove(entry)
        elif entry.name != "deps":
            _keep_only_crates(entry, crates)
            if not any(entry.iterdir()):
                entry.rmdir()
