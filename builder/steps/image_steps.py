"""Build a plan that has an [image] table: obtain the image, flatten it and package it.

The image builder runs outside Stead's sandbox, with the user's environment. Its context is a copy
of the files that a native build would get, so files that Git ignores cannot reach the image.
"""

from __future__ import annotations

import hashlib
import os
import re
import shutil
from collections.abc import Mapping
from contextlib import ExitStack, closing
from dataclasses import replace
from pathlib import Path

from builder.build_state import PackagedImage, Session
from builder.execution import process
from builder.execution.builddir import remove
from builder.execution.reporter import Tee
from builder.execution.sandbox.isolation import Isolation
from builder.execution.sandbox.passed_variables import RedactingWriter
from builder.image import arguments
from builder.image.core.configuration import add_probes, build_settings, list_tcp_ports
from builder.image.core.documents import RunConfig, get_platform
from builder.image.engine import find_engine
from builder.image.flatten import NOBODY
from builder.image.layer_cache import LayerCache, lock_layer_cache
from builder.image.layout import open_image
from builder.image.partial_export import export_new_layers
from builder.image.pasta import install_pasta
from builder.image.registry import pull_image
from builder.outputs.attestations.core.component import Component
from builder.outputs.attestations.image_contents import list_components, list_runtimes
from builder.plan.image_table import needs_debian_pasta
from builder.plan.model import Image
from builder.source import folder
from builder.steps.assemble import (
    BuiltArtifact,
    add_plan_files,
    check_size_limits,
    make_accessible,
    pack_tree,
)
from hart.image.settings import ROOT_ARCHIVE
from steadlib.errors import BuildError, FormatError, NotFoundError, TrustError
from steadlib.files import make_dirs, translate_os_errors
from steadlib.git import run_git_command
from steadlib.limits import MIB
from steadlib.version import VERSION


def run(session: Session, image: Image) -> BuiltArtifact:
    isolation = Isolation(sandbox="", network=True, reason="the package holds an image")
    session = replace(session, isolation=isolation)
    session.report_start()
    caches = session.root.path / "cache" / "image-layers"
    with lock_layer_cache(caches, _name_owner(session), session.options.now_s) as cache:
        path = _obtain(session, image, cache)
        try:
            with session.step("flatten") as log:
                session, components = _flatten(session, image, path, cache, log)
        except (TrustError, FormatError):
            if image.reference:  # The next build must not find a damaged download.
                shutil.rmtree(path, ignore_errors=True)
            raise
        finally:
            if image.dockerfile:
                remove(path)
    with session.step("package") as log:
        tree = session.host_paths.out
        if needs_debian_pasta(session.plan, session.target):
            components.append(install_pasta(tree, session.fetch_context))
            session = replace(session, plan=replace(session.plan, bin_dirs=("bin",)))
        check_size_limits(tree, make_accessible(tree), f"package {session.ident}")
        add_plan_files(session, tree, log.line)
        return pack_tree(session, tree, log.line, components=components)


def _name_owner(session: Session) -> str:
    return f"{session.ident.origin}.{session.ident.name}.{session.target}"


def _obtain(session: Session, image: Image, cache: LayerCache) -> Path:
    """Return the path of the image's archive or layout."""
    if image.dockerfile:
        return _build_dockerfile(session, image, cache)
    if image.archive:
        return session.plan_location.application / image.archive
    with session.step("fetch") as log:
        context = replace(session.fetch_context, report=log.line)
        owner = _name_owner(session)
        return pull_image(image.reference, get_platform(session.target), owner, context)


def _choose_tag(session: Session) -> str:
    """Return the package's tag in the builder's store, which the lock of its layer cache protects.

    Reusing the tag lets users prune older images.
    """
    path = session.directory.path.with_name(f".{_name_owner(session)}.tag")
    name = "-".join(re.findall("[a-z0-9]+", session.ident.name.lower())) or "image"
    return f"localhost/stead/{name}:{hashlib.sha256(os.fsencode(path)).hexdigest()[:12]}"


def _build_dockerfile(session: Session, image: Image, cache: LayerCache) -> Path:
    tag = _choose_tag(session)
    engine = find_engine(session.options.environ)
    _copy_context(session, image)
    work_dir = session.directory.work
    environ = engine.prepare_environment(session.options.environ, work_dir)
    platform = get_platform(session.target)
    values = session.options.image_values or {}
    image = replace(image, args=arguments.resolve_arguments(image, values))

    def run_engine(command: list[str], log: Tee, variables: Mapping[str, str]) -> None:
        with closing(RedactingWriter(log, arguments.list_redactions(image, values))) as output:
            status = process.run(
                command,
                cwd=work_dir,
                environ={**environ, **variables},
                log=output,
                deadline_s=session.plan.build.limits.time_s,
            )
        if status.code != 0:
            session.reporter.clear()
            lines = process.tail(log.log.path)
            session.reporter.show_failed_log(lines, log.log.path)
            raise BuildError(
                image.dockerfile,
                f"{engine.name} {status.description}",
                next=f"view the full log: less {log.log.path}; if the build needs a file "
                'that Git ignores, or ".git", list it in include = [...] under [image]',
                step=session.reporter.step,
                exit_code=status.code,
                tail=lines,
            )

    if values:
        session.reporter.note(f"passing to {engine.name}: {', '.join(sorted(values))}")
    with (
        session.step(engine.name) as log,
        arguments.provide_secrets(image, values, work_dir) as (options, variables),
    ):
        command = engine.compose_build(image, session.host_paths.src, platform, tag, options)
        run_engine(command, log, variables)
    with session.step("export") as log:
        if export_new_layers(engine, tag, work_dir / "image", cache, environ):
            log.line("exported only the new layers")
            return work_dir / "image"
        run_engine(engine.compose_export(tag, "image.tar"), log, {})
    return work_dir / "image.tar"


