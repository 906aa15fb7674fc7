"""The settings of `stead sup run`, which the holder passes to every supervisor process.

This module defines the unit and bounds of each setting. The command line is their only source, so a
supervisor that the holder restarts behaves like the first one.

Secrets are never passed as arguments. The ring key is in the key cache, and the gateway token is in
the environment.
"""

from __future__ import annotations

import argparse
import re
import socket
from collections.abc import Callable, Sequence
from functools import partial
from ipaddress import ip_address
from operator import attrgetter
from pathlib import Path
from typing import Any, Final

from msgspec import Struct, field

from hart.root import Root
from steadlib.clouds.registry import Feature, find_cloud
from steadlib.errors import UsageError
from steadlib.http.loopback import is_loopback, parse_ip_literal
from steadlib.limits import UPDATE_PERIOD_MIN_S, UPDATE_PERIOD_S
from steadlib.version import VERSION
from supervisor.gossip.messages import Address
from supervisor.model.lifecycle.restart_backoff import RestartBackoff
from supervisor.model.secrets.source_rules import validate_permission

VERIFY_PERIOD_S: Final = 300.0  # The interval between drift checks.
VERIFY_PERIOD_MIN_S: Final = 1.0  # Each check reads every rendered file.
# The interval between reads of a secret. This costs 12 calls an hour and picks up a rotated
# password within minutes.
SECRET_PERIOD_S: Final = 300.0
SECRET_PERIOD_MIN_S: Final = 1.0
LOOPBACK = "127.0.0.1"
ALL_INTERFACES = "0.0.0.0"  # noqa: S104  used only with a ring key, which encrypts all traffic
GOSSIP_PORT = 9638  # The default ports are the same as Habitat's.
# This file exists in the ring's state directory while the supervisor runs with --operators.
LOCK_REQUIRED_FILE = "operators.required"
HTTP_PORT = 9631
# A CloudWatch log group, such as "/stead/prod".
LOG_GROUP_PATTERN = re.compile(r"[A-Za-z0-9._/#-]{1,512}")
# Matches "eventbridge", "eventbridge:BUS", an HTTP or HTTPS URL, or "exec:/PROGRAM".
NOTIFY_TARGET_PATTERN = re.compile(
    r"eventbridge(:[A-Za-z0-9._/:-]{1,1600})?|https?://[!-~]{1,2000}|exec:/[ -~]{1,1000}"
)
NAME_PATTERN = re.compile(r"[A-Za-z0-9._-]{0,64}")  # A host or zone name, which may be empty.


def parse_address(text: str, *, port: int, subject: str) -> Address:
    """Parse a listen address of the form `HOST`, `HOST:PORT`, `[V6]:PORT` or `:PORT`.

    HOST must be an IP address. Raise UsageError if the text is invalid.
    """
    if text.startswith("[") and text.endswith("]"):
        host, port_text = text, ""
    elif text.startswith("[") or text.count(":") == 1:
        host, _, port_text = text.rpartition(":")
    else:
        host, port_text = text, ""
    host = host.removeprefix("[").removesuffix("]")
    if not host and port_text:
        host = ALL_INTERFACES
    try:
        listen_host = str(parse_ip_literal(host) or "")
        listen_port = int(port_text) if port_text else port
    except ValueError:
        listen_host, listen_port = "", -1
    if not listen_host or not 0 <= listen_port <= 65535:
        raise UsageError(
            f"{subject} {text}",
            "is not a valid listen address",
            next=f"use an address such as 127.0.0.1:{port} or [::]:{port}",
        )
    return listen_host, listen_port


def check_name(subject: str, name: str) -> None:
    if not NAME_PATTERN.fullmatch(name):
        raise UsageError(
            f"{subject} {name!r}",
            "must consist of up to 64 letters, digits, dots, dashes and underscores",
        )


def check_programs(option: str, paths: Sequence[str]) -> None:
    for path in paths:
        if not path.startswith("/"):
            raise UsageError(
                f"{option} {path}",
                "is not an absolute path",
                next="use a path such as /usr/local/bin/acme-dns",
            )


def check_snapshot_url(url: str, ring: str) -> None:
    if not url:
        return
    is_object_url = re.fullmatch(r"\w+://[^/\s]+/\S*[^/\s]", url)  # For example, s3://bucket/key.
    scheme, _, _ = url.partition(":")
    if not is_object_url or not find_cloud(Feature.SNAPSHOTS, scheme):
        raise UsageError(
            f"--ring-snapshot {url}",
            "is not a valid object storage URL",
            next="use a URL such as s3://BUCKET/prod.snapshot",
        )
    if not ring:
        raise UsageError(
            "--ring-snapshot",
            "needs a ring key to encrypt the snapshot",
            next="stead ring key generate NAME",
        )


