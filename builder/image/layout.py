"""Read and verify an OCI image layout, as a directory or an archive, or `docker save`'s output."""

from __future__ import annotations

import gzip
import hashlib
import lzma
import posixpath
import re
import tarfile
import tempfile
import zlib
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path
from typing import IO, Final, cast

from builder.image.core.documents import Descriptor, ImageConfig, Manifest, SavedImage, decode
from builder.image.flatten import FlatImage
from builder.image.layer_cache import LayerCache
from hart.archive.entry_reader import BoundedInfo
from hart.archive.members import DEFAULT as INSTALL_LIMITS
from hart.archive.zstd import ZstdError, ZstdFile
from steadlib.errors import FormatError, LimitError, NotFoundError, TrustError
from steadlib.files import translate_os_errors
from steadlib.limits import MIB

DOCUMENT_MAX: Final = 4 * MIB  # Registries accept no larger manifests.
DOCUMENTS_MAX: Final = 256  # This bounds the search through nested indexes.
LAYERS_MAX: Final = 500  # No container engine can mount more.
AGAIN: Final = "export or download the image again"
DAMAGE: Final = (
    tarfile.TarError, EOFError, gzip.BadGzipFile, zlib.error, lzma.LZMAError, ZstdError,
)  # fmt: skip


@contextmanager
def open_image(path: Path, platform: str, work_dir: Path, subject: str) -> Iterator[StoredImage]:
    """Yield the image for a platform. `subject` names it in errors."""
    if not path.exists():
        raise NotFoundError(subject, "does not exist", next=f"docker save -o {path} IMAGE")
    with translate_os_errors(path), ExitStack() as stack:
        try:
            if path.is_dir():
                yield StoredImage(lambda name: _open_in_directory(path, name), platform, subject)
                return
            file: IO[bytes] = stack.enter_context(path.open("rb"))
            if (content := _decompress(file)) is not file:  # Seeking in it would be slow.
                file = stack.enter_context(tempfile.TemporaryFile(dir=work_dir))
                _copy(stack.enter_context(content), file, "sha256")
                file.seek(0)
            archive = stack.enter_context(
                tarfile.open(fileobj=file, mode="r:", tarinfo=BoundedInfo)
            )
            members = {posixpath.normpath(member.name): member for member in archive}

            def open_member(name: str) -> IO[bytes] | None:
                try:
                    return archive.extractfile(members[name])
                except KeyError, RecursionError:  # The member or the target of a link is missing.
                    return None

            yield StoredImage(open_member, platform, subject)
        except DAMAGE as error:
            raise FormatError(subject, f"is damaged or not an image: {error}", next=AGAIN) from None


def _open_in_directory(directory: Path, name: str) -> IO[bytes] | None:
    path = directory / name
    is_inside = path.is_file() and path.resolve().is_relative_to(directory.resolve())
    return path.open("rb") if is_inside else None


