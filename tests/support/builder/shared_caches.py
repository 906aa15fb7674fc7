"""Downloads and compiler output that tests share between workers and runs.

Stead, py-rattler and Go verify or lock these caches themselves. A test whose subject is a download
or a cold cache must not use them.
"""

from dataclasses import replace
from pathlib import Path

from hart.archive.package_format import PackageFormat
from hart.root import Root
from tests.support.build_cache import ROOT
from tests.support.builder.workshop import Workshop


def link_shared_directory(link: Path) -> None:
    target = ROOT / "builder" / link.name
    target.mkdir(parents=True, exist_ok=True)
    link.parent.mkdir(parents=True, exist_ok=True)
    link.symlink_to(target)


def share_indexes(source_cache: Path) -> None:
    """Reuse the indexes of conda-forge and of Debian's source and binary packages."""
    for name in ("conda-index", "apt", "apt-built"):
        link_shared_directory(source_cache / name)


def share_downloads(source_cache: Path) -> None:
    """Reuse the package indexes, and the downloads, which are stored under their checksums."""
    share_indexes(source_cache)
    link_shared_directory(source_cache / "sha256")


def share_compiler_caches(root: Root) -> None:
    """Reuse the caches of build steps, such as Go's compiled standard library."""
    link_shared_directory(root.path / "cache/steps")


def create_fast_workshop(base: Path) -> Workshop:
    """Return a workshop for large packages, with shared downloads and the fastest compression."""
    workshop = Workshop(base)
    workshop.options = replace(workshop.options, formats=(PackageFormat.STEAD,), compression=1)
    share_downloads(workshop.root.sources)
    return workshop