def format_listen_address(address: Address) -> str:
    host, port = address
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


class RingSettings(Struct, frozen=True, kw_only=True):
    """The settings for this host's membership in a ring.

    If `name` is empty, the ring has no key and is reachable only over loopback.

    If the operator did not choose the address (`listen_fixed` is false) and its port is in use, a
    free port is used instead. This applies only to loopback, because a host with a ring key must
    listen on the port that its firewall expects.
    """

    name: str = ""
    listen: Address = (LOOPBACK, GOSSIP_PORT)
    listen_fixed: bool = False
    peers: tuple[str, ...] = ()
    watch_file: str = ""  # A file that lists peer addresses.
    sources: tuple[str, ...] = ()  # Discovery sources, such as `dns:NAME` and `srv:NAME`.
    mdns: bool = True  # mDNS is used only if the ring has a key.
    preset: str = "lan"  # The kind of network, which selects the gossip timing.

    def __post_init__(self) -> None:
        host, port = self.listen
        if "%" in host:
            raise UsageError(
                f"ring at {format_listen_address(self.listen)}",
                "a link-local address is valid on only one interface and cannot be advertised to "
                "other hosts",
                next=f"listen on all addresses with --listen-gossip [::]:{port}",
            )
        if not self.name and not is_loopback(host):
            raise UsageError(
                f"ring at {format_listen_address(self.listen)}",
                "without a ring key, the supervisor can listen only on loopback, because anyone "
                "could otherwise reconfigure its services",
                next=(
                    "run `stead ring key generate NAME` on this host and `stead ring key import` "
                    "on the other hosts"
                ),
            )


class HttpSettings(Struct, frozen=True, kw_only=True):
    """The settings of the HTTP gateway, which is disabled if `listen` is None."""

    listen: Address | None = (LOOPBACK, HTTP_PORT)
    listen_fixed: bool = False  # Whether the operator chose the address.
    anybody: bool = False  # Allow access without a token from beyond loopback.
    # The files with the TLS private key, the certificate chain and the CAs of client certificates.
    key: str = ""
    certs: str = ""
    ca_certs: str = ""


