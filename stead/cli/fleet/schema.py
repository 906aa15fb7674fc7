"""Generate the JSON Schema of the fleet file, with which editors complete and check its keys."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, Final

from stead.files.aws_roles import IMAGE_NAMES, NUMBER_LIMITS
from stead.files.plan_source import list_shipped_plans
from stead.hosts.site_settings import AUTHORITIES
from steadlib.cli import declare
from steadlib.cli.console import show_json
from supervisor.model.spec.setting import Setting
from supervisor.model.spec.spec import SCHEDULE_SETTINGS, SETTINGS, TOP_LEVEL_POLICY_KEYS
from supervisor.model.spec.update_policy import POLICY_BY_KEY

Schema = dict[str, Any]
TEXTS: Final = {"type": "array", "items": {"type": "string"}}
# The schema of a setting, by the first word in the description of its type.
VALUE_TYPES: Final[dict[str, Schema]] = {
    "string": {"type": "string"},
    "boolean": {"type": "boolean"},
    "list": TEXTS,
    "table": {"type": "object"},
    "integer": {"type": ["integer", "string"]},
    "seconds": {"type": ["number", "string"]},
    "duration": {"type": ["number", "string"]},
}
UNSETTABLE_KEYS: Final = ("name", "run_once", "private_network")


def describe(schema: Schema, description: str) -> Schema:
    return {**schema, "description": description}


def build_table(properties: dict[str, Schema]) -> Schema:
    """Return the schema of a table with exactly these keys."""
    return {"type": "object", "properties": properties, "additionalProperties": False}


def build_tables(schema: Schema) -> Schema:
    """Return the schema of a table with any keys, whose values all have one schema."""
    return {"type": "object", "additionalProperties": schema}


def describe_settings(settings: Iterable[Setting[Any]]) -> dict[str, Schema]:
    """Return the schemas of a service spec's settings, by key."""
    properties = {}
    for setting in settings:
        schema = VALUE_TYPES[setting.type.description.split()[0].rstrip(",")]
        if setting.type.choices:
            schema = {"enum": list(setting.type.choices)}
        if setting.key not in UNSETTABLE_KEYS:
            properties[setting.key] = describe(schema, setting.help)
    return properties


def build_service_schema() -> Schema:
    policy, text = describe_settings(POLICY_BY_KEY.values()), VALUE_TYPES["string"]
    plan = {**text, "examples": ["./api", *list_shipped_plans()]}
    return build_table(
        {
            "plan": describe(plan, "A directory with a plan, or a plan that ships with Stead"),
            "ident": describe(text, "A package in the depot, instead of a plan"),
            "roles": describe(TEXTS, "The service runs on every host with one of these roles"),
            "electors": describe(TEXTS, "The roles whose hosts elect the leader"),
            "domains": describe(TEXTS, "The domains at which the reverse proxy serves the service"),
            "paths": describe(TEXTS, "The path prefixes of those domains that the service gets"),
            "canonical-domain": describe(text, "The domain to which the others redirect"),
            "allow-from": describe(TEXTS, "The only addresses and networks that may visit"),
            "password": describe(VALUE_TYPES["boolean"], "Whether visitors need a password"),
            "separate-data": describe(
                VALUE_TYPES["boolean"], "Whether each host may keep its own local files"
            ),
            "shared-data": describe(
                text, "The mount point of storage on which hosts share its files"
            ),
            "disposable-data": describe(
                VALUE_TYPES["boolean"], "Whether it needs no backup and may start empty"
            ),
            "data-from": describe(text, "The former name of the service, whose data it takes"),
            "check-home-page": describe(
                VALUE_TYPES["boolean"], "Whether status 400 or 500 for / is a failure"
            ),
            **describe_settings((*SETTINGS.values(), *SCHEDULE_SETTINGS.values())),
            **{key: policy[key] for key in TOP_LEVEL_POLICY_KEYS},
            "update": describe(build_table(policy), "The options of rollouts"),
        }
    )


