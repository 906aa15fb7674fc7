"""Build or pull the image of a plan. This module runs on macOS too.

The image builder runs outside Stead's sandbox, with the user's environment. Its context is a copy
of the files that a native build would get, so files that Git ignores cannot reach the image.
"""

from __future__ import annotations

import hashlib
import os
import re
import shutil
from collections.abc import Callable, Iterator, Mapping
from contextlib import AbstractContextManager, closing, contextmanager
from dataclasses import dataclass, field, replace
from pathlib import Path

from builder.execution import process
from builder.execution.builddir import remove
from builder.execution.faults import Fault
from builder.execution.reporter import Reporter, Tee
from builder.execution.sandbox.passed_variables import RedactingWriter
from builder.image import arguments
from builder.image.core.dockerignore import is_ignored
from builder.image.core.documents import get_platform
from builder.image.engine import Engine, find_engine
from builder.image.layer_cache import LayerCache
from builder.image.partial_export import export_new_layers
from builder.image.registry import find_pulling_engine, pull_image, pull_into_engine
from builder.plan.folder import PlanPlace
from builder.plan.model import Image, Plan
from builder.plan.private_names import find_exclusion_reason
from builder.source import folder
from builder.source.scheme import FetchContext
from hart.image.build_values import locate_files
from hart.root import Root
from steadlib.errors import BuildError, FormatError, NotFoundError, TrustError
from steadlib.files import translate_os_errors
from steadlib.git import run_git_command


@dataclass(frozen=True, slots=True, kw_only=True)
class ImageJob:
    """An image to obtain. `owner` names the package's caches, and `step` logs a step."""

    plan: Plan
    image: Image
    place: PlanPlace
    owner: str
    root: Root
    context: FetchContext
    values: Mapping[str, bytes] = field(repr=False)
    output_dirs: tuple[Path, ...]
    reporter: Reporter
    step: Callable[[str], AbstractContextManager[Tee]]
    is_prefiltered: bool = False

    @property
    def platform(self) -> str:
        return get_platform(self.context.target)

    @property
    def key(self) -> str:
        """A name that all builds of the package share. The lock of its layer cache protects it."""
        path = self.root.path / "cache/build" / f".{self.owner}.tag"
        return hashlib.sha256(os.fsencode(path)).hexdigest()[:12]

    @property
    def tag(self) -> str:
        """The tag in the engine's store. Reusing it lets users prune older images."""
        name = "-".join(re.findall("[a-z0-9]+", self.plan.name.lower())) or "image"
        return f"localhost/stead/{name}:{self.key}"


@contextmanager
def obtain_image(job: ImageJob, cache: LayerCache, work_dir: Path) -> Iterator[Path]:
    """Yield the path of the image's archive or layout, which may lack the cached layers."""
    image, context = job.image, job.context
    if image.archive:
        yield job.place.application / image.archive
        return
    engine = find_engine(context.environ) if image.dockerfile else find_pulling_engine(context)
    if engine is not None:
        with _open_staging_dir(job, work_dir) as staging_dir:
            yield _run_engine(job, engine, cache, staging_dir)
        return
    with job.step("fetch") as log:
        path = pull_image(
            image.reference, job.platform, job.owner, replace(context, report=log.line)
        )
    try:
        yield path
    except TrustError, FormatError:
        shutil.rmtree(path, ignore_errors=True)  # The next build must not find a damaged download.
        raise


def choose_staging_dir(job: ImageJob) -> Path:
    """Return a directory that a confined engine can probably open.

    An engine sees the application, where the user runs it, and a snap sees the visible entries of
    the home directory. The home directory is preferred, and required for secret files, because a
    service such as iCloud may synchronize the application.
    """
    home, application = Path(job.context.environ.get("HOME") or "/"), job.place.application
    if application.resolve().is_relative_to(home.resolve()) or list_secret_files(job):
        return home / f"stead-build-{job.key}"
    return application / f".stead-build-{job.key}"


@contextmanager
def _open_staging_dir(job: ImageJob, work_dir: Path) -> Iterator[Path]:
    """Yield a directory for all files that the engine reads or writes."""
    path = choose_staging_dir(job)
    if path.parent == Path("/") or not os.access(path.parent, os.W_OK):
        path = work_dir / "engine"
    try:
        with translate_os_errors(path):
            remove(path)  # A killed build may have left it.
            path.mkdir(mode=0o700)
            # These files hide the directory from Git, from backups and from other builds.
            (path / ".gitignore").write_text("*\n")
            (path / "CACHEDIR.TAG").write_text("Signature: 8a477f597d28d172789f06886806bc55\n")
        yield path
    finally:
        with translate_os_errors(path):
            remove(path)


