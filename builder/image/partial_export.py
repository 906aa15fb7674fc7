"""Export only the layers that the cache lacks. Docker and Podman always save whole images.

Buildah skips the blobs that an OCI layout already has. That format drops HEALTHCHECK, so the layout
is then given the original configuration, in the form that `docker save` writes.
"""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path

import msgspec

from builder.image.core.documents import Descriptor, ImageConfig, Manifest, SavedImage, decode
from builder.image.engine import PROBE_TIMEOUT_S, Engine
from builder.image.layer_cache import LayerCache
from steadlib.files import make_dirs, translate_os_errors
from steadlib.limits import STEP_DEADLINE_S
from steadlib.linux.program import run_program


def export_new_layers(
    engine: Engine, tag: str, layout: Path, cache: LayerCache, environ: Mapping[str, str]
) -> bool:
    """Write the image to the directory `layout`, or return False if it must be exported in full."""
    if engine.name != "buildah" or ":" in str(layout):
        return False
    inspect = [engine.program, "inspect", "--type=image", "--format={{.Config}}", tag]
    config = run_program(inspect, environ=environ, timeout_s=PROBE_TIMEOUT_S)
    if not config.ok:
        return False
    config_data = config.output
    cached = set(filter(cache.has, decode(config_data, ImageConfig, tag).rootfs.diff_ids or ()))
    if not cached:
        return False
    with translate_os_errors(layout):
        for diff_id in cached:
            blob = layout / Descriptor(diff_id, 0).path
            make_dirs(blob.parent)
            blob.symlink_to(cache.get_path(diff_id).absolute())
        push = [engine.program, "push", "--quiet", "--compression-level=0", tag, f"oci:{layout}"]
        if not run_program(push, environ=environ, timeout_s=STEP_DEADLINE_S).ok:
            return False
        index = layout / "index.json"
        (entry,) = decode(index.read_bytes(), Manifest, tag).manifests or ()
        layers = decode((layout / entry.path).read_bytes(), Manifest, tag).layers or ()
        index.unlink()
        saved = SavedImage("config.json", tuple(layer.path for layer in layers))
        (layout / saved.config).write_bytes(config_data)
        (layout / "manifest.json").write_bytes(msgspec.json.encode([saved]))
    return True