def build_environment_tables() -> dict[str, Schema]:
    """Return the tables that both the top level and each environment can have."""
    text, flag = VALUE_TYPES["string"], VALUE_TYPES["boolean"]
    shared_aws = {
        **dict.fromkeys(("account", "region"), text),
        "image": {"enum": list(IMAGE_NAMES)},
        **{key: {"type": "integer"} for key in ("zones", "nat_gateways", "generation")},
    }
    settings = {
        "name": describe(text, "The name of the ring"),
        "origin": describe(text, "The origin of the packages that are built from plans"),
        "depot": describe(text, "The URL of an outside depot"),
        "public-packages": describe(flag, "Whether anyone may download the builds from that depot"),
        "builder": describe(text, "The machine that builds the plans, as USER@HOST"),
        "origin_keys": describe(TEXTS, "The public keys that the hosts trust, or their paths"),
        "users": describe(TEXTS, "Further system users that the hosts create"),
        "alerts": describe(flag, "Whether the hosts send incidents to a webhook"),
        "isolate": describe(flag, "Whether services get their own users and closed ports"),
        "private-network": describe(flag, "Whether WireGuard encrypts the traffic between hosts"),
        "certificates": describe(
            {**text, "examples": list(AUTHORITIES)}, "The certificate authority, or its ACME URL"
        ),
        "certificates-trust": describe(text, "The PEM file or text that verifies a private CA"),
        "trusted-proxies": describe(TEXTS, "The networks of the load balancers or CDN in front"),
        "check-from-outside": describe(flag, "Whether commands visit the sites and public ports"),
        "addresses": describe(build_tables(text), "The IP address of each host in the ring"),
        "operators": describe(TEXTS, "The SSH public keys that lock the ring"),
        "backup-to": describe(text, "The bucket, SFTP server or directory for the backups"),
        "backup-at": describe(text, "The schedule of the backups as a cron expression, or never"),
        "backup-copy-role": describe(text, "The role of the hosts that keep a copy of the backups"),
        "aws": describe(build_table(shared_aws), "What all roles on AWS share"),
        "reboot-at": describe(text, "The start of the window for reboots as a cron expression"),
        "reboot-window": describe(text, "The length of that window, such as 2h"),
        "reboot-single-instances": describe(flag, "Whether a reboot may take a whole service down"),
    }
    aws = {
        **dict.fromkeys(("account", "iam_role", "instance_type"), text),
        "service_roles": TEXTS,
        **{key: {"type": "integer", "maximum": limit} for key, limit in NUMBER_LIMITS.items()},
    }
    secret = {
        "keys": describe(TEXTS, "The places that share the value, each as GROUP:KEY"),
        "generate": describe(flag, "Whether a missing value is generated"),
        "roles": describe(TEXTS, "The roles that can read the value"),
    }
    return {
        "fleet": build_table(settings),
        "hosts": describe(build_tables(TEXTS), "The roles of each host"),
        "role": build_tables(build_table({"aws": build_table(aws)})),
        "service": build_tables({"$ref": "#/definitions/service"}),
        "config": describe(build_tables(VALUE_TYPES["table"]), "The configuration of each group"),
        "keep": describe(build_tables(TEXTS), "The keys of each group whose stored values stay"),
        "secret": build_tables(build_table(secret)),
    }


def build_schema() -> Schema:
    tables = build_environment_tables()
    environments = describe(build_tables(build_table(tables)), "Overrides, such as for staging")
    return {
        "$schema": "http://json-schema.org/draft-07/schema#",
        "title": "Stead fleet file",
        **build_table({**tables, "environments": environments}),
        "definitions": {"service": build_service_schema()},
    }


@declare.command("fleet schema", "Print the JSON Schema of the fleet file")
def schema() -> None:
    """Print the JSON Schema with which an editor completes and checks a fleet file.

    Editors that use Taplo or Tombi find it through the comment `#:schema ./fleet.schema.json` in
    the file's first line.

    Example:  stead fleet schema > fleet.schema.json
    """
    show_json(build_schema())
