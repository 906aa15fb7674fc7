"""Write OCI image archives without a builder.

write_image(path, [make_layer(file("etc/motd", b"hi"), *host_programs("/bin/sh"))], Cmd=["sh"])
"""

from __future__ import annotations

import gzip
import hashlib
import io
import json
import re
import subprocess
import tarfile
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any

from builder.image.core.documents import get_platform
from hart.target import host_target

Member = tuple[tarfile.TarInfo, bytes]
PLATFORM = get_platform(host_target())
MEDIA = "application/vnd.oci.image"


def file(name: str, data: bytes = b"", **attributes: Any) -> Member:
    """Return a member. The attributes are those of TarInfo, such as `mode` and `uid`."""
    header = tarfile.TarInfo(name)
    for key, value in {"size": len(data), **attributes}.items():
        setattr(header, key, value)
    return header, data


def directory(name: str, mode: int = 0o755, **attributes: Any) -> Member:
    return file(name, type=tarfile.DIRTYPE, mode=mode, **attributes)


def symlink(name: str, target: str) -> Member:
    return file(name, type=tarfile.SYMTYPE, linkname=target, mode=0o777)


def hard_link(name: str, target: str) -> Member:
    return file(name, type=tarfile.LNKTYPE, linkname=target)


def host_programs(*programs: str) -> list[Member]:
    """Return programs of this machine with their shared libraries."""
    listing = subprocess.run(["ldd", *programs], capture_output=True, text=True, check=False).stdout
    paths = sorted({*programs, *re.findall(r"(/\S+) \(0x", listing)})
    return [file(path.lstrip("/"), Path(path).read_bytes(), mode=0o755) for path in paths]


def make_layer(*members: Member) -> bytes:
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as archive:
        for header, data in members:
            archive.addfile(header, io.BytesIO(data))
    return buffer.getvalue()


def compute_digest(data: bytes) -> str:
    return f"sha256:{hashlib.sha256(data).hexdigest()}"


class Layout:
    """The files of an OCI image layout. The `add` methods return descriptors."""

    def __init__(self) -> None:
        self.files = {"oci-layout": b'{"imageLayoutVersion": "1.0.0"}'}

    def add_blob(self, kind: str, data: bytes) -> dict[str, Any]:
        digest = compute_digest(data)
        self.files[f"blobs/{digest.replace(':', '/')}"] = data
        return {"mediaType": f"{MEDIA}.{kind}", "digest": digest, "size": len(data)}

    def add_document(self, kind: str, **fields: Any) -> dict[str, Any]:
        document = {"schemaVersion": 2, "mediaType": f"{MEDIA}.{kind}.v1+json", **fields}
        return self.add_blob(f"{kind}.v1+json", json.dumps(document).encode())

    def add_image(
        self,
        layers: Sequence[bytes],
        config: Mapping[str, Any],
        *,
        platform: str = PLATFORM,
        compress: Callable[[bytes], bytes] = lambda data: gzip.compress(data, 1, mtime=0),
    ) -> dict[str, Any]:
        fields = dict(zip(("os", "architecture", "variant"), platform.split("/"), strict=False))
        rootfs = {"type": "layers", "diff_ids": [compute_digest(layer) for layer in layers]}
        history = [{"created": "2026-01-01T00:00:00Z"}] * len(layers)  # Buildah's cache needs it.
        return {"platform": fields} | self.add_document(
            "manifest",
            config=self.add_document(
                "config", **fields, rootfs=rootfs, config=config, history=history
            ),
            layers=[self.add_blob("layer.v1.tar+gzip", compress(layer)) for layer in layers],
        )

    def write(self, path: Path, *manifests: Mapping[str, Any]) -> Path:
        self.files["index.json"] = json.dumps({"schemaVersion": 2, "manifests": manifests}).encode()
        path.write_bytes(make_layer(*(file(name, data) for name, data in self.files.items())))
        return path


def write_image(path: Path, layers: Sequence[bytes], **config: Any) -> Path:
    """Write an archive. `config` has the OCI names, such as `Cmd`, `User` and `ExposedPorts`."""
    layout = Layout()
    return layout.write(path, layout.add_image(layers, config))
