"""Export packages as Debian packages, for `stead pkg export deb`.

All .deb files are written to one directory, so that `apt install DIR/*.deb` installs them. There is
one for the files of each release, one for each service, and one named `stead` for the command and
the supervisor's systemd unit. `deb_control.py` explains this split.

Host libraries and programs become Debian dependencies if dpkg on the build host knows which
packages own them.
"""

from __future__ import annotations

import hashlib
import re
import shutil
import tempfile
from collections.abc import Callable, Iterable, Mapping, Sequence
from pathlib import Path
from typing import BinaryIO, Final

from msgspec import Struct
from msgspec.structs import replace

from builder.outputs.export import deb_control, host
from builder.outputs.export.deb_control import Control
from builder.outputs.export.entries import Entry, normalize_entries, write_tar
from builder.outputs.export.layout import LayerWriter
from builder.outputs.export.manifest_fields import ManifestFields, parse_manifest_fields
from builder.outputs.export.packages import ExportSet, release_timestamp
from hart.installed.tree import InstalledPackage
from steadlib.errors import NotFoundError
from steadlib.files import make_dirs, open_atomic, translate_os_errors
from steadlib.linux.account import HABITAT_USER
from steadlib.linux.needrestart import NEEDRESTART_CONFIG, NEEDRESTART_PATH
from steadlib.linux.program import run_program

# The unit's directory inside the supervisor package differs between releases.
UNIT_FILE_GLOB: Final = "stead/lib/python3*/site-packages/supervisor/**/systemd/stead.service"
UNIT_EXECUTABLE: Final = (
    "/opt/stead/bin/stead"  # The path of the executable in the original unit file.
)
# Captures the package and the path in a line such as "libc6:amd64: /lib/libc.so.6".
DPKG_OWNER_LINE: Final = re.compile(r"^([^:,\s]+).*?: (/.+)$", re.MULTILINE)
DEFAULT_ENVIRONMENT_FILE: Final = b"""# Environment of the supervisor, for example:
# STEAD_DEPOT_URL=https://depot.example.org
"""


class DebPackage(Struct, frozen=True, kw_only=True):
    """A Debian package that has not been written yet."""

    control: Control
    entries: Sequence[Entry]
    scripts: Mapping[str, str]
    conffiles: Sequence[str] = ()
    time_s: int


def export(
    export_set: ExportSet, destination: Path, maintainer: str, report: Callable[[str], None]
) -> list[Path]:
    """Write the Debian packages and return their paths, with the requested ones last."""
    written = [
        write_package(build_release_package(export_set, package, maintainer, report), destination)
        for package in export_set.packages
    ]
    if export_set.stead_package is not None:
        written.append(
            write_package(
                build_supervisor_package(export_set, export_set.stead_package, maintainer),
                destination,
            )
        )
    return written + [
        write_package(build_service_package(export_set, package, maintainer), destination)
        for package in export_set.requested
        if package.metadata.is_service
    ]


def build_release_package(
    export_set: ExportSet, package: InstalledPackage, maintainer: str, report: Callable[[str], None]
) -> DebPackage:
    """Build the Debian package that contains the files of one release."""
    ident = package.ident
    manifest_fields = parse_manifest_fields(package.metadata.manifest)
    # The status file is omitted because the install hook must run on each host.
    files = [
        entry
        for entry in export_set.iter_entries(package)
        if not entry.name.endswith("/INSTALL_HOOK_STATUS")
    ]
    dependencies = [
        deb_control.release_package_name(dependency) for dependency in package.metadata.deps
    ]
    return DebPackage(
        control=Control(
            name=deb_control.release_package_name(ident),
            version=deb_control.format_version(ident),
            target=package.metadata.target,
            manifest_fields=manifest_fields,
            maintainer=maintainer or deb_control.format_maintainer(manifest_fields.maintainer),
            summary=f"files of {ident.origin}/{ident.name} {ident.version}",
            depends=(*dependencies, *find_host_dependencies(export_set, package, report)),
            size=compute_total_size(files),
        ),
        entries=files,
        scripts=deb_control.render_release_scripts(str(export_set.root), ident),
        time_s=release_timestamp(ident),
    )


