"""Check an environment's packages for overlapping files.

The check reads the file lists of the downloads, so it needs no linking. Its result is cached beside
the downloads, because a record in the environment's package would change that package's ident.
"""

from __future__ import annotations

import hashlib
import tempfile
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

import msgspec

from builder.conda.core.environment import Environment, LockedPackage
from builder.conda.core.overlaps import Findings, Overlap, compare_file_lists
from builder.source.cache import SourceCache, sha256_of
from builder.source.scheme import FetchContext
from steadlib.errors import BuildError, ConflictError, StorageError
from steadlib.files import make_dirs, translate_os_errors, walk, write_atomic


def refuse_new_overlaps(
    environments: Iterable[Environment], locked: Iterable[Environment], context: FetchContext
) -> None:
    """Raise ConflictError if code overlaps between packages, unless it did so in the old lock.

    The exception keeps an old overlap from blocking a security update.
    """
    old = list(locked)
    for environment in environments:
        if environment in old:
            continue
        overlaps = [entry for entry in _inspect(environment, context).overlaps if entry.code_paths]
        if not overlaps:
            continue
        known_pairs = {
            overlap.names
            for entry in old
            if entry.role == environment.role
            for overlap in _inspect(entry, context).overlaps
            if overlap.code_paths
        }
        if new := [overlap for overlap in overlaps if overlap.names not in known_pairs]:
            raise ConflictError(
                f"dependency {environment.request}",
                "; ".join(overlap.describe(environment.versions) for overlap in new),
                next=_advise(new[0], environment),
                overlaps=[list(overlap.names) for overlap in new],
            )


def list_warnings(environment: Environment, context: FetchContext) -> list[str]:
    """Describe an environment's overlaps, if that requires no download."""
    if not _get_cache_file(environment, context).exists():
        cache = SourceCache(context.cache)
        if not all(cache.find(package.sha256) for package in environment.packages):
            return []
    findings = _inspect(environment, context)
    warnings = []
    for overlap in findings.overlaps:
        advice = f"; next: {_advise(overlap, environment)}" if overlap.code_paths else ""
        warnings.append(overlap.describe(environment.versions) + advice)
    return warnings


def _advise(overlap: Overlap, environment: Environment) -> str:
    requests = " or ".join(f"conda:{name}/VERSION" for name in overlap.names)
    return (
        f"choose matching versions with {requests} in {environment.role}, or move the dependency "
        "that needs one of them to a plan of its own"
    )


def _get_cache_file(environment: Environment, context: FetchContext) -> Path:
    digest = hashlib.sha256(msgspec.json.encode(environment.packages)).hexdigest()
    return context.cache / "conda-findings" / f"{digest}.json"


def _inspect(environment: Environment, context: FetchContext) -> Findings:
    cache_file = _get_cache_file(environment, context)
    with suppress(OSError, msgspec.DecodeError):
        return msgspec.json.decode(cache_file.read_bytes(), type=Findings)
    from builder.conda.link import download_environment  # py-rattler is slow to import.

    context.report(f"checking the files of {environment.describe()} from conda-forge")
    files = zip(environment.packages, download_environment(environment, context), strict=True)
    findings = compare_file_lists(
        {package.name: _read_file_list(package, file) for package, file in files}
    )
    with suppress(StorageError):  # The cache of an offline build may be read-only.
        make_dirs(cache_file.parent)
        write_atomic(cache_file, msgspec.json.encode(findings), mode=0o644, durable=False)
    return findings


def _read_file_list(package: LockedPackage, file: Path) -> dict[str, bytes | None]:
    from rattler import PathsJson, exceptions, package_streaming

    with translate_os_errors(file), tempfile.TemporaryDirectory(prefix="stead-") as work_dir:
        named_file = Path(work_dir, package.file_name)  # The name tells py-rattler the format.
        named_file.symlink_to(file.absolute())
        with suppress(exceptions.ExtractError, exceptions.IoError):
            return {
                str(entry.relative_path): entry.sha256
                for entry in PathsJson.from_package_archive(named_file).paths
                if not entry.path_type.directory
            }
        # Very old packages have no list with checksums.
        tree = Path(work_dir, "files")
        try:
            package_streaming.extract(named_file, tree)
        except (exceptions.ExtractError, exceptions.IoError) as error:
            raise BuildError(
                f"conda-forge package {package.file}",
                f"cannot be read: {error}",
                next="choose another version",
            ) from error
        return {
            name: bytes.fromhex(sha256_of(Path(entry.path))) if not entry.is_symlink() else None
            for name, entry in walk(tree)
            if not name.startswith("info/") and not entry.is_dir(follow_symlinks=False)
        }
