"""The options of `stead sup run`, grouped by --help section, and their conversion to Settings."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, Any, Final

import click

from hart.keys.cache import KeyCache
from steadlib.cli.declare import Seconds
from steadlib.cli.sections import COMMON_SECTION, get_parameter_names, option_spec, with_options
from steadlib.errors import UsageError
from supervisor.cli.host.role_options import check_role_options
from supervisor.feature_list import import_from_features
from supervisor.gossip.presets import PRESETS
from supervisor.model.lifecycle.restart_backoff import RestartBackoff
from supervisor.model.memory_reserve import parse_reserve, read_total_memory
from supervisor.model.settings import (
    ALL_INTERFACES,
    GOSSIP_PORT,
    HTTP_PORT,
    LOOPBACK,
    HttpSettings,
    RingSettings,
    Settings,
    parse_address,
)
from supervisor.ring.key_choice import choose_ring
from supervisor.ring.source_text import check_source

if TYPE_CHECKING:
    from hart.root import Root
EXISTING_FILE: Final = click.Path(exists=True, dir_okay=False, resolve_path=True)
# The range is validated by `Settings`.
SECONDS_ARGUMENTS: Final = {
    "type": Seconds(),
    "metavar": "SECONDS",
}
RUN_OPTIONS: Final = {
    COMMON_SECTION: (
        option_spec(
            "--own-user",
            is_flag=True,
            help=(
                "Run all services as the current user, ignoring the user set in their packages "
                "[default: no]."
            ),
        ),
        option_spec(
            "--reserve-memory",
            metavar="SIZE",
            help=(
                "Memory to keep for the system, the supervisor and the reverse proxy; 0 keeps "
                "none [default: 256MiB plus 3% of the host's memory]."
            ),
        ),
        option_spec(
            "--journald",
            is_flag=True,
            help="Also write service output to the systemd journal [default: no].",
        ),
        option_spec(
            "--json-logs", is_flag=True, help="Print each log line as a JSON object [default: no]."
        ),
        option_spec("--no-color", is_flag=True, help="Disable colored output."),
    ),
    "Monitoring": (
        option_spec(
            "--cloudwatch",
            metavar="LOG_GROUP",
            help=(
                "Also send service logs, supervisor decisions and metrics to this CloudWatch log "
                "group [default: none]."
            ),
        ),
        option_spec(
            "--role",
            multiple=True,
            metavar="ROLE",
            help="Run the fleet file's services for ROLE [default: the roles of the last start].",
        ),
        option_spec(
            "--notify",
            multiple=True,
            metavar="TARGET",
            help=(
                "Send ring events, such as a finished rollout or an unreachable host, to "
                "https://…, exec:/PROGRAM or eventbridge[:BUS] [default: none]."
            ),
        ),
        option_spec(
            "--report-releases",
            is_flag=True,
            help=(
                "Report running releases to the depot, with their start times and host and ring "
                "names, so that the depot retains them [default: no]."
            ),
        ),
    ),
    "Ring (cluster membership)": (
        option_spec(
            "-r",
            "--ring",
            metavar="NAME",
            help="Name of the ring to join [default: the ring whose key is in the key cache].",
        ),
        option_spec(
            "--ring-snapshot",
            metavar="s3://BUCKET/KEY",
            help=(
                "Save the ring's state to this S3 object, and restore it when the ring is empty "
                "[default: none]."
            ),
        ),
        option_spec(
            "--role-key",
            metavar="s3://BUCKET/PREFIX/ROLE",
            help="Keep secrets under this role's key instead of in the snapshot [default: none].",
        ),
        option_spec(
            "--operators",
            type=EXISTING_FILE,
            help=(
                "Lock a new host for the operators in this file; see stead ring lock [default: "
                "the ring's operators]."
            ),
        ),
        option_spec(
            "--peer",
            "peers",
            multiple=True,
            metavar="HOST[:PORT]",
            help="Address of a ring member; may be repeated [default: none].",
        ),
        option_spec(
            "--join",
            "sources",
            multiple=True,
            metavar="SOURCE",
            help=(
                "Discover members through dns:NAME, srv:NAME (SRV records), ec2:tag:KEY=VALUE or "
                "ec2:asg [default: none]."
            ),
        ),
        option_spec(
            "--join-with",
            metavar="PROOF",
            help=(
                "How to obtain the ring key if this host has none: token:FILE, token (reads "
                "STEAD_JOIN_TOKEN), aws-sts or aws-instance [default: none]."
            ),
        ),
        option_spec(
            "--ring-fingerprint",
            "fingerprint",
            metavar="HEX",
            help=(
                "Ring fingerprint for --join-with aws-…, as printed by `stead ring join-rules "
                "show` [default: none]."
            ),
        ),
        option_spec(
            "--peer-watch-file",
            "watch_file",
            metavar="FILE",
            help="File that lists ring members, one HOST[:PORT] per line [default: none].",
        ),
        option_spec(
            "--no-mdns",
            is_flag=True,
            help=(
                "Disable mDNS discovery on the local network [default: "
                "enabled if there is a ring key]."
            ),
        ),
        option_spec(
            "--sys-ip-address",
            "ip",
            metavar="ADDRESS",
            help=(
                "IP address advertised to other hosts, and sys.ip in templates [default: "
                "detected and kept up to date]."
            ),
        ),
        option_spec(
            "--hostname",
            metavar="NAME",
            help=(
                "Host name used by other hosts and --on, and sys.hostname in templates [default: "
                "the system host name]."
            ),
        ),
        option_spec(
            "--zone",
            envvar="STEAD_ZONE",
            metavar="NAME",
            help="Zone or rack of this host. Rollouts update one zone at a time [default: none].",
        ),
        option_spec(
            "--listen-gossip",
            metavar="ADDRESS",
            help=(
                "Listen address for ring gossip, UDP and TCP [default: "
                "port 9638 on all addresses, or on 127.0.0.1 without a ring key]."
            ),
        ),
        option_spec(
            "--local-gossip-mode",
            "local_gossip",
            is_flag=True,
            help="Listen for ring gossip on loopback only.",
        ),
        option_spec(
            "--network",
            type=click.Choice(["lan", "wan", "local"]),
            help=(
                "Timeout preset for the ring, leases and updates. "
                "Must be the same on all hosts [default: lan]."
            ),
        ),
        option_spec(
            "-I",
            "--permanent-peer",
            is_flag=True,
            hidden=True,
            help="Accepted for Habitat compatibility; all members are permanent peers.",
        ),
    ),
    "Secrets": (
        option_spec(
            "--allow-secret",
            "allowed_secrets",
            multiple=True,
            metavar="SOURCE",
            help=(
                "Secret source that configurations may read on this host: "
                "file:/PATH, file:/DIR/, env:NAME or env:PREFIX*; may be repeated [default: none]."
            ),
        ),
        option_spec(
            "--aws-identity",
            is_flag=True,
            help=(
                "Authenticate with this host's AWS role to receive ring secrets, subject to their "
                "access rules [default: no]."
            ),
        ),
        option_spec(
            "--secret-period",
            "secret_period_s",
            **SECONDS_ARGUMENTS,
            help="Time between checks for changed secrets; at least 1 [default: 300].",
        ),
    ),
    "Certificates": (
        option_spec(
            "--allow-dns-program",
            "dns_programs",
            multiple=True,
            metavar="/PROGRAM",
            help=(
                "Program that `stead certificate dns GROUP exec:/PROGRAM` may run on this host; "
                "may be repeated [default: none]."
            ),
        ),
    ),
    "Amazon EC2": (
        option_spec(
            "--auto-scaling",
            is_flag=True,
            help=(
                "Notify the Auto Scaling group when this host is ready, and drain the host when "
                "AWS terminates the instance [default: no]."
            ),
        ),
    ),
    "HTTP gateway": (
        option_spec(
            "--listen-http",
            metavar="ADDRESS",
            help="Listen address of the HTTP gateway [default: 127.0.0.1:9631].",
        ),
        option_spec(
            "-D", "--http-disable", "no_http", is_flag=True, help="Disable the HTTP gateway."
        ),
        option_spec(
            "--http-open",
            is_flag=True,
            help=(
                "Allow the gateway to listen on non-loopback addresses without a token [default: "
                "no]."
            ),
        ),
        option_spec(
            "--key", type=EXISTING_FILE, help="TLS private key for the gateway [default: no TLS]."
        ),
        option_spec("--certs", type=EXISTING_FILE, help="TLS certificate chain for the gateway."),
        option_spec(
            "--ca-certs",
            type=EXISTING_FILE,
            help="Require client certificates signed by these CAs [default: none].",
        ),
    ),
    "Updates, restarts and drift": (
        option_spec(
            "--update-period",
            "--service-update-period",
            "update_period_s",
            **SECONDS_ARGUMENTS,
            help=(
                "Time between checks for updates in the depot; at least 1 [default: "
                "60, or 5 with --network local]."
            ),
        ),
        option_spec(
            "--verify-period",
            "verify_period_s",
            **SECONDS_ARGUMENTS,
            help=(
                "Time between checks that detect and repair drift; 0 disables them [default: 300]."
            ),
        ),
        option_spec(
            "--no-package-cleanup",
            is_flag=True,
            help="Keep downloaded releases that are no longer needed [default: remove them].",
        ),
        option_spec(
            "--keep-latest-packages",
            type=click.IntRange(min=0),
            metavar="N",
            help=(
                "Keep the newest N releases of each service and those that are still needed, and "
                "remove the rest, even if you installed them [default: 3, and remove only "
                "downloads]."
            ),
        ),
        option_spec(
            "--service-min-backoff-period",
            "backoff_min_s",
            **SECONDS_ARGUMENTS,
            help="Initial delay before restarting a failed service [default: 1].",
        ),
        option_spec(
            "--service-max-backoff-period",
            "backoff_max_s",
            **SECONDS_ARGUMENTS,
            help="Maximum delay before restarting a failed service [default: 60].",
        ),
        option_spec(
            "--service-restart-cooldown-period",
            "cooldown_s",
            **SECONDS_ARGUMENTS,
            help="Uptime after which a service's restart delay is reset [default: 300].",
        ),
    ),
}
run_options = with_options(RUN_OPTIONS)


RUN_OPTION_NAMES: Final = get_parameter_names(RUN_OPTIONS)


def build_run_settings(
    root: Root, environ: Mapping[str, str], options: Mapping[str, Any]
) -> Settings:
    """Build the supervisor's settings from the parsed options.

    Every option in the RUN_OPTIONS table must be present, with None for those that the user
    omitted. Raise UsageError, NotFoundError or TrustError if a value is invalid.
    """

    def pick_options(*names: str) -> dict[str, Any]:
        return {name: options[name] for name in names if options[name] is not None}

    delays = {
        name.removeprefix("backoff_"): value
        for name, value in pick_options("backoff_min_s", "backoff_max_s", "cooldown_s").items()
    }
    ring = build_ring_settings(root, environ, **options)
    plain_settings = pick_options(
        "update_period_s",
        "verify_period_s",
        "secret_period_s",
        "aws_identity",
        "ip",
        "hostname",
        "zone",
        "own_user",
        "json_logs",
        "journald",
        "auto_scaling",
        "cloudwatch",
        "report_releases",
        "ring_snapshot",
        "role_key",
        "keep_latest_packages",
    )
    plain_settings.setdefault("update_period_s", PRESETS[ring.preset].update_period_s)
    settings = Settings(
        root=root,
        ring=ring,
        http=build_http_settings(environ, **options),
        backoff=RestartBackoff(**delays),
        **plain_settings,
        package_cleanup=not options["no_package_cleanup"],
        reserved_memory=parse_reserve(options["reserve_memory"], read_total_memory()),
        roles=tuple(options["role"] or ()),
        notify=tuple(options["notify"] or ()),
        allowed_secrets=tuple(options["allowed_secrets"] or ()),
        dns_programs=tuple(options["dns_programs"] or ()),
    )
    check_role_options(settings)
    for module in import_from_features("sup_options"):
        module.check_settings(settings, environ)
    return settings


def build_ring_settings(root: Root, environ: Mapping[str, str], **options: Any) -> RingSettings:
    """Build the ring settings from the parsed options.

    Raise UsageError, NotFoundError or TrustError if the ring, its key or an address is invalid.
    """
    for source in options["sources"]:
        check_source(source)
    cache = KeyCache.choose(root, environ)
    requested_ring = options["ring"]
    if options.get("join_with"):
        from supervisor.cli.host.join_with import join

        requested_ring = join(cache, environ, options)
    name = choose_ring(cache, requested_ring, environ)
    listen_address = (
        options["listen_gossip"]
        or environ.get("STEAD_LISTEN_GOSSIP")
        or environ.get("HAB_LISTEN_GOSSIP")
    )
    if listen_address and options["local_gossip"]:
        raise UsageError("--local-gossip-mode", "cannot be combined with --listen-gossip")
    if listen_address:
        listen = parse_address(listen_address, port=GOSSIP_PORT, subject="--listen-gossip")
    else:
        default_host = LOOPBACK if options["local_gossip"] or not name else ALL_INTERFACES
        listen = (default_host, GOSSIP_PORT)
    return RingSettings(
        name=name,
        listen=listen,
        listen_fixed=bool(listen_address),
        peers=tuple(options["peers"]),
        watch_file=str(options["watch_file"] or ""),
        sources=tuple(options["sources"]),
        mdns=not options["no_mdns"],
        preset=options["network"] or "lan",
    )


def build_http_settings(environ: Mapping[str, str], **options: Any) -> HttpSettings:
    """Build the HTTP gateway's settings from the parsed options.

    features/gateway/sup_launch.py later checks whether they are permitted.
    """
    if options["no_http"]:
        return HttpSettings(listen=None)
    listen_address = (
        options["listen_http"] or environ.get("STEAD_LISTEN_HTTP") or environ.get("HAB_LISTEN_HTTP")
    )
    listen = (
        parse_address(listen_address, port=HTTP_PORT, subject="--listen-http")
        if listen_address
        else (LOOPBACK, HTTP_PORT)
    )
    return HttpSettings(
        listen=listen,
        listen_fixed=bool(listen_address),
        anybody=options["http_open"],
        key=str(options["key"] or ""),
        certs=str(options["certs"] or ""),
        ca_certs=str(options["ca_certs"] or ""),
    )
