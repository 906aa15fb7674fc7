"""Resolve and download images with crane, which uses the credentials of `docker login`."""

from __future__ import annotations

import hashlib
import shutil
import tempfile
from pathlib import Path
from typing import Final

from builder.conda.tools import link_tools
from builder.plan.conda_dependency import CondaDependency
from builder.plan.image_table import REFERENCE
from builder.source.scheme import FetchContext
from steadlib.errors import NotFoundError, PlanError, UnavailableError
from steadlib.files import make_dirs, translate_os_errors
from steadlib.limits import STEP_DEADLINE_S
from steadlib.linux.program import run_program

RESOLVE_TIMEOUT_S: Final = 120.0  # This covers crane's own retries.


def pin_reference(reference: str, context: FetchContext) -> str:
    """Return a reference with the digest of its tag, which covers all platforms."""
    if "@" in reference:
        return reference
    return f"{reference}@{_run_crane(['digest', reference], context, RESOLVE_TIMEOUT_S)}"


def pull_image(reference: str, platform: str, owner: str, context: FetchContext) -> Path:
    """Return an OCI layout with the image. The cache keeps one image for each `owner`."""
    match = REFERENCE.fullmatch(reference)
    if match is None or not match["digest"]:
        raise PlanError(
            f"image {reference}",
            "has no digest, so the download cannot be verified",
            next=context.pin_command,
        )
    directory = context.cache / "images" / owner
    layout = directory / hashlib.sha256(f"{reference} {platform}".encode()).hexdigest()
    if layout.is_dir():
        return layout
    shutil.rmtree(directory, ignore_errors=True)
    make_dirs(directory)
    with translate_os_errors(directory), tempfile.TemporaryDirectory(dir=directory) as work_dir:
        download = Path(work_dir, "layout")
        arguments = ["pull", reference, str(download), "--format=oci", f"--platform={platform}"]
        _run_crane(arguments, context, STEP_DEADLINE_S)
        download.rename(layout)
    return layout


def _run_crane(arguments: list[str], context: FetchContext, timeout_s: float) -> str:
    is_installed = shutil.which("crane", path=context.environ.get("PATH"))
    with link_tools([] if is_installed else [CondaDependency("crane")], context) as linked:
        result = run_program(["crane", *arguments], environ=linked.environ, timeout_s=timeout_s)
    if result.is_missing:
        raise NotFoundError(
            "crane",
            "is needed to look up an image's digest, but is not installed",
            next="brew install crane, or name the image as NAME@sha256:DIGEST",
        )
    if not result.ok:
        raise UnavailableError(
            f"image {arguments[1]}",
            f"cannot be fetched: {result.reason}",
            next="check its name, digest and platform; for a private image, run `docker login`",
        )
    return result.text.strip()