def _copy_context(session: Session, image: Image) -> None:
    place = session.plan_location
    application, src = place.application, session.host_paths.src
    (source,) = session.plan.folders
    own_paths = (
        *session.options.output_dirs,
        *(application / name for name in ("habitat", "results")),
        *(place.directory / name for name in (".", "plan.toml", "default.toml", "conda.lock")),
    )
    selection = folder.copy_folder_source(
        source, application, src, without=own_paths, complete=session.options.chosen
    )
    with translate_os_errors(src):
        for secret in session.inputs.secret_files:  # Otherwise, `COPY .` would package them.
            if secret.is_relative_to(application.resolve()):
                (src / secret.relative_to(application.resolve())).unlink(missing_ok=True)
        for directory, _, _ in os.walk(src):  # COPY preserves the modes of directories.
            original = application / Path(directory).relative_to(src)
            Path(directory).chmod(original.stat().st_mode & 0o7777 | 0o700)
    note, _ = folder.describe_selection(source, selection, table="[image]")
    if note:
        session.reporter.note(note)
    for warning in folder.describe_missing_content(application, selection):
        session.reporter.warning(warning)
    for path in (image.dockerfile, image.context):
        if not (src / path).exists():
            raise NotFoundError(
                str(application / path),
                "does not exist, or Git ignores it",
                next=f'correct [image] in {place.file}, or add include = ["{path}"] to it',
            )
    if ".git" in image.include:
        _copy_history(session)


def _copy_history(session: Session) -> None:
    """Add the commits and tags to the context, without remotes, credentials and stashes."""
    application, src = session.plan_location.application, session.host_paths.src
    for command in (
        ("clone", "--bare", "--no-local", "--single-branch", str(application), ".git"),
        ("config", "--file=.git/config", "core.bare", "false"),
        ("config", "--file=.git/config", "--remove-section", "remote.origin"),
        ("read-tree", "HEAD"),
    ):
        if not (result := run_git_command(src, *command)).ok:
            session.reporter.warning(f"the build context lacks .git: {result.reason}")
            return


def _flatten(
    session: Session, image: Image, path: Path, cache: LayerCache, log: Tee
) -> tuple[Session, list[Component]]:
    """Write the root archive. Return the session with the image's settings, and its software."""
    plan, work_dir = session.plan, session.directory.work
    subject = f"image {image.source}"
    archive = session.host_paths.out / ROOT_ARCHIVE
    make_dirs(archive.parent)
    with (
        open_image(path, get_platform(session.target), work_dir, subject) as stored,
        ExitStack() as stack,
    ):
        config = stored.config.config or RunConfig()
        flat = stored.merge_layers(cache, stack)
        with translate_os_errors(archive), archive.open("wb", buffering=MIB) as sink:
            flat.write(sink)
        # The verified layers determine the archive, which saves hashing it once more.
        inputs = " ".join([VERSION, *(stored.config.rootfs.diff_ids or ())])
        root_digest = hashlib.sha256(inputs.encode()).hexdigest()
        settings = build_settings(plan, config, flat.tree, flat.read_text, root_digest)
        components = [*list_components(flat, work_dir, log.warn), *list_runtimes(config.env or ())]
    log.line(f"{subject}: {stored.digest}")
    hooks = session.plan_files.hooks
    if not (settings.entrypoint or settings.command) and hooks["run"].endswith(b" run-image\n"):
        raise BuildError(
            subject,
            "has neither ENTRYPOINT nor CMD",
            next="end run in [service] with: exec run-image PROGRAM ARGUMENT...",
        )
    if flat.reowned_count:
        session.reporter.warning(
            f"{flat.reowned_count} files have owners above 65535, and now belong to {NOBODY}"
        )
    exposed = list_tcp_ports(config.exposed_ports or ())
    if image.ports is None and settings.ports and len(exposed) > 1:
        session.reporter.note(
            f"the image exposes the ports {', '.join(map(str, exposed))}; using "
            f"{next(iter(settings.ports.values()))} (to change this, set ports under [image])"
        )
    assert plan.service is not None
    session = replace(
        session,
        plan=replace(plan, service=add_probes(plan.service, hooks, config, settings)),
        image=PackagedImage(settings=settings, digest=stored.digest),
    )
    return session, components
