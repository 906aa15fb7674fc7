"""Resolve and download images with crane, which uses the credentials of `docker login`.

Stead installs crane only on Linux. Elsewhere, the user's engine takes its place.
"""

from __future__ import annotations

import hashlib
import shutil
import sys
import tempfile
from contextlib import suppress
from pathlib import Path
from typing import Final

from builder.conda.tools import link_tools
from builder.image.core.documents import get_platform
from builder.image.engine import Engine, find_engine
from builder.plan.conda_dependency import CondaDependency
from builder.plan.image_table import REFERENCE
from builder.source.scheme import FetchContext
from steadlib.errors import NotFoundError, PlanError, UnavailableError
from steadlib.files import make_dirs, translate_os_errors
from steadlib.limits import STEP_DEADLINE_S
from steadlib.linux.program import ProgramResult, run_program

RESOLVE_TIMEOUT_S: Final = 120.0  # This covers crane's own retries.


def pin_reference(reference: str, context: FetchContext) -> str:
    """Return a reference with the digest of its tag. That of crane covers all platforms."""
    if "@" in reference:
        return reference
    if engine := find_pulling_engine(context):
        return f"{reference}@{_resolve_with_engine(engine, reference, context)}"
    return f"{reference}@{_run_crane(['digest', reference], context, RESOLVE_TIMEOUT_S)}"


def pull_image(reference: str, platform: str, owner: str, context: FetchContext) -> Path:
    """Return an OCI layout with the image. The cache keeps one image for each `owner`."""
    _require_digest(reference, context)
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


def find_pulling_engine(context: FetchContext) -> Engine | None:
    """Return the engine that must fetch images because crane is unavailable."""
    if sys.platform != "linux" and not shutil.which("crane", path=context.environ.get("PATH")):
        with suppress(NotFoundError):
            return find_engine(context.environ)
    return None


def pull_into_engine(engine: Engine, reference: str, tag: str, context: FetchContext) -> None:
    digest = _require_digest(reference, context)
    name = f"{qualify_name(reference)}@{digest}"
    _pull_and_run(engine, name, ["tag", name, tag], context)


def qualify_name(reference: str) -> str:
    """Return the repository of a reference, with the registry that Docker would assume."""
    match = REFERENCE.fullmatch(reference)
    name = match["name"] if match else reference
    registry, _, path = name.partition("/")
    if not path or not ("." in registry or ":" in registry or registry == "localhost"):
        registry, path = "docker.io", name
    if registry in ("docker.io", "index.docker.io"):
        return f"docker.io/{path}" if "/" in path else f"docker.io/library/{path}"
    return name


def _resolve_with_engine(engine: Engine, reference: str, context: FetchContext) -> str:
    repository = qualify_name(reference)
    tag = reference.rpartition("/")[2].partition(":")[2] or "latest"
    name = f"{repository}:{tag}"
    template = "{{range .RepoDigests}}{{.}} {{end}}"
    if engine.name == "buildah":
        template = repository + "@{{.FromImageDigest}}"
    inspect = ["inspect", "--type=image", f"--format={template}", name]
    context.report(f"pulling {name} with {engine.name}")
    for entry in _pull_and_run(engine, name, inspect, context).split():
        if qualify_name(entry) == repository:
            return entry.partition("@")[2]
    raise UnavailableError(
        f"image {reference}",
        f"has no digest in the store of {engine.name}",
        next="brew install crane, or name the image as NAME@sha256:DIGEST",
        reference=reference,
    )


def _pull_and_run(engine: Engine, name: str, arguments: list[str], context: FetchContext) -> str:
    for command in (["pull", f"--platform={get_platform(context.target)}", name], arguments):
        argv = [engine.program, *command]
        result = run_program(argv, environ=context.environ, timeout_s=STEP_DEADLINE_S)
        output = _read_output(result, name)
    return output


def _require_digest(reference: str, context: FetchContext) -> str:
    match = REFERENCE.fullmatch(reference)
    if match is None or not match["digest"]:
        raise PlanError(
            f"image {reference}",
            "has no digest, so the download cannot be verified",
            next=context.pin_command,
        )
    return match["digest"]


def _run_crane(arguments: list[str], context: FetchContext, timeout_s: float) -> str:
    is_installed = shutil.which("crane", path=context.environ.get("PATH"))
    with link_tools([] if is_installed else [CondaDependency("crane")], context) as linked:
        result = run_program(["crane", *arguments], environ=linked.environ, timeout_s=timeout_s)
    if result.is_missing:
        raise NotFoundError(
            "crane",
            "is needed to fetch an image without Docker or Podman, but is not installed",
            next="start Docker or Podman, or run: brew install crane",
            reference=arguments[1],
        )
    return _read_output(result, arguments[1])


def _read_output(result: ProgramResult, reference: str) -> str:
    if not result.ok:
        raise UnavailableError(
            f"image {reference}",
            f"cannot be fetched: {result.reason}",
            next="check its name, digest and platform; for a private image, run `docker login`",
            reference=reference,
        )
    return result.text.strip()