def _run_engine(job: ImageJob, engine: Engine, cache: LayerCache, directory: Path) -> Path:
    environ = engine.prepare_environment(job.context.environ, directory)
    values, reporter = job.values, job.reporter
    image = replace(job.image, args=arguments.resolve_arguments(job.image, values))

    def run(command: list[str], log: Tee, variables: Mapping[str, str]) -> None:
        with closing(RedactingWriter(log, arguments.list_redactions(image, values))) as output:
            status = process.run(
                command,
                cwd=directory,
                environ={**environ, **variables},
                log=output,
                deadline_s=job.plan.build.limits.time_s,
            )
        if status.code != 0:
            reporter.clear()
            lines = process.tail(log.log.path)
            reporter.show_failed_log(lines, log.log.path)
            raise BuildError(
                image.source,
                f"{engine.name} {status.description}",
                next=f"view the full log: less {log.log.path}; if the build needs a file "
                'that Git ignores, or ".git", list it in include = [...] under [image]',
                step=reporter.step,
                exit_code=status.code,
                tail=lines,
            )

    if image.reference:
        with job.step("fetch"):
            pull_into_engine(engine, image.reference, job.tag, job.context)
    else:
        src = directory / "src"
        _copy_context(job, src)
        if names := _list_private_files(image, engine, src):
            reporter.fault(
                Fault.PRIVATE_FILES,
                "the image may get files that look like credentials or local databases: "
                f"{folder.abbreviate_names(names)}; list them in .dockerignore or, if the image "
                "needs them, in include = [...] under [image]",
            )
        if values:
            reporter.note(f"passing to {engine.name}: {', '.join(sorted(values))}")
        with (
            job.step(engine.name) as log,
            arguments.provide_secrets(image, values, directory) as (options, variables),
        ):
            run(engine.compose_build(image, src, job.platform, job.tag, options), log, variables)
    with job.step("export") as log:
        if export_new_layers(engine, job.tag, directory / "image", cache, environ):
            log.line("exported only the new layers")
            return directory / "image"
        options = engine.select_platform(job.platform, environ) if image.reference else []
        run(engine.compose_export(job.tag, "image.tar", options), log, {})
    return directory / "image.tar"


def list_own_paths(job: ImageJob) -> tuple[Path, ...]:
    place = job.place
    return (
        *job.output_dirs,
        *(place.application / name for name in ("habitat", "results")),
        *(place.directory / name for name in (".", "plan.toml", "default.toml", "conda.lock")),
    )


def list_secret_files(job: ImageJob) -> set[Path]:
    return set(locate_files(job.image.secrets.values(), job.place.application).values())


def _copy_context(job: ImageJob, src: Path) -> None:
    place, image, application = job.place, job.image, job.place.application
    (source,) = job.plan.folders
    selection = folder.copy_folder_source(
        source,
        application,
        src,
        without=(*list_own_paths(job), src.parent),
        complete=job.is_prefiltered,
    )
    with translate_os_errors(src):
        for secret in list_secret_files(job):  # Otherwise, `COPY .` would package them.
            if secret.is_relative_to(application.resolve()):
                (src / secret.relative_to(application.resolve())).unlink(missing_ok=True)
        for directory, _, _ in os.walk(src):  # COPY preserves the modes of directories.
            original = application / Path(directory).relative_to(src)
            Path(directory).chmod(original.stat().st_mode & 0o7777 | 0o700)
    note, _ = folder.describe_selection(source, selection, table="[image]")
    if note:
        job.reporter.note(note)
    for warning in folder.describe_missing_content(application, selection):
        job.reporter.fault(Fault.MISSING_FILES, warning)
    for path in (image.dockerfile, image.context):
        if not (src / path).exists():
            raise NotFoundError(
                str(application / path),
                "does not exist, or Git ignores it",
                next=f'correct [image] in {place.file}, or add include = ["{path}"] to it',
            )
    if ".git" in image.include:
        _copy_history(job, src)


def _list_private_files(image: Image, engine: Engine, src: Path) -> list[str]:
    """Return the credentials and databases that COPY can read, unless the plan includes them."""
    context = src / image.context
    candidates = [src / f"{image.dockerfile}.dockerignore", context / ".dockerignore"]
    if engine.name != "docker":
        candidates.insert(1, context / ".containerignore")
    with translate_os_errors(context):
        ignore_file = next(filter(Path.is_file, candidates), None)
        ignore_text = ignore_file.read_text("utf-8-sig", "replace") if ignore_file else ""
    return sorted(
        str(path.relative_to(src))
        for path in folder.iter_all_files(context)
        if find_exclusion_reason(path.relative_to(src).parts) in folder.PRIVATE_REASONS
        and not is_ignored(path.relative_to(context).parts, ignore_text)
        and not any(path.is_relative_to(src / name) for name in image.include)
    )


def _copy_history(job: ImageJob, src: Path) -> None:
    """Add the commits and tags to the context, without remotes, credentials and stashes."""
    application = job.place.application
    for command in (
        ("clone", "--bare", "--no-local", "--single-branch", str(application), ".git"),
        ("config", "--file=.git/config", "core.bare", "false"),
        ("config", "--file=.git/config", "--remove-section", "remote.origin"),
        ("read-tree", "HEAD"),
    ):
        if not (result := run_git_command(src, *command)).ok:
            job.reporter.fault(
                Fault.MISSING_FILES, f"the build context lacks .git: {result.reason}"
            )
            return
