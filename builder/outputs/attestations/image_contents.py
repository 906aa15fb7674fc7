"""List the software in an image for its SBOM, from the records of its package managers."""

from __future__ import annotations

import re
import sqlite3
import struct
import tempfile
from collections.abc import Callable, Iterable, Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Final

from builder.execution.host_tools.owners import HostOwner
from builder.image.core.tree import Inode
from builder.image.flatten import FlatImage
from builder.outputs.attestations.core.component import Component, make_component
from builder.outputs.attestations.core.contents import choose_reader, detect_components
from builder.outputs.attestations.host_files import build_host_component
from hart.evidence.components import UNLISTED

DETECTED_IN_IMAGE: Final = "in the image"
DPKG_STATUS: Final = re.compile(r"var/lib/dpkg/status(\.d/[^/]+(?<!\.md5sums))?")
APK_DATABASES: Final = ("lib/apk/db/installed", "usr/lib/apk/db/installed")
RPM_DATABASE: Final = re.compile(r"(var/lib|usr/lib/sysimage)/rpm/(rpmdb\.sqlite|Packages(\.db)?)")
RPM_TEXT_TAGS: Final = {
    1000: "name",
    1001: "version",
    1002: "release",
    1022: "arch",
    1044: "source",
}
RPM_EPOCH_TAG: Final = 1003
RUNTIME_VERSION: Final = re.compile(
    r"(HAPROXY|JAVA|MEMCACHED|NODE|PHP|PYTHON|RABBITMQ|REDIS|RUBY)_VERSION=(?:jdk-?|v)?(\d[\d.]*)"
)


def list_runtimes(variables: Iterable[str]) -> Iterator[Component]:
    """Yield the programs that official images install without a package manager."""
    for match in filter(None, map(RUNTIME_VERSION.match, variables)):
        yield make_component("generic", match[1].lower(), match[2], detected_by=DETECTED_IN_IMAGE)


def list_components(
    image: FlatImage, work_dir: Path, warn: Callable[[str], None]
) -> Iterator[Component]:
    packages: list[HostOwner] = []
    with tempfile.TemporaryDirectory(dir=work_dir) as name:
        scratch = Path(name)
        for path, inode in image.tree.walk():
            if not inode.size:
                continue
            if DPKG_STATUS.fullmatch(path):
                packages += parse_dpkg(image.read_text(path))
            elif path in APK_DATABASES:
                packages += parse_apk(image.read_text(path))
            elif RPM_DATABASE.fullmatch(path):
                try:
                    with _copy_out(image, inode, scratch / "rpmdb") as copy:
                        packages += _read_rpm(copy)
                except sqlite3.Error, struct.error, ValueError, KeyError, TypeError:
                    warn(f"the SBOM lacks the image's RPM packages: cannot read /{path}")
                    yield Component(name="unlisted-packages", purl=UNLISTED)
            elif choose_reader(path) or path.endswith(".jar"):
                # The readers need the end of the path. The scratch directory never holds a link.
                tail = "/".join(path.split("/")[-4:])
                with _copy_out(image, inode, scratch / tail):
                    for component in detect_components(scratch, [tail]):
                        yield component.with_detection(DETECTED_IN_IMAGE)
    text = image.read_text("/etc/os-release") or image.read_text("/usr/lib/os-release")
    os_release = dict(re.findall(r"""(?m)^(\w+)=["']?([^"'\n]*)""", text))
    for package in packages:
        yield build_host_component(package, os_release, detected_by=DETECTED_IN_IMAGE)


@contextmanager
def _copy_out(image: FlatImage, inode: Inode, path: Path) -> Iterator[Path]:
    path.parent.mkdir(parents=True, exist_ok=True)
    with path.open("wb") as file:
        file.writelines(image.read(inode))
    yield path
    path.unlink()


def _split_records(text: str) -> Iterator[dict[str, str]]:
    for paragraph in text.split("\n\n"):
        yield dict(re.findall(r"(?m)^([\w-]+): ?(.*)$", paragraph))


def parse_dpkg(text: str) -> Iterator[HostOwner]:
    for record in _split_records(text):
        is_removed = record.get("Status", "").endswith(("not-installed", "config-files"))
        if "Package" in record and not is_removed:
            yield HostOwner(
                kind="deb",
                name=record["Package"],
                version=record.get("Version", ""),
                arch=record.get("Architecture", ""),
                source=record.get("Source", "").partition(" ")[0],
            )


def parse_apk(text: str) -> Iterator[HostOwner]:
    for record in _split_records(text):
        if "P" in record:
            name, version, arch, source = (record.get(key, "") for key in "PVAo")
            yield HostOwner(kind="apk", name=name, version=version, arch=arch, source=source)


def _read_rpm(path: Path) -> list[HostOwner]:
    with closing(sqlite3.connect(f"{path.as_uri()}?immutable=1", uri=True)) as database:
        packages = [_parse_rpm(blob) for (blob,) in database.execute("SELECT blob FROM Packages")]
    return [package for package in packages if package.name != "gpg-pubkey"]


def _parse_rpm(header: bytes) -> HostOwner:
    """Parse two counts, an index with 16 bytes for each tag, and the values of the tags."""
    values_start = 8 + 16 * int.from_bytes(header[:4])
    fields = {"epoch": "", "arch": "", "source": ""}
    for tag, _, offset, _ in struct.iter_unpack(">4I", header[8:values_start]):
        start = values_start + offset
        if tag == RPM_EPOCH_TAG:
            fields["epoch"] = f"{int.from_bytes(header[start : start + 4])}:"
        elif tag in RPM_TEXT_TAGS:
            fields[RPM_TEXT_TAGS[tag]] = header[start : header.index(0, start)].decode()
    version = f"{fields['epoch']}{fields['version']}-{fields['release']}"
    name, arch, source = fields["name"], fields["arch"], fields["source"]
    return HostOwner(kind="rpm", name=name, version=version, arch=arch, source=source)
