"""Compare the glibc that a fleet's packages need with that of its image.

Generating a template contacts no depot, so only the releases on this machine are known.
"""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress

from hart.ident import Ident
from hart.installed.c_library import is_older, parse_required_glibc
from hart.installed.tree import InstalledTree
from hart.metafiles import Metadata
from hart.package import read_artifact
from hart.root import Root
from hart.target import Target
from stead.aws.template.options import IMAGES, Fleet
from steadlib.cli.console import warn
from steadlib.errors import SteadError, UsageError


def check_image_glibc(fleet: Fleet, packages: Iterable[Ident], root: Root) -> None:
    """Raise UsageError if the hosts would refuse a release.

    If a service names no release, only warn, because its channel may have another build.
    """
    if fleet.custom_image:
        return
    target = Target.AARCH64_LINUX if fleet.arch == "arm64" else Target.X86_64_LINUX
    available = fleet.os_image.glibc
    for ident in packages:
        if (release := find_last_build(ident, target, root)) is None:
            continue
        needed = parse_required_glibc(release.manifest)
        if needed is None or not is_older(available, needed):
            continue
        subject = f"package {release.ident}"
        cause = f"requires glibc {needed}, but the {fleet.image} image has {available}"
        advice = f"rebuild it with conda: dependencies or on a system with glibc {available}"
        for name, image in IMAGES.items():
            if not is_older(image.glibc, needed):
                advice += f", or use --image {name}"
        if ident.is_full:
            raise UsageError(subject, cause, next=advice, needed=needed, here=available)
        warn(f"{subject} {cause}, so the hosts would refuse it; next: {advice}")


def find_last_build(ident: Ident, target: Target, root: Root) -> Metadata | None:
    """Return the most recent matching release that is installed or in the artifact cache."""
    installed = InstalledTree(root).find(ident)
    releases = [installed.metadata] if installed and installed.metadata.target == target else []
    suffix = f"-{target}.hart"
    archives = root.artifacts.glob(f"{ident.origin}-{ident.name}-*{suffix}")
    by_release = sorted(archives, key=lambda path: path.name.removesuffix(suffix).split("-")[-1])
    for path in reversed(by_release):
        with suppress(SteadError):  # A damaged archive says nothing about the package.
            if (metadata := read_artifact(path).metadata).ident.satisfies(ident):
                releases.append(metadata)
                break
    return max(releases, key=lambda release: str(release.ident.release), default=None)
