"""The `stead aws template` command.

It prints a template for a fleet of hosts, or compares that template with a running stack. The hosts
form a ring and install packages from a depot. A package is signed with a key of its origin, which
is its publisher's namespace.
"""

from __future__ import annotations

import os
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Any, Final

import click
from click.core import ParameterSource

from hart.ident import Ident
from hart.installed.tree import InstalledTree
from hart.keys.cache import KeyCache, KeyKind, PublicSigningKey, parse_key
from hart.root import Root
from hart.toml import dumps, loads
from stead.aws.fleet_roles import add_roles
from stead.aws.image_glibc import check_image_glibc
from stead.aws.stack_update import TEMPLATE_MAX, preview_changes
from stead.aws.template.change_set_effects import read_changes
from stead.aws.template.elements import Template
from stead.aws.template.options import Fleet
from stead.aws.template.service_roles import add_service_roles
from stead.aws.template.stack import build_fleet_template
from stead.aws.template.terraform.module import render_module
from stead.aws.template.yaml_text import render_yaml
from stead.environments import ENVIRONMENT_VARIABLE
from stead.files.env_option import Selector
from stead.files.fleet_file import FleetFile, is_fleet_file, parse_fleet_file
from steadlib.cli import declare
from steadlib.cli.console import format_json, show_rows, standard_output, warn
from steadlib.cli.file_arguments import read_argument_text
from steadlib.cli.invocation import get_invocation
from steadlib.cli.sections import COMMON_SECTION, OTHER_SECTION, option_spec, with_options
from steadlib.clouds.aws.client import with_aws
from steadlib.errors import TrustError, UsageError
from steadlib.limits import HOST_FILE_MAX, KEY_TEXT_MAX
from steadlib.text import decode_text
from supervisor.features.clouds.aws.permissions import load_permissions
from supervisor.model.host_file.host_plan import DesiredHost, parse
from supervisor.model.lock.operator_list import matches_any
from supervisor.model.lock.operators_file import FILE_MAX, OPEN_GROUPS_KEYWORD, parse_operators

