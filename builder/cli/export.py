"""The `stead pkg export` commands, which convert packages to the formats of other tools.

Command names and options follow those of `hab pkg export`.
"""

from __future__ import annotations

import os
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import click

from builder.cli.options import DEFAULT_CHANNEL, format_path, get_first_env
from builder.outputs.export import tarball
from builder.outputs.export.container import ImageName
from builder.outputs.export.container import export as export_container
from builder.outputs.export.deb import export as export_deb
from builder.outputs.export.deb_control import format_maintainer
from builder.outputs.export.layer_cache import LayerCache
from builder.outputs.export.naming import (
    build_template_variables,
    file_name,
    image_name,
    image_tags,
)
from builder.outputs.export.packages import (
    DepotAccess,
    ExportSet,
    ensure_installed,
    select_packages,
)
from hart.ident import Ident
from hart.installed.tree import InstalledPackage, InstalledTree
from hart.keys.cache import KeyCache
from hart.root import Root
from steadlib.cli import declare
from steadlib.cli.console import say, show_json, show_lines, warn
from steadlib.cli.options import cache_options, json_option
from steadlib.errors import NotFoundError, UsageError

STEAD_IDENT = "stead/stead"


def package_options[Command: Callable[..., Any]](command: Command) -> Command:
    """Add the options that control where the exported packages come from."""
    for option in (
        json_option,
        cache_options,
        click.option(
            "--sup-pkg",
            "--hab-pkg",
            "stead",
            metavar="IDENT|FILE",
            help=f"Stead package to include [default: the installed package, or {STEAD_IDENT}].",
        ),
        click.option(
            "-z",
            "--auth",
            metavar="TOKEN",
            help="Depot access token. Prefer setting STEAD_TOKEN (or HAB_AUTH_TOKEN).",
        ),
        click.option(
            "-c",
            "--channel",
            metavar="CHANNEL",
            help="Depot channel [default: STEAD_CHANNEL, HAB_BLDR_CHANNEL, or stable].",
        ),
        click.option(
            "-u",
            "--url",
            metavar="URL",
            help=(
                "Depot to download missing packages from [default: "
                "STEAD_DEPOT_URL, HAB_BLDR_URL, or none]."
            ),
        ),
    ):
        command = option(command)
    return command


def tag_option[Command: Callable[..., Any]](
    name: str, tag_description: str
) -> Callable[[Command], Command]:
    return click.option(
        f"--{name}/--no-{name}",
        default=True,
        help=f"Tag the image with {tag_description} [default: yes].",
    )


@declare.command(
    "pkg export container",
    "Export a package as a container image that runs its service",
    needs_linux=True,
)
@click.argument("packages", nargs=-1, required=True, metavar="IDENT|FILE...")
@click.option(
    "-i",
    "--image-name",
    default="{{pkg_origin}}/{{pkg_name}}",
    show_default=True,
    metavar="NAME",
    help="Image name.",
)
@tag_option("tag-version-release", "VERSION-RELEASE")
@tag_option("tag-version", "VERSION")
@tag_option("tag-latest", "latest")
@click.option(
    "--tag-custom",
    metavar="TAG",
    help=(
        "Additional tag. The tag and the image name can contain variables such as {{pkg_version}} "
        "and {{channel}}."
    ),
)
@click.option(
    "-o",
    "--output",
    type=click.Path(path_type=Path),
    help=(
        "Output archive, or a directory if the path does not end in .tar [default: "
        "results/ORIGIN-NAME-VERSION-RELEASE.oci.tar]."
    ),
)
@click.option(
    "--multi-layer",
    is_flag=True,
    hidden=True,
    help="Accepted for compatibility with Habitat. Each package always gets its own layer.",
)
@package_options
def container(
    packages: tuple[str, ...], output: Path | None, *, as_json: bool, **given: Any
) -> None:
    """Write a container image that runs the first package's service.

    Any other packages are added to the image. The archive works with `docker load`, `podman load`,
    `skopeo copy oci-archive:FILE:latest docker://REGISTRY/NAME` and containerd. The image's C
    library, shell and shell utilities are copied from this host.

    \b
    Example:
      stead pkg export container acme/web && podman load -i results/acme-web-*.oci.tar
      podman run -p 8080:8080 -e HAB_WEB='{"greeting": "hello"}' acme/web
    """
    exported = resolve_packages(packages, with_stead=True, **given)
    ident = exported.main_package.ident
    template_values = build_template_variables(ident, choose_channel(given))
    tags = image_tags(
        template_values,
        version_release=given["tag_version_release"],
        version=given["tag_version"],
        latest=given["tag_latest"],
        custom=given["tag_custom"],
    )
    naming = ImageName(name=image_name(given["image_name"], template_values), tags=tags)
    destination = (output or Path("results", file_name(ident, ".oci.tar"))).absolute()
    # The cache compares the current time with file modification times, so it needs the wall clock.
    cache = LayerCache(exported.tree.root.path / "cache" / "layers", time.time())  # noqa: TID251
    image = export_container(exported, naming, destination, cache, warn)
    names = [f"{naming.name}:{tag}" for tag in tags]
    if as_json:
        fields = {
            "package": str(ident),
            "image": str(destination),
            "id": f"sha256:{image.id}",
            "digest": f"sha256:{image.digest}",
        }
        show_json({**fields, "names": names, "layers": image.layers, "size": image.size})
        return
    from rich.filesize import decimal

    say(f"{names[0]}: {decimal(image.size)} in {image.layers} layers, sha256:{image.digest}")
    show_lines([format_path(destination)])