def build_supervisor_package(
    export_set: ExportSet, stead: InstalledPackage, maintainer: str
) -> DebPackage:
    """Build the Debian package for the `stead` command and the supervisor's systemd unit."""
    unit = next(stead.path.glob(UNIT_FILE_GLOB), None)
    if unit is None:
        raise NotFoundError(
            f"package {stead.ident}",
            "contains no systemd unit",
            next="build the package from plans/stead in the Stead repository",
        )
    with translate_os_errors(unit):
        text = unit.read_text().replace(UNIT_EXECUTABLE, "/usr/bin/stead")
    environment = f"Environment=STEAD_ROOT={export_set.root}\nEnvironmentFile=-/etc/default/stead"
    text = re.sub(r"^Environment=.*$", environment, text, count=1, flags=re.MULTILINE)
    entries = [
        Entry(name="usr/bin/stead", mode=0o777, link=f"/{export_set.path(stead)}/bin/stead"),
        Entry(name="lib/systemd/system/stead.service", mode=0o644, data=text.encode()),
        Entry(name="etc/default/stead", mode=0o644, data=DEFAULT_ENVIRONMENT_FILE),
        Entry(name=NEEDRESTART_PATH.lstrip("/"), mode=0o644, data=NEEDRESTART_CONFIG.encode()),
    ]
    summary = "Stead service supervisor, command-line tool and systemd unit"
    return DebPackage(
        control=build_wrapper_control(
            export_set,
            stead,
            deb_control.STEAD_PACKAGE,
            summary,
            maintainer,
            entries,
            dependencies=["adduser"],
        ),
        entries=entries,
        scripts=deb_control.render_supervisor_scripts(),
        conffiles=["/etc/default/stead", NEEDRESTART_PATH],
        time_s=release_timestamp(stead.ident),
    )


def build_service_package(
    export_set: ExportSet, package: InstalledPackage, maintainer: str
) -> DebPackage:
    """Build the Debian package that loads a service and provides its configuration file."""
    ident = package.ident
    metadata = package.metadata
    config_path = deb_control.config_file_path(ident)
    entries = [
        Entry(
            name=config_path.lstrip("/"),
            mode=0o644,
            data=deb_control.render_config(ident, metadata.default_config),
        )
    ]
    users: list[str] = []
    dependencies = [deb_control.STEAD_PACKAGE]
    user = metadata.svc_user or HABITAT_USER
    if user != "root":
        users.append(user)
        dependencies.append("adduser")
    return DebPackage(
        control=build_wrapper_control(
            export_set,
            package,
            deb_control.service_package_name(ident),
            f"service {ident.origin}/{ident.name}",
            maintainer,
            entries,
            dependencies,
        ),
        entries=entries,
        scripts=deb_control.render_service_scripts(str(export_set.root), ident, users),
        conffiles=[config_path],
        time_s=release_timestamp(ident),
    )


def build_wrapper_control(
    export_set: ExportSet,
    package: InstalledPackage,
    name: str,
    summary: str,
    maintainer: str,
    entries: Iterable[Entry],
    dependencies: Sequence[str],
) -> Control:
    """Build the control fields of a wrapper package that depends on a release's files."""
    ident = package.ident
    fields = parse_manifest_fields(package.metadata.manifest)
    return Control(
        name=name,
        version=deb_control.format_version(ident),
        target=package.metadata.target,
        manifest_fields=ManifestFields(
            description=fields.description, license=fields.license, url=fields.url
        ),
        maintainer=maintainer or deb_control.format_maintainer(fields.maintainer),
        summary=summary,
        depends=(deb_control.release_package_name(ident), *dependencies),
        size=compute_total_size(entries),
    )


def find_host_dependencies(
    export_set: ExportSet, package: InstalledPackage, report: Callable[[str], None]
) -> list[str]:
    """Return the Debian packages that own the host libraries and programs a package needs."""
    store = export_set.tree.root.pkgs
    binaries = [*host.iter_elf_files(package.path)]
    paths = {
        str(path)
        for path in (host.find_shared_libraries(binaries) if binaries else ())
        if not path.is_relative_to(store)
    }
    dependencies = []
    for name in host.find_required_programs(export_set.tree.closure(package), store):
        if host.PYTHON_PROGRAM.fullmatch(Path(name).name):
            dependencies.append("python3")
        elif program := shutil.which(name):
            paths.add(str(Path(program).resolve()))
    if not paths:
        return dependencies
    if shutil.which("dpkg-query") is None:
        report(
            f"{package.ident}: dpkg is not installed on this host, so the Debian package does "
            "not declare its library dependencies"
        )
        return dependencies
    return sorted({*dependencies, *find_owning_dependencies(paths)})


def find_owning_dependencies(paths: Iterable[str]) -> list[str]:
    """Return a dependency for each non-essential Debian package that owns one of the files."""
    # On most hosts /lib is a symlink to /usr/lib, so both forms of each path are queried.
    path_variants = {
        f"{prefix}{path.removeprefix('/usr')}" for path in paths for prefix in ("", "/usr")
    }
    search_output = query_dpkg("-S", *sorted(path_variants))
    owners = sorted({owner for owner, _ in DPKG_OWNER_LINE.findall(search_output)})
    if not owners:
        return []
    dependencies: list[str] = []
    details = query_dpkg("-W", "-f", "${Package} ${Essential} ${Version}\n", *owners)
    for line in details.splitlines():
        name, essential, version = line.split(" ")
        if essential == "yes":
            continue
        if name == "libc6":
            upstream_version = re.split("[-+]", version)[0]
            dependencies.append(f"{name} (>= {upstream_version})")
        else:
            dependencies.append(name)
    return dependencies