TEMPLATE_OPTIONS: Final = {
    COMMON_SECTION: (
        option_spec(
            "--archive",
            default="",
            metavar="URL",
            help=(
                "Release archive (from make release) that hosts install, at https://… or "
                "s3://BUCKET/KEY. The hosts' role is granted read access."
            ),
        ),
        option_spec(
            "--sha256",
            "archive_sha256",
            default="",
            metavar="HEX",
            help="SHA-256 checksum of the archive, which hosts verify.",
        ),
        option_spec(
            "--wheel",
            default="",
            metavar="URL",
            help=(
                "Install a wheel instead of the archive, from https://… or s3://BUCKET/KEY.whl. "
                "Each new host downloads Python from conda-forge, and the dependencies from a "
                "package index."
            ),
        ),
        option_spec(
            "--ring",
            default="prod",
            metavar="NAME",
            help="Name of the ring, also used as the hosts' `ring` tag [default: prod].",
        ),
        option_spec(
            "--ring-fingerprint",
            "fingerprint",
            default="",
            metavar="HEX",
            help=(
                "Fingerprint of an existing ring whose join rules admit the hosts' role [default: "
                "use the key in Parameter Store at /stead/RING/ring-key]."
            ),
        ),
        option_spec(
            "--service",
            "services",
            multiple=True,
            metavar="ORIGIN/NAME",
            help=(
                "Service to load on each host. The first service receives the load balancer's "
                "requests [default: none]."
            ),
        ),
        option_spec(
            "--operators",
            "operators_file",
            type=click.Path(exists=True, dir_okay=False),
            metavar="FILE",
            help="Lock the ring for the operators in this file; see stead ring lock [default: no].",
        ),
        option_spec(
            "--file",
            "host_file",
            type=click.File("rb"),
            metavar="FILE",
            help=(
                "Fleet file, whose AWS roles each get an Auto Scaling group, or host file to apply "
                "on each host. Every user on a host can read a host file, so omit secrets."
            ),
        ),
        option_spec(
            "--origin-key",
            "key_files",
            multiple=True,
            type=click.File("rb"),
            metavar="FILE",
            help=(
                "Public key for verifying packages. Can be repeated [default: "
                "the keys of the services' origins in the key cache]."
            ),
        ),
    ),
    "Hosts": (
        option_spec(
            "--hosts",
            type=click.IntRange(0, 1024),
            default=3,
            metavar="N",
            help="Number of hosts [default: 3].",
        ),
        option_spec(
            "--zones",
            type=click.IntRange(2, 3),
            default=3,
            help=(
                "Number of availability zones in a new VPC. Some regions have only two [default: "
                "3]."
            ),
        ),
        option_spec(
            "--scale-cpu",
            type=click.IntRange(0, 100),
            default=0,
            metavar="PERCENT",
            help=(
                "Target CPU utilization. Hosts are added above it and removed below it [default: "
                "a fixed number of hosts]."
            ),
        ),
        option_spec(
            "--warm-pool",
            type=click.IntRange(0, 1024),
            default=0,
            metavar="N",
            help="Number of stopped hosts to keep in a warm pool [default: 0].",
        ),
        option_spec(
            "--max-age",
            "max_age_days",
            type=click.IntRange(0, 365),
            default=0,
            metavar="DAYS",
            help="Replace hosts that are older than DAYS [default: never].",
        ),
        option_spec(
            "--arch",
            type=click.Choice(["x86-64", "arm64"]),
            default="x86-64",
            help="CPU architecture. Use arm64 for Graviton [default: x86-64].",
        ),
        option_spec(
            "--image",
            default="amazon-linux",
            metavar="SYSTEM|AMI|PARAMETER",
            help=(
                "Host image: amazon-linux, ubuntu, or an image built by stead aws image (ami-… or "
                "/stead/RING/image) [default: amazon-linux]."
            ),
        ),
        option_spec(
            "--instance-type",
            default="",
            metavar="TYPE",
            help="EC2 instance type [default: t3.small, or t4g.small for arm64].",
        ),
        option_spec(
            "--service-role",
            "service_roles",
            multiple=True,
            metavar="SERVICE[=POLICY]",
            help=(
                "Isolate a service and create an IAM role that only this service can use, with the "
                "managed policy whose ARN is POLICY. Can be repeated [default: none]."
            ),
        ),
        option_spec(
            "--services-use-role",
            is_flag=True,
            help=(
                "Let services that are not isolated use the hosts' IAM role with all its "
                "permissions. Prefer --service-role [default: only root can use the role]."
            ),
        ),
        option_spec(
            "--ssh",
            default="",
            metavar="RANGE",
            help=(
                "Allow SSH (port 22) from this CIDR range, such as 203.0.113.0/24 [default: none]."
            ),
        ),
        option_spec(
            "--no-session-manager",
            "session_manager",
            flag_value=False,
            default=True,
            help="Omit the IAM permissions for logging in through AWS Session Manager.",
        ),
    ),
    "Load balancer": (
        option_spec(
            "--port",
            type=click.IntRange(0, 65535),
            default=8080,
            metavar="PORT",
            help="Port of the application. Use 0 to omit the load balancer [default: 8080].",
        ),
        option_spec(
            "--health-path",
            default="/",
            metavar="PATH",
            help=(
                "Path for the load balancer's health checks. Status 200 means healthy [default: /]."
            ),
        ),
        option_spec(
            "--certificate",
            default="",
            metavar="ARN",
            help="TLS certificate for HTTPS [default: plain HTTP].",
        ),
        option_spec(
            "--listener",
            default="",
            metavar="ARN",
            help=(
                "Receive requests from this listener of an existing load balancer [default: "
                "create a load balancer]."
            ),
        ),
        option_spec(
            "--listener-host",
            "listener_hosts",
            multiple=True,
            metavar="NAME",
            help=(
                "Forward only requests for this hostname. Can be repeated [default: all requests]."
            ),
        ),
        option_spec(
            "--listener-priority",
            type=click.IntRange(1, 50_000),
            default=100,
            metavar="N",
            help=(
                "Priority of the listener rule, which must be unique within the listener [default: "
                "100]."
            ),
        ),
        option_spec(
            "--target-group",
            "existing_target_group",
            default="",
            metavar="ARN",
            help=(
                "Register the service in this existing target group [default: "
                "create a target group]."
            ),
        ),
        option_spec(
            "--balancer-source",
            default="",
            metavar="GROUP|RANGE",
            help=(
                "Security group of the existing load balancer, or a CIDR range, that may connect "
                "to the port."
            ),
        ),
    ),
    "Network and depot": (
        option_spec(
            "--nat-gateways",
            type=click.IntRange(0, 3),
            default=0,
            metavar="N",
            help=(
                "Give hosts in a new VPC no public address, and route their traffic through NAT "
                "gateways: 1, or one per zone [default: 0]."
            ),
        ),
        option_spec(
            "--vpc-endpoints",
            is_flag=True,
            help=(
                "Give hosts in a new VPC no public address, and create VPC endpoints for the AWS "
                "APIs that they need. Package indexes are then unreachable."
            ),
        ),
        option_spec(
            "--endpoint",
            "more_endpoints",
            multiple=True,
            type=click.Choice(["monitoring", "secretsmanager", "ssm", "sts"]),
            help=(
                "Additional VPC endpoint, for rollout alarms, secrets or stead aws doctor. "
                "Can be repeated [default: none]."
            ),
        ),
        option_spec(
            "--cloudwatch",
            is_flag=True,
            help="Send logs, decisions and metrics to a CloudWatch log group.",
        ),
        option_spec(
            "--log-group",
            "existing_log_group",
            default="",
            metavar="NAME",
            help="Existing log group for --cloudwatch [default: create /stead/RING].",
        ),
        option_spec(
            "--notify",
            multiple=True,
            metavar="eventbridge[:BUS]",
            help="Send the ring's events to this EventBridge bus. Can be repeated [default: none].",
        ),
        option_spec(
            "--member-role",
            "member_roles",
            multiple=True,
            metavar="ARN",
            help=(
                "Also discover ring members in the account of this IAM role. "
                "Can be repeated [default: this account only]."
            ),
        ),
        option_spec(
            "--vpc", default="", metavar="ID", help="Existing VPC to use [default: create a VPC]."
        ),
        option_spec(
            "--subnet",
            "subnets",
            multiple=True,
            metavar="ID",
            help="Subnet of the existing VPC for the hosts and the load balancer. Can be repeated.",
        ),
        option_spec(
            "--dns-zone",
            default="",
            metavar="ID",
            help=(
                "Route 53 hosted zone in which hosts may register services, directly or through "
                "Cloud Map [default: none]."
            ),
        ),
        option_spec(
            "--dns-namespace",
            is_flag=True,
            help="Treat --dns-zone as the hosted zone of a Cloud Map namespace.",
        ),
        option_spec(
            "-u",
            "--url",
            "depot_url",
            default="",
            metavar="URL",
            help="URL of the depot that the hosts install packages from. See also --depot.",
        ),
        option_spec(
            "--token",
            "depot_token",
            type=click.Choice(["aws-sts"]),
            help=(
                "Let hosts read private packages and report their releases with their IAM role. "
                "Allow the role with stead depot aws-role [default: public packages only]."
            ),
        ),
        option_spec(
            "--depot",
            "depot_image",
            default="",
            metavar="AMI",
            help="Create a depot host with an EBS volume from this AMI [default: none].",
        ),
        option_spec(
            "--depot-bucket", is_flag=True, help="Store the depot's packages in an S3 bucket."
        ),
        option_spec(
            "--depot-database",
            is_flag=True,
            help=(
                "Also store the depot's catalog in RDS for PostgreSQL, so that the depot host can "
                "be replaced."
            ),
        ),
    ),
}