class Settings(Struct, frozen=True, kw_only=True):
    """The supervisor's settings. Durations are in seconds.

    `ip` is advertised to other members and appears in templates as `sys.ip`. If it is empty, it is
    detected at startup.
    """

    root: Root
    update_period_s: float = UPDATE_PERIOD_S
    verify_period_s: float = VERIFY_PERIOD_S  # 0 disables drift checks.
    backoff: RestartBackoff = field(default_factory=RestartBackoff)
    ip: str = ""
    # The name that is advertised to other members and appears in templates as `sys.hostname`. It
    # defaults to the system's host name.
    hostname: str = ""
    zone: str = ""  # Hosts in the same zone may fail together and are updated together.
    own_user: bool = False  # Run everything as the supervisor's user.
    # The bytes of memory that applications cannot use. None selects a default for the host's size.
    reserved_memory: int | None = None
    ring: RingSettings = field(default_factory=RingSettings)
    http: HttpSettings = field(default_factory=HttpSettings)
    # The files and environment variables that configurations may read.
    allowed_secrets: tuple[str, ...] = ()
    secret_period_s: float = SECRET_PERIOD_S
    # The programs that `stead certificate dns GROUP exec:…` may use.
    dns_programs: tuple[str, ...] = ()
    # Prove this host's IAM role in order to receive secrets from the ring.
    aws_identity: bool = False
    json_logs: bool = False
    journald: bool = False  # Also send service output to the systemd journal.
    # React to the lifecycle events that AWS schedules for this instance.
    auto_scaling: bool = False
    cloudwatch: str = ""  # The CloudWatch log group for logs, decisions and metrics.
    ring_snapshot: str = ""  # The URL of the object that stores the ring's state.
    role_key: str = ""  # The URL, without a suffix, of the key pair of this host's role.
    report_releases: bool = False  # Report the running releases to the depot.
    package_cleanup: bool = True  # Remove the downloaded releases that nothing needs.
    keep_latest_packages: int | None = None  # Habitat's limit on the releases of each service.
    # Destinations for ring events, such as `eventbridge` or `eventbridge:BUS`.
    notify: tuple[str, ...] = ()
    roles: tuple[str, ...] = ()  # The roles of the fleet file that this host claims.

    def __post_init__(self) -> None:
        self._check_periods()
        if self.keep_latest_packages is not None and not self.package_cleanup:
            raise UsageError(
                "--keep-latest-packages", "cannot be combined with --no-package-cleanup"
            )
        for permission in self.allowed_secrets:
            validate_permission(permission)
        check_programs("--allow-dns-program", self.dns_programs)
        self._check_destinations()
        if self.ip:
            self._check_advertised_ip()
        check_snapshot_url(self.ring_snapshot, self.ring.name)
        check_name("zone", self.zone)
        check_name("host name", self.hostname)

    def _check_periods(self) -> None:
        if not UPDATE_PERIOD_MIN_S <= self.update_period_s < 1e7:
            raise UsageError(
                f"update period {self.update_period_s:g}",
                f"is not between {UPDATE_PERIOD_MIN_S:g} and 10,000,000 seconds",
            )
        if self.verify_period_s and not VERIFY_PERIOD_MIN_S <= self.verify_period_s < 1e7:
            raise UsageError(
                f"verify period {self.verify_period_s:g}",
                f"must be 0 or between {VERIFY_PERIOD_MIN_S:g} and 10,000,000 seconds",
            )
        if not SECRET_PERIOD_MIN_S <= self.secret_period_s < 1e7:
            raise UsageError(
                f"secret period {self.secret_period_s:g}",
                f"is not between {SECRET_PERIOD_MIN_S:g} and 10,000,000 seconds",
            )

    def _check_destinations(self) -> None:
        """Validate the destinations of logs and notifications."""
        if self.cloudwatch and not LOG_GROUP_PATTERN.fullmatch(self.cloudwatch):
            raise UsageError(
                f"--cloudwatch {self.cloudwatch}",
                "is not a valid log group name",
                next="use a name such as /stead/prod",
            )
        for target in self.notify:
            if not NOTIFY_TARGET_PATTERN.fullmatch(target):
                raise UsageError(
                    f"--notify {target}",
                    "is not a supported notification target",
                    next="use https://…, exec:/PROGRAM, eventbridge, or eventbridge:BUS",
                )

    def _check_advertised_ip(self) -> None:
        try:
            address = ip_address(self.ip)
        except ValueError:
            raise UsageError(f"address {self.ip}", "is not an IP address") from None
        if address.is_unspecified or address.is_multicast or "%" in self.ip:
            raise UsageError(
                f"address {self.ip}",
                "cannot be used by other hosts to reach this host",
                next="use an address listed by `ip address`",
            )

    @property
    def effective_hostname(self) -> str:
        # The system's host name is sanitized so that it passes `check_name`.
        return self.hostname or re.sub(r"[^A-Za-z0-9._-]+", "-", socket.gethostname())[:64]

    @property
    def specs_dir(self) -> Path:
        return self.root.sup / "specs"

    @property
    def records_dir(self) -> Path:
        """The directory of service records (see storage/record.py)."""
        return self.root.sup / "running"

    @property
    def rollouts_dir(self) -> Path:
        """The directory of rollout state."""
        return self.root.sup / "changes"

    @property
    def leases_dir(self) -> Path:
        return self.root.sup / "leases"

    @property
    def jobs_dir(self) -> Path:
        return self.root.sup / "jobs"

    @property
    def relays_dir(self) -> Path:
        return self.root.sup / "relays"

    @property
    def journal(self) -> Path:
        return self.root.sup / "journal.jsonl"

    @property
    def events_path(self) -> Path:
        return self.root.sup / "events.jsonl"

    @property
    def metrics_path(self) -> Path:
        """The file that stores the metrics history."""
        return self.root.sup / "figures.bin"

    @property
    def control_socket(self) -> Path:
        return self.root.control_socket

    @property
    def holder_socket(self) -> Path:
        """The holder's Unix socket."""
        return self.root.sup / "holder.sock"

    @property
    def ring_state_dir(self) -> Path:
        return self.root.sup / "ring"

    def to_arguments(self) -> list[str]:
        """Return the settings as command-line arguments that `parse` can read."""
        argv: list[str] = []
        defaults = Settings(root=self.root)
        for name, attribute, value_parser in ARGUMENTS:
            value = attrgetter(attribute)(self)
            if name not in ORIGINAL_ARGUMENTS and value == attrgetter(attribute)(defaults):
                continue
            if isinstance(value_parser, bool):
                if value is value_parser:
                    argv.append(f"--{name}")
            elif value_parser is tuple:
                argv += [f"--{name}={_format_argument(item)}" for item in value]
            else:
                argv.append(f"--{name}={_format_argument(value)}")
        return argv


