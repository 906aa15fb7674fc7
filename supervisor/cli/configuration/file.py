"""The `stead file` commands, which distribute files to the services of a group."""

from __future__ import annotations

from pathlib import Path

import click

from steadlib.cli import declare
from steadlib.cli.console import say, show_json, show_outcome, show_rows, warn
from steadlib.cli.file_arguments import read_argument_bytes
from steadlib.cli.options import json_option, root_option
from steadlib.cli.sections import seconds_option
from steadlib.errors import UsageError
from steadlib.limits import GROUP_FILE_MAX
from supervisor.cli.configuration.config import choose_wait, parse_version_and_file
from supervisor.client.sending import send
from supervisor.model.groups.files import validate_file_name
from supervisor.model.messages.file import ListFiles, RemoveFile, UploadFile


@declare.command(
    "file upload",
    "Distribute a file to all services of a group",
    scope="ring",
    affects_others=True,
    synonyms="add put push send create",
)
@click.argument("group")
@click.argument("version", metavar="[VERSION]")
@click.argument("file", metavar="FILE", required=False)
@root_option
@click.option(
    "--name", metavar="NAME", help="File name that the services see [default: the name of FILE]."
)
@click.option(
    "--no-wait",
    is_flag=True,
    help="Return once the file is stored, without waiting for the services to use it.",
)
@seconds_option(
    "--wait", "wait_s", "Wait up to SECONDS for the services to use the file [default: 120]."
)
@json_option
def file_upload(
    group: str,
    version: str,
    file: str | None,
    root: str | None,
    name: str | None,
    no_wait: bool,
    wait_s: float | None,
    as_json: bool,
) -> None:
    """Upload a file to the `files` directory of every service in a group, on all hosts.

    Services that start later also receive the file. Running services execute their file-updated
    hook, and the previous file is restored if the hook fails. The size limit is 128 KiB.

    Example:  stead file upload web.default tls.crt
    """
    # Click assigns the arguments from left to right, so without VERSION, `version` holds FILE.
    number, source = parse_version_and_file(version, file) if file is not None else (None, version)
    if source is None:
        raise UsageError("FILE", "is missing")
    path = Path(source)
    # Read the file before validating its name, because a directory path may have an empty name.
    data = read_argument_bytes(path, limit=GROUP_FILE_MAX)
    file_name = validate_file_name(name if name is not None else path.name)
    result = send(
        root,
        UploadFile(
            group=group,
            name=file_name,
            data=data,
            version=number,
            awaits_trial=True,
            wait_s=choose_wait(wait_s, no_wait=no_wait),
        ),
    )
    if as_json:
        show_json(result)
    elif result.changed:
        usage = ""
        if hosts := result.hosts:
            noun = "hosts" if hosts > 1 else "host"
            usage = f", in use on {hosts} {noun}"
        say(f"{result.name} of {group} is version {result.version}, {result.size} bytes{usage}")
    else:
        say(f"nothing to change: {result.name} of {group} is version {result.version} already")


@declare.command("file list", "List the files of a group", scope="ring", synonyms="ls show status")
@click.argument("group")
@root_option
@json_option
def file_list(group: str, root: str | None, as_json: bool) -> None:
    """List the files of a group."""
    result = send(root, ListFiles(group=group))
    if as_json:
        show_json(result)
        return
    for problem in result.errors:
        warn(problem)
    show_rows(
        result.rows,
        ("name", "version", "size", "at", "by"),
        as_json=False,
        empty_message=f"{group} has no files",
    )


@declare.command(
    "file remove",
    "Remove a file from a group",
    scope="ring",
    affects_others=True,
    synonyms="rm delete del",
)
@click.argument("group")
@click.argument("name")
@root_option
@json_option
def file_remove(group: str, name: str, root: str | None, as_json: bool) -> None:
    """Remove a file from all services of a group."""
    result = send(root, RemoveFile(group=group, name=name))
    show_outcome(result, f"removed {name} from {group}", as_json=as_json)