@declare.command(
    "aws template",
    "Print a CloudFormation template for a fleet of hosts",
    last_section=OTHER_SECTION,
)
@with_options(TEMPLATE_OPTIONS)
@click.option("--json", "as_json", is_flag=True, help="Same as --format json.")
@click.option(
    "--format",
    "format_",
    type=click.Choice(["yaml", "json", "terraform"]),
    default="yaml",
    help=(
        "Output format: CloudFormation (yaml or json), or an equivalent Terraform module [default: "
        "yaml]."
    ),
)
@click.option(
    "--compare",
    "stack_name",
    default="",
    metavar="STACK",
    help="Show what the template would change in this running stack.",
)
def template(
    host_file: Any,
    services: tuple[str, ...],
    key_files: tuple[Any, ...],
    *,
    as_json: bool,
    format_: str,
    stack_name: str,
    **options: Any,
) -> None:
    """Print a CloudFormation or Terraform template for a fleet of hosts.

    The template defines the network, hosts, load balancer, security groups and IAM roles. This
    command creates nothing, and contacts AWS only with --compare. See
    docs/reference/aws-template.md for what the stack contains and costs.

    \b
    Example:
      stead aws template --archive s3://acme-stead/stead-0.6.0-x86_64-linux-HEX.tar.gz \\
          --sha256 HEX --url https://depot.example.org --service acme/web > fleet.yaml
      aws cloudformation deploy --stack-name fleet --template-file fleet.yaml \\
          --capabilities CAPABILITY_IAM
    """
    if as_json and format_ == "terraform":
        raise UsageError(
            "--json", "cannot be used with --format terraform", next="remove one of the two options"
        )
    fleet = build_fleet(host_file, services, key_files, options)
    document = build_fleet_template(fleet, load_permissions())
    if stack_name and format_ == "terraform":
        raise UsageError(
            "--compare", "only works with CloudFormation stacks", next="terraform plan"
        )
    if stack_name:
        show_changes(stack_name, document, as_json=as_json or format_ == "json")
        return
    if format_ == "terraform":
        text = render_module(document, fleet.ring)
    else:
        is_json = as_json or format_ == "json"
        text = format_json(document, indent=2) + "\n" if is_json else render_yaml(document)
        _warn_about_size(text)
    with standard_output() as out:
        out.write(text)


