"""Export packages as a container image, for `stead pkg export container`.

The image has one layer for files from the build host, one for each package in dependency order, and
one for users and directories. A new release therefore changes only a few layers. Exporting the same
packages on the same host produces the same image.

The container runs as a non-root user. Its PID 1 is Stead's holder.
"""

from __future__ import annotations

import shutil
import tempfile
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Final

from msgspec import Struct

from builder.outputs.export import host, image, layout
from builder.outputs.export.entries import Entry, normalize_entries
from builder.outputs.export.layer_cache import LayerCache
from builder.outputs.export.layout import LayerContent
from builder.outputs.export.manifest_fields import parse_manifest_fields
from builder.outputs.export.packages import ExportSet
from hart.installed.tree import InstalledPackage
from steadlib.errors import UsageError
from steadlib.files import make_dirs, translate_os_errors

# Docker and Podman allow at most 127 layers, and other images may be built on top of this one.
LAYERS_MAX: Final = 100
# The directories under Stead's root to which a running supervisor writes.
WRITABLE_DIRS: Final = ("sup", "svc", "user", "cache")


class ImageName(Struct, frozen=True, kw_only=True):
    """The name and tags of an image. The most specific tag comes first."""

    name: str
    tags: tuple[str, ...]


class Image(Struct, frozen=True, kw_only=True):
    """An exported image.

    `id` is the SHA-256 digest of its configuration, and `digest` is that of its manifest.
    """

    path: Path
    id: str
    digest: str
    layers: int
    size: int


def export(
    export_set: ExportSet,
    image_name: ImageName,
    destination: Path,
    cache: LayerCache,
    report: Callable[[str], None],
) -> Image:
    """Write the image as an archive if the path ends in .tar, or else as an OCI layout."""
    service = export_set.main_package
    stead_package = export_set.stead_package
    assert stead_package is not None, export_set
    if not service.metadata.is_service:
        raise UsageError(
            f"package {service.ident}",
            "has no service, so there is nothing to run in a container",
            next="specify a service package as the first argument",
        )
    time_s = export_set.newest_release_s
    contents = _list_layer_contents(export_set, stead_package, time_s, report)
    make_dirs(destination.parent)
    with translate_os_errors(destination.parent):
        work_dir = Path(tempfile.mkdtemp(prefix=".export-", dir=destination.parent))
    try:
        layers = layout.write_layers(contents, work_dir, cache)
        cache.prune()
        config_digest, manifest_digest = _write_image_documents(
            export_set, image_name, layers, time_s, work_dir
        )
        if destination.suffix == ".tar":
            layout.write_archive(work_dir, destination)
        else:
            with translate_os_errors(destination):
                work_dir.chmod(0o755)
                work_dir.rename(destination)
    finally:
        shutil.rmtree(work_dir, ignore_errors=True)
    return Image(
        path=destination,
        id=config_digest,
        digest=manifest_digest,
        layers=len(layers),
        size=sum(layer.size for layer in layers),
    )


def _list_layer_contents(
    export_set: ExportSet,
    stead_package: InstalledPackage,
    time_s: int,
    report: Callable[[str], None],
) -> list[LayerContent]:
    """Return the contents of the image's layers, from the bottom up."""
    # Packages that need Python use the interpreter that Stead's own package bundles.
    stdlib_dir = next((stead_package.path / "python/lib").glob("python3.*"), Path("python3"))
    python = host.Python(
        path=f"/{export_set.path(stead_package)}/python/bin/python3",
        version=stdlib_dir.name.removeprefix("python"),
    )
    base_system = normalize_entries(
        host.collect_base_system(export_set.packages, export_set.tree.root.pkgs, python, report),
        mtime=0,
    )
    return [
        LayerContent(created_by="files of the build host", list_entries=lambda: base_system),
        *(
            build_package_layer(export_set, group)
            for group in group_into_layers(export_set.packages, LAYERS_MAX)
        ),
        LayerContent(
            created_by="users and directories",
            list_entries=lambda: normalize_entries(
                iter_runtime_entries(export_set, stead_package), mtime=time_s
            ),
        ),
    ]