class StoredImage:
    """One image. `digest` is that of its manifest, or its image ID if it has no manifest."""

    def __init__(
        self, open_file: Callable[[str], IO[bytes] | None], platform: str, subject: str
    ) -> None:
        self._open_file = open_file
        self._subject = subject
        self._layers: tuple[Descriptor | str, ...]
        if self._has("index.json"):
            self.digest, manifest = self._choose_manifest(platform)
            assert manifest.config is not None
            data = self._read(manifest.config)
            self._layers = manifest.layers or ()
        else:
            saved = decode(self._read("manifest.json"), list[SavedImage], subject)
            self._require_one(len(saved))
            data = self._read(saved[0].config)
            self.digest = f"sha256:{hashlib.sha256(data).hexdigest()}"
            if named := re.search(r"[0-9a-f]{64}", saved[0].config):
                self._compare(f"sha256:{named[0]}", self.digest)
            self._layers = saved[0].layers or ()
        self.config = decode(data, ImageConfig, subject)
        if (actual := f"{self.config.os}/{self.config.architecture}") != platform:
            raise self._make_platform_error({actual}, platform)
        if len(self._layers) != len(self.config.rootfs.diff_ids or ()):
            raise FormatError(subject, "has other layers than its configuration lists", next=AGAIN)
        if len(self._layers) > LAYERS_MAX:
            raise LimitError(subject, f"has more than {LAYERS_MAX} layers")

    def merge_layers(self, cache: LayerCache, stack: ExitStack) -> FlatImage:
        """Add the new layers to the cache, and merge all. `stack` closes their files."""
        diff_ids = self.config.rootfs.diff_ids or ()
        cache.keep_only(diff_ids)
        flat = FlatImage([])
        for layer, diff_id in zip(self._layers, diff_ids, strict=True):
            if not cache.has(diff_id):
                cache.add(diff_id, partial(self._copy_layer, layer, diff_id))
            file = stack.enter_context(cache.get_path(diff_id).open("rb"))
            flat.add_layer(file, cache.list_members(diff_id))
        return flat

    def _copy_layer(self, layer: Descriptor | str, diff_id: str, sink: IO[bytes]) -> None:
        if isinstance(layer, Descriptor) and layer.digest == diff_id:
            with self._open(layer.path) as file:  # One pass verifies both digests.
                self._compare(diff_id, _copy(file, sink, diff_id))
                self._compare(f"{layer.size} bytes", f"{file.tell()} bytes")
            return
        with self._open(layer) as file, _decompress(file) as content:
            self._compare(diff_id, _copy(content, sink, diff_id))

    def _choose_manifest(self, platform: str) -> tuple[str, Manifest]:
        pending = list(decode(self._read("index.json"), Manifest, self._subject).manifests or ())
        by_variant: dict[str, dict[str, Manifest]] = {}
        others = set()
        for entry in pending:
            if len(pending) > DOCUMENTS_MAX:
                raise LimitError(self._subject, f"has more than {DOCUMENTS_MAX} manifests")
            # `docker save` keeps the whole index, but only the platforms that were pulled.
            if entry.is_attachment or (entry.platform and not self._has(entry.path)):
                continue
            if entry.platform and str(entry.platform) != platform:
                others.add(str(entry.platform))
                continue
            manifest = decode(self._read(entry), Manifest, self._subject)
            pending += manifest.manifests or ()
            if manifest.config:
                variant = entry.platform.variant if entry.platform else ""
                by_variant.setdefault(variant, {})[entry.digest] = manifest
        if others and not by_variant:
            raise self._make_platform_error(others - {"unknown/unknown"}, platform)
        # The lowest variant runs on the most CPUs.
        manifests = by_variant[min(by_variant)] if by_variant else {}
        self._require_one(len(manifests))
        return manifests.popitem()

    def _has(self, name: str) -> bool:
        if file := self._open_file(name):
            file.close()
        return file is not None

    def _require_one(self, count: int) -> None:
        if count != 1:
            raise FormatError(self._subject, f"holds {count} images", next="export exactly one")

    def _make_platform_error(self, available: set[str], platform: str) -> FormatError:
        return FormatError(
            self._subject,
            f"is built for {', '.join(sorted(available))}, not for {platform}",
            next=f"use an image that was built or pulled with --platform {platform}",
            platforms=sorted(available),
        )

    @contextmanager
    def _open(self, blob: Descriptor | str) -> Iterator[IO[bytes]]:
        name = blob if isinstance(blob, str) else blob.path
        file = self._open_file(name)
        if file is None:
            raise FormatError(
                self._subject, f"lacks {name!r}", next="export the image with `docker save`"
            )
        with file:
            if isinstance(blob, Descriptor):
                self._compare(blob.digest, _copy(file, None, blob.digest))
                self._compare(f"{blob.size} bytes", f"{file.tell()} bytes")
                file.seek(0)
            yield file

    def _read(self, blob: Descriptor | str) -> bytes:
        with self._open(blob) as file:
            data = file.read(DOCUMENT_MAX + 1)
        if len(data) > DOCUMENT_MAX:
            raise LimitError(self._subject, f"has a manifest of more than {DOCUMENT_MAX} bytes")
        return data

    def _compare(self, expected: str, actual: str) -> None:
        if expected != actual:
            raise TrustError(
                self._subject,
                f"does not match its digests: expected {expected}, got {actual}",
                next=AGAIN,
            )


def _decompress(file: IO[bytes]) -> IO[bytes]:
    """Return the content of a file, or the file itself if it is not compressed."""
    magic = file.read(6)
    file.seek(0)
    if magic.startswith(b"\x1f\x8b"):
        return cast("IO[bytes]", gzip.GzipFile(fileobj=file, mode="rb"))
    if magic.startswith(b"\x28\xb5\x2f\xfd") or magic[1:4] == b"\x2a\x4d\x18":
        return cast("IO[bytes]", ZstdFile(file))
    return lzma.LZMAFile(file) if magic == b"\xfd7zXZ\0" else file


def _copy(source: IO[bytes], sink: IO[bytes] | None, like: str) -> str:
    """Read a stream to its end, and return its digest with the algorithm of the digest `like`."""
    hasher = hashlib.new(like.partition(":")[0])
    while chunk := source.read(MIB):
        hasher.update(chunk)
        if sink is not None:
            sink.write(chunk)
            if sink.tell() > INSTALL_LIMITS.output:
                raise LimitError("the image", f"is larger than {INSTALL_LIMITS.output} bytes")
    return f"{hasher.name}:{hasher.hexdigest()}"