def _warn_about_size(text: str) -> None:
    if (size := len(text.encode())) > TEMPLATE_MAX:
        warn(
            f"the template is {size} bytes, but CloudFormation accepts more than {TEMPLATE_MAX} "
            "only from S3; next: add --s3-bucket BUCKET to aws cloudformation deploy"
        )


def show_changes(name: str, template: Template, *, as_json: bool) -> None:
    """Print the changes that deploying the template would make to a stack."""
    changes = with_aws(
        lambda aws: preview_changes(aws, name, render_yaml(template), template["Parameters"])
    )
    rows = [change.to_row() for change in read_changes(changes)]
    show_rows(
        rows,
        ("resource", "change", "interrupts", "properties"),
        as_json=as_json,
        empty_message=f"the template makes no changes to stack {name}",
    )


def build_fleet(
    host_file: Any, services: tuple[str, ...], key_files: tuple[Any, ...], options: dict[str, Any]
) -> Fleet:
    """Build a Fleet from the command's options, and warn about missing settings."""
    file_text = (
        decode_text(host_file.read(), subject=host_file.name) if host_file is not None else ""
    )
    operators_file = options.pop("operators_file")
    role_options = options.pop("service_roles")
    # Click passes None if --token is omitted, but Fleet expects a string.
    options["depot_token"] = options["depot_token"] or ""
    fleet = Fleet(**options)
    source = host_file.name if host_file is not None else ""
    document = loads(file_text, thing=f"--file {source}", limit=HOST_FILE_MAX)
    if is_fleet_file(document):
        selector = get_invocation().environment or os.environ.get(ENVIRONMENT_VARIABLE, "")
        environment = Selector.parse(selector).environment
        file = parse_fleet_file(document, source, environment)
        _refuse_declared_options(file, fleet)
        fleet = add_roles(fleet, file)
        _warn_about_missing_settings(fleet, has_file=False)
        if operators_file:  # No group is opened, because `stead apply` arranges the permits.
            operators = render_operators(operators_file, fleet, parse("", thing=source))
            fleet = replace(fleet, operators=operators)
        return fleet
    # Each host applies the contents of --file, followed by one table for each --service.
    service_tables = [
        render_service_table(ident, fleet, is_first=ident == services[0]) for ident in services
    ]
    sections = [file_text, *service_tables] if file_text else service_tables
    fleet = replace(fleet, host_file="\n".join(sections))
    # Parse the file now, so that an error appears here instead of on every host.
    desired = parse(
        fleet.host_file, thing=f"--file {host_file.name}" if host_file is not None else "--service"
    )
    fleet = add_service_roles(fleet, role_options, desired.services)
    packages = [spec.ident for spec in desired.services.values()]
    _check_depot(fleet, [spec.ident for spec in desired.services.values() if not spec.url])
    check_image_glibc(fleet, packages, Root.choose(option=None, environ=os.environ))
    _warn_about_missing_settings(fleet, has_file=bool(file_text))
    origin_keys = tuple(map(read_public_key, key_files))
    if not origin_keys:
        origin_keys = find_origin_keys(packages)
    operators = render_operators(operators_file, fleet, desired) if operators_file else ""
    return replace(fleet, origin_keys=origin_keys, operators=operators)


def _refuse_declared_options(file: FleetFile, fleet: Fleet) -> None:
    """Raise UsageError for an option whose setting belongs in the fleet file."""
    replacements = {
        "services": ("--service", "add a [service.NAME] table"),
        "service_roles": ("--service-role", "set service_roles in the role's aws table"),
        "key_files": ("--origin-key", "set origin_keys in [fleet]"),
        "depot_url": ("--url", "set depot in [fleet]"),
    }
    if fleet.ring != file.name:
        replacements["ring"] = ("--ring", "set name in [fleet]")
    for parameter, (option, advice) in replacements.items():
        source = click.get_current_context().get_parameter_source(parameter)
        if source is ParameterSource.COMMANDLINE:
            raise UsageError(option, "cannot be used with a fleet file", next=advice)


