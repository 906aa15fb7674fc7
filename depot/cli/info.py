"""The `stead pkg info` command, which shows a package's metadata and files.

For a package in a depot, it downloads only the start of the archive, where the metadata files are
stored.
"""

from __future__ import annotations

import io
from dataclasses import asdict
from pathlib import Path
from typing import BinaryIO

import click

from depot.cli.install import DEFAULT_CHANNEL
from depot.client.api import Depot
from depot.client.artifacts import build_not_in_channel_error
from depot.client.command_options import (
    create_depot_client,
    depot_options,
    option_or_env,
    resolve_target,
    run_with_depot,
)
from hart.archive.contents import PackagedFile, contents
from hart.artifact import Header, checksum
from hart.cli.artifact import describe_artifact
from hart.ident import Ident
from hart.metafiles import Metadata
from hart.package import read_beginning
from steadlib.cli import declare
from steadlib.cli.console import show_fields, show_json, show_rows
from steadlib.errors import FormatError, InputError, NotFoundError
from steadlib.files import open_regular
from steadlib.limits import COPY_CHUNK_SIZE

type PackageInfo = "tuple[Header, Metadata, list[PackagedFile]]"
COLUMNS = ("mode", "size", "path", "link")


@declare.command(
    "pkg info",
    "Show the metadata and the files of a package",
    synonyms="show inspect describe metadata get-info",
    top_level_synonyms="info inspect",
)
@click.argument("source", metavar="FILE|IDENT")
@click.option(
    "-f",
    "--files",
    is_flag=True,
    help="List the package's files. With --json, include their checksums.",
)
@click.option(
    "-c",
    "--channel",
    metavar="CHANNEL",
    help="Channel to look up IDENT in [default: STEAD_CHANNEL, HAB_BLDR_CHANNEL or stable].",
)
@depot_options
@click.option("-j", "--json", "as_json", is_flag=True, help="Print JSON.")
def info(
    source: str,
    channel: str | None,
    url: str | None,
    auth: str | None,
    *,
    files: bool,
    as_json: bool,
) -> None:
    """Show the metadata of a .hart FILE, or of the newest release of IDENT in a depot.

    The package is not verified.
    """
    path = Path(source)
    is_file = path.suffix == ".hart" or path.exists()
    if is_file:
        file_checksum, package_info = _read_from_file(path, files=files)
    else:
        file_checksum, package_info = _read_from_depot(
            _parse_ident(source), channel, create_depot_client(url, auth), files=files
        )
    header, metadata, packaged_files = package_info
    fields = describe_artifact(header, metadata, file_checksum)
    rows = [asdict(file) for file in packaged_files]
    if as_json:
        document = fields | {"manifest": metadata.manifest, "config": metadata.default_config}
        if files:
            document = document | {"files": rows}
        show_json(document)
    elif files:
        show_rows(
            [row | {"size": None if row["kind"] == "directory" else row["size"]} for row in rows],
            COLUMNS,
            as_json=False,
            empty_message="no files",
        )
    else:
        show_fields(fields, as_json=False)


def _parse_ident(source: str) -> Ident:
    try:
        return Ident.parse(source)
    except FormatError as error:
        raise NotFoundError(
            source,
            "is neither a file nor a package identifier",
            next="stead pkg info ORIGIN/NAME, or a .hart file",
        ) from error


def _read_from_file(path: Path, *, files: bool) -> tuple[str, PackageInfo]:
    """Return the checksum and the contents of a package file."""
    with open_regular(path) as stream:
        package_info = _read_package_info(stream, str(path), files=files)
    return checksum(path), package_info


def _read_from_depot(
    ident: Ident, channel: str | None, depot: Depot, *, files: bool
) -> tuple[str, PackageInfo]:
    """Return the checksum and the contents of a release, without downloading all of it."""
    target = resolve_target(None)  # This host's target.
    channel_name = option_or_env(channel, "STEAD_CHANNEL", "HAB_BLDR_CHANNEL") or DEFAULT_CHANNEL

    async def fetch_info(depot: Depot) -> tuple[str, PackageInfo]:
        record = await (
            depot.package(ident, target=target)
            if ident.is_full
            else depot.latest(ident, channel=channel_name, target=target)
        )
        if record is None:
            raise await build_not_in_channel_error(
                depot, ident, channel=channel_name, target=target, command="info"
            )
        # Download ever larger parts from the start of the archive until one has all the metadata.
        size = COPY_CHUNK_SIZE // 4
        while True:
            beginning = await depot.beginning(record, size)
            try:
                return record.checksum, _read_package_info(
                    io.BytesIO(beginning), str(record.ident), files=files
                )
            except InputError:
                # The whole archive has been read, so a larger request would not help.
                if len(beginning) < size:
                    raise
            size *= 8

    return run_with_depot(depot, fetch_info)


def _read_package_info(stream: BinaryIO, source_name: str, *, files: bool) -> PackageInfo:
    header, metadata = read_beginning(stream, thing=source_name)
    if not files:
        return header, metadata, []
    stream.seek(header.payload_offset)
    return header, metadata, contents(stream, thing=source_name)