def _write_image_documents(
    export_set: ExportSet,
    image_name: ImageName,
    layers: Sequence[image.Layer],
    time_s: int,
    layout_dir: Path,
) -> tuple[str, str]:
    """Write the configuration, manifest and indexes, and return the digests of the first two."""
    target = export_set.main_package.metadata.target
    labels = build_labels(export_set)
    config = image.render_config(
        build_process_config(export_set), layers, target=target, labels=labels, time_s=time_s
    )
    config_digest = layout.write_blob(config, layout_dir)
    manifest = image.render_manifest(config, config_digest, layers, labels=labels)
    manifest_digest = layout.write_blob(manifest, layout_dir)
    oci_index = image.render_index(
        manifest_digest, len(manifest), name=image_name.name, tags=image_name.tags, target=target
    )
    docker_index = image.render_docker_index(
        config_digest, layers, name=image_name.name, tags=image_name.tags
    )
    layout.write_documents(
        {
            "oci-layout": b'{"imageLayoutVersion":"1.0.0"}',
            "index.json": oci_index,
            "manifest.json": docker_index,
        },
        layout_dir,
    )
    return config_digest, manifest_digest


def group_into_layers(
    packages: Sequence[InstalledPackage], limit: int
) -> list[Sequence[InstalledPackage]]:
    """Group packages into at most `limit` layers.

    Each package normally gets its own layer. If there are too many, the first packages share one,
    because they change least often.
    """
    if len(packages) <= limit:
        return [(package,) for package in packages]
    shared_count = len(packages) - limit + 1
    return [packages[:shared_count], *((package,) for package in packages[shared_count:])]


def build_package_layer(export_set: ExportSet, group: Sequence[InstalledPackage]) -> LayerContent:
    def entries() -> list[Entry]:
        return normalize_entries(
            (entry for package in group for entry in export_set.iter_entries(package)), mtime=0
        )

    names = " ".join(str(package.ident) for package in group)
    return LayerContent(created_by=names, list_entries=entries)


def iter_runtime_entries(export_set: ExportSet, stead_package: InstalledPackage) -> Iterator[Entry]:
    """Yield the entries for users, the supervisor's writable directories and program links."""
    yield from host.build_account_entries(
        package.metadata.svc_user or ""
        for package in export_set.packages
        if package.metadata.svc_user
    )
    root = str(export_set.root).lstrip("/")
    # These are writable by group 0 because OpenShift runs containers as an arbitrary user in that
    # group.
    for name in WRITABLE_DIRS:
        yield Entry(name=f"{root}/{name}", mode=0o775, uid=host.FIRST_UID)
    service_dir = f"{root}/svc/{export_set.main_package.ident.name}"
    # A new volume inherits the owner of the directory on which it is mounted.
    for name in (service_dir, f"{service_dir}/data"):
        yield Entry(name=name, mode=0o775, uid=host.FIRST_UID)
    yield Entry(
        name="usr/bin/stead", mode=0o777, link=f"/{export_set.path(stead_package)}/bin/stead"
    )


def build_process_config(export_set: ExportSet) -> image.Process:
    service = export_set.main_package
    root = {} if str(export_set.root) == "/hab" else {"STEAD_ROOT": str(export_set.root)}
    return image.Process(
        entrypoint=("/usr/bin/stead", "sup", "run", str(service.ident.family)),
        user=f"{host.FIRST_UID}:{host.FIRST_UID}",
        environment=root,
        ports=service.metadata.exposes,
        health=("/usr/bin/stead", "svc", "status", "--check"),
    )


def build_labels(export_set: ExportSet) -> dict[str, str]:
    """Return the image's labels, omitting those for which the plan has no value."""
    ident = export_set.main_package.ident
    fields = parse_manifest_fields(export_set.main_package.metadata.manifest)
    labels = {
        "org.opencontainers.image.created": image.format_timestamp(export_set.newest_release_s),
        "org.opencontainers.image.description": fields.description,
        "org.opencontainers.image.licenses": " AND ".join(fields.license.split()),
        "org.opencontainers.image.title": ident.name,
        "org.opencontainers.image.url": fields.url,
        "org.opencontainers.image.vendor": ident.origin,
        "org.opencontainers.image.version": ident.version,
        "stead.package": str(ident),
        "stead.packages": " ".join(str(package.ident) for package in export_set.packages),
    }
    return {name: value for name, value in labels.items() if value}