ValueParser = Callable[[str], Any]
# Every version accepts these arguments. Any other is passed only if it differs from its default.
ORIGINAL_ARGUMENTS: Final = frozenset(
    {
        *("backoff-max", "backoff-min", "ca-certs", "certs", "key"),
        *("listen-gossip", "listen-http", "network", "peer-watch-file", "restart-cooldown"),
        *("ring", "root", "sys-ip-address", "update-period", "verify-period", "zone"),
    }
)
# The arguments of the supervisor process, as (name, setting, parser) tuples. A parser of True or
# False marks a flag that sets that value, and `tuple` marks a repeatable argument. Never rename an
# argument, because a running holder passes it to newer versions.
ARGUMENTS: Final[tuple[tuple[str, str, bool | ValueParser], ...]] = (
    ("root", "root", lambda text: Root(Path(text))),
    ("update-period", "update_period_s", float),
    ("verify-period", "verify_period_s", float),
    ("backoff-min", "backoff.min_s", float),
    ("backoff-max", "backoff.max_s", float),
    ("restart-cooldown", "backoff.cooldown_s", float),
    ("secret-period", "secret_period_s", float),
    ("allow-secret", "allowed_secrets", tuple),
    ("allow-dns-program", "dns_programs", tuple),
    ("aws-identity", "aws_identity", True),
    ("sys-ip-address", "ip", str),
    ("hostname", "hostname", str),
    ("zone", "zone", str),
    ("own-user", "own_user", True),
    ("reserve-memory", "reserved_memory", int),
    ("json-logs", "json_logs", True),
    ("journald", "journald", True),
    ("auto-scaling", "auto_scaling", True),
    ("cloudwatch", "cloudwatch", str),
    ("notify", "notify", tuple),
    ("role", "roles", tuple),
    ("report-releases", "report_releases", True),
    ("no-package-cleanup", "package_cleanup", False),
    ("keep-latest-packages", "keep_latest_packages", int),
    ("ring-snapshot", "ring_snapshot", str),
    ("role-key", "role_key", str),
    ("ring", "ring.name", str),
    (
        "listen-gossip",
        "ring.listen",
        partial(parse_address, port=GOSSIP_PORT, subject="--listen-gossip"),
    ),
    ("listen-gossip-fixed", "ring.listen_fixed", True),
    ("peer", "ring.peers", tuple),
    ("peer-watch-file", "ring.watch_file", str),
    ("join", "ring.sources", tuple),
    ("no-mdns", "ring.mdns", False),
    ("network", "ring.preset", str),
    (
        "listen-http",
        "http.listen",
        lambda text: parse_address(text, port=HTTP_PORT, subject="--listen-http") if text else None,
    ),
    ("listen-http-fixed", "http.listen_fixed", True),
    ("http-open", "http.anybody", True),
    ("key", "http.key", str),
    ("certs", "http.certs", str),
    ("ca-certs", "http.ca_certs", str),
)


def _format_argument(value: Any) -> str:
    if isinstance(value, Root):
        return str(value.path)
    if isinstance(value, tuple):
        return format_listen_address(value)
    return "" if value is None else str(value)


def parse(arguments: Sequence[str]) -> Settings:
    """Parse the supervisor's command line, as generated by `Settings.to_arguments()`."""
    parser = argparse.ArgumentParser(
        prog="supervisor",
        description="Internal command that the holder runs. Use `stead sup run` instead.",
        argument_default=argparse.SUPPRESS,
    )
    for name, attribute, value_parser in ARGUMENTS:
        if isinstance(value_parser, bool):
            parser.add_argument(
                f"--{name}", dest=attribute, action="store_const", const=value_parser
            )
        elif value_parser is tuple:
            parser.add_argument(f"--{name}", dest=attribute, action="append")
        else:
            parser.add_argument(
                f"--{name}", dest=attribute, type=value_parser, required=name == "root"
            )
    # Group the values by the dataclass that they belong to, where "" stands for `Settings`.
    parts: dict[str, dict[str, Any]] = {"": {}, "backoff": {}, "ring": {}, "http": {}}
    for attribute, value in vars(parser.parse_args(arguments)).items():
        part, _, name = attribute.rpartition(".")
        parts[part][name] = tuple(value) if isinstance(value, list) else value
    return Settings(
        **parts[""],
        backoff=RestartBackoff(**parts["backoff"]),
        ring=RingSettings(**parts["ring"]),
        http=HttpSettings(**parts["http"]),
    )


def get_own_version() -> str:
    """Return the running version of Stead."""
    return VERSION