@declare.command("pkg export tar", "Export packages and their dependencies as a tar archive")
@click.argument("packages", nargs=-1, required=True, metavar="IDENT|FILE...")
@click.option("--no-hab-sup", is_flag=True, help="Do not include the Stead package.")
@click.option(
    "-o",
    "--output",
    type=click.Path(path_type=Path),
    help="Output archive [default: ./ORIGIN-NAME-VERSION-RELEASE.tar.gz].",
)
@package_options
def tar(
    packages: tuple[str, ...], output: Path | None, *, no_hab_sup: bool, as_json: bool, **given: Any
) -> None:
    """Write packages with their dependencies as a tar archive, for hosts without a depot.

    \b
    Example:
      stead pkg export tar acme/web
      tar -xzf acme-web-*.tar.gz -C / && /hab/bin/stead sup run acme/web  # as root on the host
    """
    exported = resolve_packages(packages, with_stead=not no_hab_sup, **given)
    destination = (output or Path(file_name(exported.main_package.ident, ".tar.gz"))).absolute()
    size = tarball.export(exported, destination)
    if as_json:
        show_json(
            {"package": str(exported.main_package.ident), "archive": str(destination), "size": size}
        )
    else:
        show_lines([format_path(destination)])


@declare.command(
    "pkg export deb", "Export packages as Debian packages that run their services", needs_linux=True
)
@click.argument("packages", nargs=-1, required=True, metavar="IDENT|FILE...")
@click.option(
    "-o",
    "--output",
    type=click.Path(path_type=Path, file_okay=False),
    help="Output directory [default: results/deb].",
)
@click.option(
    "--maintainer",
    metavar="'NAME <ADDRESS>'",
    help="Package maintainer [default: DEBFULLNAME and DEBEMAIL, or the plan's maintainer].",
)
@package_options
def deb(
    packages: tuple[str, ...],
    output: Path | None,
    *,
    maintainer: str | None,
    as_json: bool,
    **given: Any,
) -> None:
    """Write Debian packages that install packages and run their services.

    \b
    Example:
      stead pkg export deb acme/web && apt install ./results/deb/*.deb
    """
    address = get_first_env("DEBEMAIL", "EMAIL")
    contact = maintainer or ""
    if address and not contact:
        full_name = get_first_env("DEBFULLNAME", "NAME") or address
        contact = f"{full_name} <{address}>"
    if contact and not format_maintainer(contact):
        raise UsageError(
            f"maintainer {contact!r}",
            "must be a name followed by an email address",
            next="--maintainer 'Ann Lee <ann@example.org>'",
        )
    exported = resolve_packages(packages, with_stead=True, **given)
    files = export_deb(exported, (output or Path("results", "deb")).absolute(), contact, warn)
    if as_json:
        show_json(
            {"package": str(exported.main_package.ident), "files": [str(file) for file in files]}
        )
    else:
        for file in files:
            show_lines([format_path(file)])


def resolve_packages(
    names: tuple[str, ...],
    *,
    with_stead: bool,
    root: str | None,
    cache_key_path: str | None,
    **params: Any,
) -> ExportSet:
    """Resolve the packages to export, including Stead's own if `with_stead` is true."""
    stead_root = Root.choose(root, os.environ)
    tree = InstalledTree(stead_root)
    keys = KeyCache.choose(stead_root, os.environ, cache_key_path)
    depot = DepotAccess(
        url=params["url"] or get_first_env("STEAD_DEPOT_URL", "HAB_BLDR_URL"),
        token=params["auth"] or get_first_env("STEAD_TOKEN", "HAB_AUTH_TOKEN"),
        proxy=get_first_env("STEAD_PROXY"),
        channel=choose_channel(params),
    )
    packages = ensure_installed(
        [parse_package_argument(name) for name in names], tree, keys, depot, say
    )
    stead = None
    if with_stead:
        stead = ensure_stead_installed(params["stead"], tree, keys, depot)
    return select_packages(packages, stead, tree)


def ensure_stead_installed(
    requested: str | None, tree: InstalledTree, keys: KeyCache, depot: DepotAccess
) -> InstalledPackage:
    """Return the package of Stead itself, which runs the exported service.

    Prefer the package requested with `--sup-pkg`, then an installed release, and then the depot's.
    """
    stead_releases = [
        package.ident
        for package in tree.list()
        # Stead's package contains a virtual environment, unlike others that may share its name.
        if package.ident.name == "stead" and (package.path / "stead" / "pyvenv.cfg").is_file()
    ]
    if requested:
        stead_source = parse_package_argument(requested)
    elif stead_releases:
        stead_source = stead_releases[-1]
    else:
        stead_source = Ident.parse(STEAD_IDENT)
    try:
        (stead,) = ensure_installed([stead_source], tree, keys, depot, say)
    except NotFoundError as error:
        if requested:
            raise
        hint = (
            "in a checkout of Stead: stead pkg build plans/stead && stead pkg install "
            "results/*-stead-*.hart"
        )
        raise NotFoundError(
            "Stead package",
            f"is required for the export but is not installed ({error.cause})",
            next=hint,
        ) from error
    return stead


def parse_package_argument(text: str) -> Ident | Path:
    """Parse an argument as the path of an existing file, or otherwise as an ident.

    An argument that ends in .hart must be an existing file.
    """
    path = Path(text)
    if path.is_file():
        return path
    if path.suffix == ".hart":
        raise NotFoundError(
            text,
            "no such file",
            next="to export an installed package: stead pkg export container ORIGIN/NAME",
        )
    return Ident.parse(text)


def choose_channel(params: dict[str, Any]) -> str:
    """Return the depot channel from the options, the environment or the default."""
    return (
        params["channel"] or get_first_env("STEAD_CHANNEL", "HAB_BLDR_CHANNEL") or DEFAULT_CHANNEL
    )
