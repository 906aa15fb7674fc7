"""The options of the CloudFormation template, with their defaults and their validation.

A fleet is the EC2 hosts of one ring, together with their network and load balancer. It may include
a depot.

`stead aws template` fills `Fleet` from its command line, and `stead apply` from a fleet file. Only
the latter sets `own_stack`. A *role* of a fleet file, such as `web`, gets its own Auto Scaling
*group*, and `list_groups` returns a copy of the options for each.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from ipaddress import IPv4Network
from typing import Any, Final

from msgspec import Struct

from depot.routes import DEFAULT_PORT as DEPOT_PORT
from stead.aws.template.stack_record import StackSettings
from stead.files.aws_roles import DEFAULT_HOSTS, AwsRole
from steadlib.errors import UsageError
from supervisor.model.spec.spec import ROLE_ARN

# Every host has this tag. The join source `ec2:tag:ring=NAME` and the IAM conditions rely on
# it.
RING_TAG: Final = "ring"
# The path prefix in Parameter Store, as in /stead/RING/ring-key.
PARAMETER_PREFIX: Final = "/stead"
# The supervisor completes both of these Auto Scaling lifecycle hooks.
LAUNCH_HOOK: Final = "stead-launching"
TERMINATE_HOOK: Final = "stead-terminating"
HEALTH_PORT: Final = 9631  # The supervisor's HTTP gateway.
DISK_GIB: Final = 20
# The ring's name is the prefix of a target group name, which is limited to 32 characters.
RING_NAME: Final = re.compile(r"[A-Za-z0-9](?:[A-Za-z0-9-]{0,24}[A-Za-z0-9])?")
# Text that a shell does not interpret.
SHELL_SAFE: Final = re.compile(r"[\w./:@#%?=&+,~*-]+", re.ASCII)
# For example, `arn:aws:iam::aws:policy/AmazonS3ReadOnlyAccess`.
POLICY_ARN: Final = re.compile(r"arn:[\w-]+:iam::(?:[0-9]{12}|aws):policy/[\w+=,.@/-]+", re.ASCII)
EVENTBRIDGE_TARGET: Final = re.compile(r"eventbridge(?::[\w./:-]+)?", re.ASCII)
FINGERPRINT: Final = re.compile(r"[0-9a-f]{32,64}")
LISTENER_ARN: Final = re.compile(
    r"arn:[\w-]+:elasticloadbalancing:[\w-]+:[0-9]{12}:listener/app/[\w/-]+", re.ASCII
)
TARGET_GROUP_ARN: Final = re.compile(
    r"arn:[\w-]+:elasticloadbalancing:[\w-]+:[0-9]{12}:targetgroup/[\w/-]+", re.ASCII
)
SECURITY_GROUP: Final = re.compile(r"sg-[0-9a-f]+")
DEFAULT_LISTENER_PRIORITY: Final = 100  # The default priority of the rule in an existing listener.
LOG_GROUP: Final = re.compile(r"[\w./#-]{1,512}", re.ASCII)
# For example, `s3://bucket/stead.whl` and `s3://bucket/stead.tar.gz`. The two groups are the bucket
# and the key.
S3_WHEEL: Final = re.compile(r"s3://([a-z0-9][a-z0-9.-]{1,61}[a-z0-9])/([\w./+-]+\.whl)", re.ASCII)
S3_ARCHIVE: Final = re.compile(r"s3://([a-z0-9][a-z0-9.-]{1,61}[a-z0-9])/([\w./-]+)", re.ASCII)
# An AMI ID, or the name of an SSM parameter such as `/stead/prod/image`.
CUSTOM_IMAGE: Final = re.compile(r"ami-[0-9a-f]+|/[\w./-]+", re.ASCII)
SHA256: Final = re.compile(r"[0-9a-f]{64}")
# Maps the target in an archive's file name to the value of --arch.
ARCH_BY_TARGET: Final = {"x86_64-linux": "x86-64", "aarch64-linux": "arm64"}


class Image(Struct, frozen=True, kw_only=True):
    """A supported operating system image.

    `parameter` is the SSM parameter in which AWS publishes the current AMI, with {} as a
    placeholder for the architecture.
    """

    parameter: str
    x86_64: str  # The spelling of each architecture in `parameter`.
    arm64: str
    ca_bundle: str  # The file with the certificate authorities that the system trusts.
    root_device: str  # The device name of the root volume.
    glibc: str
    user: str  # The user who may use sudo.

    def name_parameter(self, arch: str) -> str:
        return self.parameter.format(self.arm64 if arch == "arm64" else self.x86_64)


IMAGES: Final = {
    "amazon-linux": Image(
        parameter="/aws/service/ami-amazon-linux-latest/al2023-ami-kernel-default-{}",
        x86_64="x86_64",
        arm64="arm64",
        ca_bundle="/etc/pki/tls/certs/ca-bundle.crt",
        root_device="/dev/xvda",
        glibc="2.34",
        user="ec2-user",
    ),
    "ubuntu": Image(
        parameter="/aws/service/canonical/ubuntu/server/24.04/stable/current/{}/hvm/ebs-gp3/ami-id",
        x86_64="amd64",
        arm64="arm64",
        ca_bundle="/etc/ssl/certs/ca-certificates.crt",
        root_device="/dev/sda1",
        glibc="2.39",
        user="ubuntu",
    ),
}
DEFAULT_INSTANCE_TYPES: Final = {"x86-64": "t3.small", "arm64": "t4g.small"}


def find_arch(instance_type: str) -> str:
    """Return the value of --arch that an instance type needs, or "" if its name does not say."""
    # A `g` after the generation marks Graviton, except for the first family, a1.
    if family := re.match(r"(a1|[a-z]+\d+g[a-z]*)\.|[a-z]+\d+[a-z]*\.", instance_type):
        return "arm64" if family[1] else "x86-64"
    return ""


def is_download_url(url: str, s3_pattern: re.Pattern[str]) -> bool:
    """Return whether `url` is an HTTPS or S3 URL that is safe to use in a shell script."""
    if not SHELL_SAFE.fullmatch(url):
        return False
    return url.startswith("https://") or s3_pattern.fullmatch(url) is not None


@dataclass(frozen=True, slots=True, kw_only=True)
class Fleet:
    """The settings for the hosts of one ring and their supporting infrastructure.

    The constructor raises UsageError for values that the template cannot represent.
    """

    # An https:// URL or s3://BUCKET/KEY.whl. If empty, hosts install Stead from the archive.
    wheel: str = ""
    archive: str = ""  # An https:// URL or s3://BUCKET/KEY.
    archive_sha256: str = ""
    ring: str = "prod"
    # The fingerprint of an existing ring that admits hosts by IAM role. If empty, the ring key is
    # in Parameter Store.
    fingerprint: str = ""
    arch: str = "x86-64"
    # A key of IMAGES, the ID of an AMI with Stead, or an SSM parameter that holds such an ID.
    image: str = "amazon-linux"
    instance_type: str = ""
    hosts: int = DEFAULT_HOSTS
    leaving_hosts: int = 0  # Further hosts that may stay until `stead apply` removes them.
    disk_gib: int = DISK_GIB
    volume_gib: int = 0  # The size of each host's data volume, or 0 for none.
    zones: int = 3  # The number of availability zones in a new VPC.
    # The number of NAT gateways in a new VPC. Without gateways or VPC endpoints, hosts have public
    # addresses.
    nat_gateways: int = 0
    vpc_endpoints: bool = False  # Whether hosts in a new VPC reach AWS through VPC endpoints.
    # Endpoints for additional services that operators plan to use.
    more_endpoints: tuple[str, ...] = ()
    scale_cpu: int = 0  # The target CPU utilization in percent, or 0 for a fixed number of hosts.
    warm_pool: int = 0  # The number of stopped hosts that are kept ready to start.
    max_age_days: int = 0  # The maximum lifetime of a host, or 0 for no limit.
    # The ARNs of roles in other accounts where hosts look for ring members.
    member_roles: tuple[str, ...] = ()
    services_use_role: bool = False  # Whether users other than root may use the IAM role.
    # Maps each service for which the stack creates a role to the ARNs of the role's policies.
    service_roles: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    # The ARNs of the existing roles that services in the host file have.
    existing_service_roles: tuple[str, ...] = ()
    cloudwatch: bool = False  # Whether to send logs, decisions and metrics to a log group.
    existing_log_group: str = ""  # A log group name. If empty, the stack creates a group.
    # The destinations of the ring's events, as `eventbridge` or `eventbridge:BUS`.
    notify: tuple[str, ...] = ()
    port: int = 8080  # The application's port, or 0 for no load balancer.
    health_path: str = "/"
    certificate: str = ""  # A certificate ARN, or empty for plain HTTP.
    # The ARN of an existing listener. If empty, the stack creates a load balancer.
    listener: str = ""
    # The host names that the listener routes to the fleet, or empty for all names.
    listener_hosts: tuple[str, ...] = ()
    listener_priority: int = DEFAULT_LISTENER_PRIORITY
    existing_target_group: str = ""  # A target group ARN. If empty, the stack creates a group.
    # The security group or CIDR range from which an existing load balancer connects.
    balancer_source: str = ""
    dns_zone: str = ""  # The Route 53 zone in which hosts register services.
    dns_namespace: bool = False  # Whether `dns_zone` belongs to a Cloud Map namespace.
    vpc: str = ""  # The ID of an existing VPC. If empty, the stack creates one.
    subnets: tuple[str, ...] = ()
    ssh: str = ""  # The CIDR range that may connect to port 22.
    session_manager: bool = True  # Whether operators can log in through Session Manager.
    depot_url: str = ""
    depot_token: str = ""  # "aws-sts" if hosts authenticate to the depot with their IAM role.
    depot_image: str = ""  # The AMI of the depot host, or empty for no depot host.
    depot_bucket: bool = False  # Whether the depot stores packages in S3.
    depot_database: bool = False  # Whether the depot stores its catalog in RDS.
    host_file: str = ""  # The contents of the file for `stead apply`.
    operators: str = ""  # The contents of the file for `stead sup run --operators`.
    # The public keys that verify the services' packages, as text.
    origin_keys: tuple[str, ...] = ()
    roles: tuple[AwsRole, ...] = ()  # The roles of a fleet file.
    role: AwsRole | None = None  # It is set in the results of `list_groups`.
    own_stack: StackSettings | None = None  # It is set if `stead apply` manages the stack.

    def __post_init__(self) -> None:
        if not RING_NAME.fullmatch(self.ring):
            raise UsageError(
                f"--ring {self.ring}", "must be at most 26 letters, digits and hyphens"
            )
        self._check_install_source()
        self._check_network()
        self._check_depot()
        self._check_discovery()
        self._check_notify()
        self._check_addresses()
        self._check_log_group()
        self._check_balancer()
        self._check_existing_balancer()
        self._check_instance_types()
        self._check_storage()

    def _check_storage(self) -> None:
        subject, advice = f"the role {self.host_label}", "remove that setting or volume_gib"
        if self.custom_image and self.disk_gib != DISK_GIB:
            cause = "has disk_gib, but a custom image determines the size of its disk"
            raise UsageError(subject, cause, next="use volume_gib, or build a larger image")
        if not self.volume_gib:
            return
        if self.vpc:
            raise UsageError(subject, "cannot have volumes in an existing VPC", next=advice)
        if self.scale_cpu or self.warm_pool:
            cause = "has volumes, so it can have neither scale_cpu nor a warm pool"
            raise UsageError(subject, cause, next=advice)
        if self.hosts > self.zones:
            cause = f"has volumes and {self.hosts} hosts, but each zone has only one volume"
            advice = f"set hosts to at most {self.zones}, and add another role for more"
            raise UsageError(subject, cause, next=advice)

    def _check_instance_types(self) -> None:
        for role in self.roles:
            if (arch := find_arch(role.instance_type)) not in ("", self.arch):
                other = "give all roles types of one architecture"
                raise UsageError(
                    f"instance type {role.instance_type} of the role {role.name}",
                    f"is {arch}, but the hosts are {self.arch}",
                    next=other if self.own_stack else f"choose another type, or pass --arch {arch}",
                )

    def _check_discovery(self) -> None:
        """Check the options by which hosts find their ring and register services in DNS."""
        if self.fingerprint and not FINGERPRINT.fullmatch(self.fingerprint):
            raise UsageError(
                f"--ring-fingerprint {self.fingerprint}",
                "is not a valid fingerprint",
                next="run stead ring join-rules show on a ring member",
            )
        if self.dns_zone and not self.dns_zone.isalnum():
            raise UsageError(
                f"--dns-zone {self.dns_zone}",
                "is not a hosted zone ID",
                next="aws route53 list-hosted-zones",
            )
        if self.dns_namespace and not self.dns_zone:
            hint = (
                "aws servicediscovery get-namespace --id ID --query "
                "Namespace.Properties.DnsProperties.HostedZoneId"
            )
            raise UsageError(
                "--dns-namespace", "requires --dns-zone with the namespace's hosted zone", next=hint
            )
        if invalid := next((arn for arn in self.member_roles if not ROLE_ARN.fullmatch(arn)), None):
            raise UsageError(
                f"--member-role {invalid}",
                "is not an IAM role ARN",
                next="use an ARN such as arn:aws:iam::123456789012:role/members",
            )

    def _check_notify(self) -> None:
        if invalid := next(
            (target for target in self.notify if not EVENTBRIDGE_TARGET.fullmatch(target)), None
        ):
            cause = (
                "must be eventbridge or eventbridge:BUS; other targets need a secret, which cannot "
                "be stored in a template"
            )
            raise UsageError(
                f"--notify {invalid}", cause, next="forward the events with an EventBridge rule"
            )

    def _check_addresses(self) -> None:
        if self.ssh and not is_cidr_range(self.ssh):
            raise UsageError(
                f"--ssh {self.ssh}",
                "is not an IPv4 CIDR range",
                next="use a range such as --ssh 203.0.113.0/24",
            )
        if self.depot_url and not SHELL_SAFE.fullmatch(self.depot_url):
            raise UsageError(f"--url {self.depot_url!r}", "contains a shell metacharacter")

    def _check_log_group(self) -> None:
        if self.existing_log_group and not self.cloudwatch:
            raise UsageError(
                "--log-group",
                "requires --cloudwatch",
                next=f"pass --cloudwatch --log-group {self.log_group}",
            )
        if self.existing_log_group and not LOG_GROUP.fullmatch(self.existing_log_group):
            raise UsageError(
                f"--log-group {self.existing_log_group}",
                "is not a valid log group name",
                next="aws logs describe-log-groups",
            )

    def _check_install_source(self) -> None:
        if self.image not in IMAGES and not CUSTOM_IMAGE.fullmatch(self.image):
            raise UsageError(
                f"--image {self.image}",
                f"must be {', '.join(IMAGES)}, an AMI ID or a Parameter Store parameter",
            )
        if self.custom_image and self.wheel:
            raise UsageError(
                "--wheel",
                "requires --image amazon-linux or --image ubuntu",
                next="use --archive, or omit both options if the image includes Stead",
            )
        if not self.archive and not self.wheel and not self.custom_image:
            raise UsageError(
                "--archive",
                "is required to install Stead on the hosts",
                next="run make release, then pass --archive URL --sha256 HEX",
            )
        if self.archive and self.wheel:
            raise UsageError(
                "--wheel", "cannot be used with --archive", next="remove one of the two options"
            )
        if self.archive_sha256 and not self.archive:
            raise UsageError("--sha256", "requires --archive")
        if self.wheel and not is_download_url(self.wheel, S3_WHEEL):
            raise UsageError(
                f"--wheel {self.wheel}",
                "is neither https://… nor s3://BUCKET/KEY.whl",
                next="see docs/reference/installation.md: Build the wheel",
            )
        if self.archive:
            self._check_archive()

    def _check_archive(self) -> None:
        if not is_download_url(self.archive, S3_ARCHIVE):
            raise UsageError(
                f"--archive {self.archive}", "is neither https://… nor s3://BUCKET/KEY"
            )
        if not SHA256.fullmatch(self.archive_sha256):
            raise UsageError(
                "--archive",
                "requires --sha256 with 64 hexadecimal digits",
                next="copy the checksum from the .sha256 file next to the archive",
            )
        for target, archive_arch in ARCH_BY_TARGET.items():
            if target in self.archive and archive_arch != self.arch:
                hint = f"pass --arch {archive_arch}, or set ARCHITECTURES for make release"
                raise UsageError(
                    f"--archive {self.archive}",
                    f"is built for {archive_arch}, but the hosts are {self.arch}",
                    next=hint,
                )

    def _check_network(self) -> None:
        if bool(self.vpc) != bool(self.subnets):
            raise UsageError("--vpc", "must be used together with --subnet")
        if self.vpc and self.creates_balancer and len(self.subnets) < 2:
            raise UsageError(
                "--subnet",
                "a load balancer requires two subnets in different availability zones",
                next="pass --subnet ID twice, or --port 0",
            )
        if self.nat_gateways and self.vpc:
            cause = "applies only to a new VPC and cannot be used with --vpc"
            raise UsageError(
                "--nat-gateways", cause, next="pass the VPC's private subnets with --subnet ID"
            )
        if self.nat_gateways > self.zones:
            cause = f"exceeds the number of zones ({self.zones})"
            raise UsageError(
                f"--nat-gateways {self.nat_gateways}", cause, next=f"--nat-gateways {self.zones}"
            )
        self._check_endpoints()

    def _check_endpoints(self) -> None:
        if self.more_endpoints and not self.vpc_endpoints:
            raise UsageError("--endpoint", "requires --vpc-endpoints", next="--vpc-endpoints")
        if not self.vpc_endpoints:
            return
        if self.vpc:
            cause = "applies only to a new VPC and cannot be used with --vpc"
            raise UsageError(
                "--vpc-endpoints",
                cause,
                next="see docs/reference/aws-template.md: Hosts without internet access",
            )
        if self.nat_gateways:
            return
        if self.wheel:
            cause = "requires a package index, which is not reachable through VPC endpoints"
            raise UsageError(
                "--wheel",
                cause,
                next="pass --archive s3://BUCKET/KEY --sha256 HEX, or --nat-gateways 1",
            )
        if self.archive and not self.archive.startswith("s3:"):
            cause = "is not reachable through VPC endpoints"
            raise UsageError(
                f"--archive {self.archive}", cause, next="use an s3://BUCKET/KEY in the same region"
            )
        if self.dns_zone:
            raise UsageError(
                "--dns-zone",
                "requires Route 53, which is not reachable through VPC endpoints",
                next="add --nat-gateways 1",
            )

    def _check_depot(self) -> None:
        if self.depot_image and self.depot_url:
            raise UsageError(
                "--depot",
                "creates a depot host and cannot be used with --url",
                next="remove one of the two options",
            )
        if self.depot_bucket and not self.depot_image:
            raise UsageError("--depot-bucket", "requires a depot host", next="add --depot AMI")
        if self.depot_database and not self.depot_bucket:
            raise UsageError(
                "--depot-database",
                "requires --depot-bucket, because packages stored on the depot host would be lost "
                "when the host is replaced",
            )
        if self.depot_database and self.vpc and len(self.subnets) < 2:
            raise UsageError(
                "--subnet",
                "a database requires two subnets in different availability zones",
                next="pass --subnet ID twice",
            )

    def _check_balancer(self) -> None:
        if self.certificate and not self.port:
            raise UsageError("--certificate", "requires a load balancer, which --port 0 omits")
        if self.certificate and not self.certificate.startswith("arn:"):
            raise UsageError(
                f"--certificate {self.certificate}",
                "is not an ARN",
                next="aws acm list-certificates",
            )
        if not self.health_path.startswith("/"):
            raise UsageError(
                f"--health-path {self.health_path}",
                "must start with /",
                next="use a path such as --health-path /health",
            )

    def _check_existing_balancer(self) -> None:
        option = "--target-group" if self.existing_target_group else "--listener"
        existing = self.listener or self.existing_target_group
        if self.listener and self.existing_target_group:
            raise UsageError(
                "--target-group",
                "cannot be used with --listener",
                next="omit --listener; an existing target group already has a listener",
            )
        has_custom_priority = self.listener_priority != DEFAULT_LISTENER_PRIORITY
        if (self.listener_hosts or has_custom_priority) and not self.listener:
            raise UsageError(
                "--listener-host and --listener-priority",
                "apply only to an existing listener",
                next="add --listener ARN",
            )
        if self.balancer_source and not existing:
            raise UsageError(
                "--balancer-source",
                "applies only to an existing load balancer",
                next="add --listener ARN or --target-group ARN",
            )
        if existing:
            self._check_listener_or_target_group(option)

    def _check_listener_or_target_group(self, option: str) -> None:
        """Check an existing listener or target group, which the user passed with `option`."""
        if not self.port:
            raise UsageError(
                option, "requires the application's port and cannot be used with --port 0"
            )
        if self.listener and not LISTENER_ARN.fullmatch(self.listener):
            cause = "is not the ARN of an Application Load Balancer listener"
            raise UsageError(
                f"{option} {self.listener}",
                cause,
                next=(
                    "aws elbv2 describe-listeners; for other load balancer types, use "
                    "--target-group ARN"
                ),
            )
        if self.existing_target_group and not TARGET_GROUP_ARN.fullmatch(
            self.existing_target_group
        ):
            raise UsageError(
                f"{option} {self.existing_target_group}",
                "is not a target group ARN",
                next="aws elbv2 describe-target-groups",
            )
        if not self.vpc:
            raise UsageError(option, "requires an existing VPC", next="add --vpc ID --subnet ID")
        source = self.balancer_source
        if not SECURITY_GROUP.fullmatch(source) and not is_cidr_range(source):
            cause = (
                "requires --balancer-source with the load balancer's security group or CIDR range"
            )
            raise UsageError(option, cause, next="aws elbv2 describe-load-balancers")
        if self.certificate:
            raise UsageError(
                "--certificate",
                "applies only to a new load balancer",
                next="aws elbv2 add-listener-certificates",
            )
        if self.existing_target_group and self.health_path != "/":
            raise UsageError(
                "--health-path",
                "applies only to a new target group",
                next="aws elbv2 modify-target-group",
            )

    def list_groups(self) -> list[Fleet]:
        """Return the settings of each Auto Scaling group of hosts."""
        return [self._apply_role(role) for role in self.roles] or [self]

    def _apply_role(self, role: AwsRole) -> Fleet:
        settings: dict[str, Any] = {
            **role.numbers,
            "instance_type": role.instance_type or self.instance_type,
            "existing_service_roles": role.service_roles,
        }
        return replace(self, role=role, **settings)

    def qualify(self, name: str) -> str:
        """Return the logical ID of something that each group has, such as `WebHostScaling`."""
        return self.role.id_prefix + name if self.role else name

    @property
    def host_label(self) -> str:
        return self.role.name if self.role else "host"

    @property
    def host_zones(self) -> int:
        """The number of zones in which the hosts of a group start."""
        return max(1, self.hosts + self.leaving_hosts) if self.volume_gib else self.zones

    @property
    def has_https(self) -> bool:
        return bool(self.certificate or (self.own_stack and self.own_stack.has_certificate))

    @property
    def creates_balancer(self) -> bool:
        return bool(self.port) and not self.listener and not self.existing_target_group

    @property
    def has_service_roles(self) -> bool:
        return bool(self.service_roles or self.existing_service_roles)

    @property
    def is_private(self) -> bool:
        """Whether the hosts are in private subnets, without public addresses."""
        return bool(self.nat_gateways) or self.vpc_endpoints

    @property
    def custom_image(self) -> str:
        return "" if self.image in IMAGES else self.image

    @property
    def os_image(self) -> Image:
        return IMAGES[self.image]

    @property
    def image_parameter(self) -> str:
        return self.os_image.name_parameter(self.arch)

    @property
    def target_group_name(self) -> str:
        """The name of the target group.

        The name includes the port, because CloudFormation cannot change a port in place and creates
        the new group before it deletes the old one.
        """
        return f"{self.ring}-{self.port}"

    @property
    def load_balancer(self) -> str:
        """The value for `stead svc load --load-balancer`."""
        if self.existing_target_group:
            return f"aws-target-group:{self.existing_target_group},port={self.port}"
        return f"aws-target-group:{self.target_group_name}"

    @property
    def depot_address(self) -> str:
        """The depot URL for hosts, with CloudFormation placeholders, or "" if there is none."""
        if not self.depot_image:
            return self.depot_url
        host = "${DepotBalancer.DNSName}" if self.depot_database else "${DepotRecord}"
        return f"http://{host}:{DEPOT_PORT}"

    @property
    def proves_identity(self) -> bool:
        """Whether hosts may depend on reader rules for their secrets and permits."""
        return bool(self.fingerprint or self.operators or self.roles)

    @property
    def snapshot_url(self) -> str:
        """The URL where hosts save the ring's state, or "" if they do not."""
        return "" if self.fingerprint else f"s3://${{RingBucket}}/{self.ring}.snapshot"

    @property
    def role_key_url(self) -> str:
        """The URL, without a suffix, of the key pair of this group's role, or ""."""
        has_key = self.role and self.snapshot_url
        return f"s3://${{RingBucket}}/roles/{self.host_label}" if has_key else ""

    @property
    def event_buses(self) -> list[str]:
        """The names or ARNs of the event buses that receive the ring's events."""
        return [target.partition(":")[2] or "default" for target in self.notify]

    @property
    def log_group(self) -> str:
        return self.existing_log_group or f"{PARAMETER_PREFIX}/{self.ring}"

    @property
    def ring_key_parameter(self) -> str:
        return name_ring_key_parameter(self.ring)


def name_ring_key_parameter(ring: str) -> str:
    return f"{PARAMETER_PREFIX}/{ring}/ring-key"


def is_cidr_range(text: str) -> bool:
    try:
        return bool(IPv4Network(text))
    except ValueError:
        return False


def build_tags(fleet: Fleet, name: str) -> list[dict[str, str]]:
    return [
        {"Key": "Name", "Value": f"{fleet.ring}-{name}"},
        {"Key": RING_TAG, "Value": fleet.ring},
    ]
