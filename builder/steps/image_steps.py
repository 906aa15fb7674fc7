"""Build a plan that has an [image] table: obtain the image, flatten it and package it."""

from __future__ import annotations

import hashlib
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import replace

from builder.build_state import PackagedImage, Session
from builder.execution.reporter import Tee
from builder.execution.sandbox.isolation import Isolation
from builder.image.core.configuration import add_probes, build_settings, list_tcp_ports
from builder.image.core.documents import RunConfig, get_platform
from builder.image.flatten import NOBODY
from builder.image.layer_cache import CACHE_DIR, LayerCache, lock_layer_cache
from builder.image.layout import StoredImage, open_image
from builder.image.obtain import ImageJob, obtain_image
from builder.image.transfer import read_received
from builder.outputs.attestations.core.component import Component
from builder.outputs.attestations.image_contents import list_components, list_runtimes
from builder.plan.image_table import needs_debian_pasta
from builder.plan.model import Image
from builder.steps.assemble import (
    BuiltArtifact,
    add_plan_files,
    check_size_limits,
    make_accessible,
    pack_tree,
)
from builder.steps.pasta import install_pasta
from hart.image.settings import ROOT_ARCHIVE
from steadlib.errors import BuildError, NotFoundError
from steadlib.files import make_dirs, translate_os_errors
from steadlib.limits import MIB
from steadlib.version import VERSION


def run(session: Session, image: Image) -> BuiltArtifact:
    isolation = Isolation(sandbox="", network=True, reason="the package holds an image")
    session = replace(session, isolation=isolation)
    session.report_start()
    with _open_image(session, image) as (stored, cache), session.step("flatten") as log:
        session, components = _flatten(session, image, stored, cache, log)
    with session.step("package") as log:
        tree = session.host_paths.out
        if needs_debian_pasta(session.plan, session.target):
            components.append(install_pasta(tree, session.fetch_context))
            session = replace(session, plan=replace(session.plan, bin_dirs=("bin",)))
        check_size_limits(tree, make_accessible(tree), f"package {session.ident}")
        add_plan_files(session, tree, log.line)
        return pack_tree(session, tree, log.line, components=components)


@contextmanager
def _open_image(session: Session, image: Image) -> Iterator[tuple[StoredImage, LayerCache]]:
    options, work_dir = session.options, session.directory.work
    caches = session.root.path / CACHE_DIR
    platform, subject = get_platform(session.target), f"image {image.source}"
    if options.received_image:
        owner, inputs = options.received_image
        with lock_layer_cache(caches, owner, options.now_s) as cache:
            received = read_received(cache)
            if received is None or received.inputs != inputs:
                raise NotFoundError(subject, "is no longer in the cache", next="repeat the command")
            yield received.open(platform, subject), cache
        return
    job = ImageJob(
        plan=session.plan,
        image=image,
        place=session.plan_location,
        owner=f"{session.ident.origin}.{session.ident.name}.{session.target}",
        root=session.root,
        context=session.fetch_context,
        values=options.image_values or {},
        output_dirs=options.output_dirs,
        reporter=session.reporter,
        step=session.step,
        is_prefiltered=options.chosen,
    )
    with (
        lock_layer_cache(caches, job.owner, options.now_s) as cache,
        obtain_image(job, cache, work_dir) as path,
        open_image(path, platform, work_dir, subject) as stored,
    ):
        yield stored, cache


def _flatten(
    session: Session, image: Image, stored: StoredImage, cache: LayerCache, log: Tee
) -> tuple[Session, list[Component]]:
    """Write the root archive. Return the session with the image's settings, and its software."""
    plan, work_dir = session.plan, session.directory.work
    subject = f"image {image.source}"
    archive = session.host_paths.out / ROOT_ARCHIVE
    make_dirs(archive.parent)
    with ExitStack() as stack:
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