def render_operators(path: str, fleet: Fleet, desired: DesiredHost) -> str:
    """Return the operators file for the hosts, or raise UsageError if they could not start."""
    text = read_argument_text(path, limit=FILE_MAX)
    operators = parse_operators(text, path)
    if desired.config or desired.entries:
        raise UsageError(
            "--operators",
            "cannot be used with a configuration in --file, which no operator would have signed",
            next="remove it from the file, and run stead config apply after the hosts have started",
        )
    lines = text.splitlines()
    # The first hosts of a new ring have nobody who could permit them.
    groups = sorted(str(spec.service_group) for spec in desired.services.values())
    closed = [
        group
        for group in groups
        if fleet.fingerprint or matches_any(group, operators.closed_groups or ())
    ]
    if opened := [group for group in groups if group not in closed]:
        lines.append(f"{OPEN_GROUPS_KEYWORD} {' '.join(opened)}")
    for group in closed:
        if not matches_any(group, operators.open_groups):
            warn(
                f"new hosts enter service only if the reader rules of {group} name their role; "
                f"next: stead config secret-readers {group} --rules FILE"
            )
    return "".join(f"{line}\n" for line in lines)


def _check_depot(fleet: Fleet, packages: Sequence[Ident]) -> None:
    """Raise UsageError if hosts cannot get these packages, whose services name no depot."""
    if fleet.depot_address or not packages:
        return
    advice = "pass --url URL for an existing depot, or --depot AMI to create one"
    if not fleet.custom_image:
        raise UsageError(
            str(packages[0]), "cannot be installed, because the hosts have no depot", next=advice
        )
    warn(f"the hosts have no depot, so they can run only packages in the image; next: {advice}")


def _warn_about_missing_settings(fleet: Fleet, *, has_file: bool) -> None:
    if has_file and fleet.port and fleet.load_balancer not in fleet.host_file:
        warn(
            "no service will receive requests from the load balancer: "
            f'none has load_balancers = ["{fleet.load_balancer}"]'
        )
    if fleet.services_use_role:
        warn(
            "with --services-use-role, every service that is not isolated can read the ring key "
            "and all secrets, and can assume the roles of other services; next: use "
            "--service-role SERVICE=POLICY instead"
        )
    if fleet.wheel and fleet.vpc_endpoints and not fleet.nat_gateways:
        warn(
            "hosts cannot reach a package index to install the dependencies of --wheel; next: "
            "use --archive, which includes them"
        )


def read_public_key(file: Any) -> str:
    """Return the text of an origin's public key file.

    Raise TrustError if the file contains another kind of key.
    """
    key = parse_key(file.read(KEY_TEXT_MAX + 1), thing=file.name)
    if not isinstance(key, PublicSigningKey):
        raise TrustError(
            file.name,
            "is not the public key of an origin",
            next="stead origin key export ORIGIN > ORIGIN.pub",
        )
    return key.text()


def find_origin_keys(packages: Sequence[Ident]) -> tuple[str, ...]:
    """Return the locally known public keys for the packages and their dependencies."""
    root = Root.choose(option=None, environ=os.environ)
    tree = InstalledTree(root)
    cache = KeyCache.choose(root, os.environ)
    installed = [package for ident in packages if (package := tree.find(ident)) is not None]
    origins = {ident.origin for ident in packages}
    for installed_package in installed:
        origins.update(dependency.origin for dependency in installed_package.metadata.tdeps)
    keys = list[PublicSigningKey]()
    for entry in cache.list():
        if entry.kind is KeyKind.SIGNING_PUBLIC and entry.key.name in origins:
            with suppress(TrustError):  # Skip revoked keys.
                keys.append(cache.public(entry.key))
    for origin in sorted(origins - {public.key.name for public in keys}):
        cause = (
            f"{cache.path} has no public key of {origin}, so the hosts will not install its "
            "packages"
        )
        warn(f"{cause}; next: stead origin key download {origin}, or --origin-key FILE")
    return tuple(public.text() for public in keys)


def render_service_table(ident: str, fleet: Fleet, *, is_first: bool) -> str:
    """Return the TOML table that declares a service in the host file.

    Raise FormatError if the ident is invalid.
    """
    spec: dict[str, object] = {"ident": ident, "update_strategy": "rolling"}
    if is_first and fleet.port:
        spec["load_balancers"] = [fleet.load_balancer]
    return dumps({"service": {Ident.parse(ident).name: spec}})