def query_dpkg(*args: str) -> str:
    """Run dpkg-query and return its output.

    The exit code is ignored, because dpkg-query exits with 1 if any one of the files is unknown.
    """
    return run_program(["dpkg-query", *args]).text


def compute_total_size(entries: Iterable[Entry]) -> int:
    return sum(
        entry.source.stat().st_size if entry.source else len(entry.data or b"") for entry in entries
    )


def write_package(package: DebPackage, destination: Path) -> Path:
    """Write one .deb file and return its path."""
    control = package.control
    time_s = package.time_s
    data_entries = _list_data_entries(package)
    control_entries = _list_control_entries(package, data_entries)
    make_dirs(destination)
    architecture = deb_control.ARCHITECTURES[control.target]
    file = destination / f"{control.name}_{control.version}_{architecture}.deb"
    with (
        translate_os_errors(destination),
        tempfile.TemporaryDirectory(prefix=".deb-", dir=destination) as work_dir,
    ):
        parts = {}
        for name, content in (
            ("control.tar.gz", normalize_entries(control_entries, mtime=time_s)),
            ("data.tar.gz", data_entries),
        ):
            parts[name] = Path(work_dir, name)
            with parts[name].open("wb") as part:
                # The writer of container layers is used here only for its reproducible gzip output.
                archive = LayerWriter(part)
                write_tar(content, archive, prefix="./")
                archive.finish(created_by="")
        with open_atomic(file) as stream:
            write_deb(parts, stream, mtime=time_s)
    return file


def _list_data_entries(package: DebPackage) -> list[Entry]:
    """Return the contents of data.tar.gz: the package's files and those that Debian requires."""
    control = package.control
    time_s = package.time_s
    doc_dir = f"usr/share/doc/{control.name}"
    entries = [
        *(replace(entry, mtime=entry.mtime or time_s) for entry in package.entries),
        Entry(
            name=f"{doc_dir}/changelog.Debian.gz",
            mode=0o644,
            mtime=time_s,
            data=deb_control.render_changelog(control, time_s),
        ),
        Entry(
            name=f"{doc_dir}/copyright",
            mode=0o644,
            mtime=time_s,
            data=deb_control.render_copyright(control, time_s),
        ),
    ]
    # Only the Debian package with a release's files needs lintian overrides. It can be recognized
    # by having no conffiles, which the service and supervisor packages both have.
    if not package.conffiles:
        entries.append(build_overrides_entry(control, time_s))
    return normalize_entries(entries, mtime=time_s)


def _list_control_entries(package: DebPackage, data_entries: Iterable[Entry]) -> list[Entry]:
    """Return the contents of control.tar.gz."""
    entries = [
        Entry(name="control", mode=0o644, data=deb_control.render_control_file(package.control)),
        Entry(name="md5sums", mode=0o644, data=render_md5sums(data_entries)),
        *(
            Entry(name=name, mode=0o755, data=text.encode())
            for name, text in package.scripts.items()
        ),
    ]
    if package.conffiles:
        conffiles = "".join(f"{name}\n" for name in package.conffiles)
        entries.append(Entry(name="conffiles", mode=0o644, data=conffiles.encode()))
    return entries


def build_overrides_entry(control: Control, time_s: int) -> Entry:
    return Entry(
        name=f"usr/share/lintian/overrides/{control.name}",
        mode=0o644,
        mtime=time_s,
        data=deb_control.render_overrides(control),
    )


def render_md5sums(entries: Iterable[Entry]) -> bytes:
    """Return the md5sums file, which `dpkg --verify` uses to detect corrupt files."""
    lines = []
    for entry in entries:
        if entry.source is not None:
            with translate_os_errors(entry.source), entry.source.open("rb") as stream:
                digest = hashlib.file_digest(
                    stream, lambda: hashlib.md5(usedforsecurity=False)
                ).hexdigest()
        elif entry.data is not None:
            digest = hashlib.md5(entry.data, usedforsecurity=False).hexdigest()
        else:
            continue
        lines.append(f"{digest}  {entry.name}\n")
    return "".join(lines).encode()


def write_deb(parts: Mapping[str, Path], destination: BinaryIO, *, mtime: int) -> None:
    """Write a .deb archive. `parts` must hold control.tar.gz and then data.tar.gz."""
    destination.write(b"!<arch>\n" + format_ar_header("debian-binary", 4, mtime) + b"2.0\n")
    for name, path in parts.items():
        size = path.stat().st_size
        destination.write(format_ar_header(name, size, mtime))
        with path.open("rb") as stream:
            shutil.copyfileobj(stream, destination, 1 << 20)
        destination.write(b"\n" * (size % 2))  # Members are padded to an even size.


def format_ar_header(name: str, size: int, mtime: int) -> bytes:
    """Return an ar member header, with the name, time, UID, GID, mode and size."""
    return f"{name:<16}{mtime:<12}{0:<6}{0:<6}{'100644':<8}{size:<10}`\n".encode()
