"""The `stead aws image` command, which prints a template that builds an AMI with Stead.

The command makes no calls to AWS.
"""

from __future__ import annotations

from typing import Any

import click

from hart.ident import Ident
from stead.aws.template.image import ImagePlan, build_image_template
from stead.aws.template.options import Fleet
from stead.aws.template.yaml_text import render_yaml
from stead.cli.aws.template import find_origin_keys, read_public_key
from steadlib.cli import declare
from steadlib.cli.console import show_json, standard_output


@declare.command("aws image", "Print a CloudFormation template that builds a Stead AMI")
@click.option(
    "--archive",
    default="",
    metavar="URL",
    help="Release archive built by make release, at https://… or s3://BUCKET/KEY.",
)
@click.option(
    "--sha256", "archive_sha256", default="", metavar="HEX", help="SHA-256 checksum of the archive."
)
@click.option(
    "--ring",
    default="prod",
    metavar="NAME",
    help=(
        "Name of the ring. The AMI ID is stored in the parameter /stead/RING/image [default: prod]."
    ),
)
@click.option(
    "--package",
    "packages",
    multiple=True,
    metavar="ORIGIN/NAME",
    help="Package to preinstall. Can be repeated.",
)
@click.option(
    "-u",
    "--url",
    "depot_url",
    default="",
    metavar="URL",
    help="URL of the depot to install the packages from.",
)
@click.option(
    "--origin-key",
    "key_files",
    multiple=True,
    type=click.File("rb"),
    metavar="FILE",
    help=(
        "Public key for verifying the packages. Can be repeated [default: "
        "the keys of their origins in the key cache]."
    ),
)
@click.option(
    "--arch",
    type=click.Choice(["x86-64", "arm64"]),
    default="x86-64",
    help="CPU architecture. Use arm64 for Graviton [default: x86-64].",
)
@click.option(
    "--image",
    type=click.Choice(["amazon-linux", "ubuntu"]),
    default="amazon-linux",
    help="Operating system [default: amazon-linux].",
)
@click.option(
    "--instance-type",
    default="",
    metavar="TYPE",
    help="Type of the build instance [default: t3.small, or t4g.small for arm64].",
)
@click.option(
    "--subnet",
    default="",
    metavar="ID",
    help="Subnet of the build instance [default: the default VPC].",
)
@click.option(
    "--security-group", default="", metavar="ID", help="Security group of the build instance."
)
@click.option("--json", "as_json", is_flag=True, help="Print JSON instead of YAML.")
def image(
    packages: tuple[str, ...],
    key_files: tuple[Any, ...],
    *,
    subnet: str,
    security_group: str,
    as_json: bool,
    **options: Any,
) -> None:
    """Print a CloudFormation template that builds an image with Stead preinstalled.

    New hosts start faster from such an image. This command creates nothing. EC2 Image Builder
    builds the image when you deploy the template.

    \b
    Example:
      stead aws image --archive s3://acme-stead/stead-0.6.0-x86_64-linux-HEX.tar.gz \\
          --sha256 HEX > image.yaml
      aws cloudformation deploy --stack-name stead-image --template-file image.yaml \\
          --capabilities CAPABILITY_IAM
      stead aws template --image /stead/prod/image --url https://depot.example.org \\
          --service acme/web > fleet.yaml
    """
    keys = tuple(map(read_public_key, key_files))
    if not keys:
        keys = find_origin_keys([Ident.parse(package) for package in packages])
    fleet = Fleet(port=0, origin_keys=keys, **options)  # Port 0 means no load balancer.
    template = build_image_template(
        ImagePlan(fleet=fleet, packages=packages, subnet=subnet, security_group=security_group)
    )
    if as_json:
        show_json(template)
        return
    with standard_output() as out:
        out.write(render_yaml(template))
