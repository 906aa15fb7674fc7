"""Simulate database servers and their clients, and notice each login that would be refused.

The simulated server restarts for new passwords, which a real one does not. It counts as accepting
those of its latest process.
"""

import json

from tests.support.paths import PROJECT
from tests.support.sim.fleet.service import CONFIG, CRASH, DEFAULTS, PACKAGE

SCHEMAS = {
    "postgresql": "plans/postgresql",
    "mariadb": "builder/runtimes/included/plans/mariadb",
    "redis": "plans/redis",
}
KINDS = tuple(SCHEMAS)


def _render_settings(config=CONFIG):
    return '{"settings": {{toJson cfg}}, ' + config.removeprefix("{")


def publish_server(fleet, kind, *, version=1, has_second_password=True, disables_accounts=True):
    """Publish a test service with the real package's schema for its passwords."""
    real = json.loads((PROJECT / SCHEMAS[kind] / "config.schema.json").read_text())
    schema = {
        "$comment": real.get("$comment", ""),
        "$defs": real.get("$defs", {}),
        "properties": {"accounts": real["properties"].get("accounts", False)},
        "additionalProperties": True,
    }
    text = json.dumps(schema).replace('"reload": true', '"reload": false')
    if not disables_accounts:
        text = text.replace("disables-deleted-accounts", "")
    files = {
        "default.toml": DEFAULTS.replace("8080", "5432") + "[application]\n",
        "config.schema.json": text if has_second_password else text.replace("reloads-second", ""),
        "config/service.json": _render_settings(),
    }
    fleet.publish(f"t/{kind}/{version}", files)


def publish_client(fleet, kind, version, *, crashes=False, has_fixed_user=False):
    reference = "password" if has_fixed_user else "url"
    files = {
        "default.toml": DEFAULTS + f'[{kind}]\npassword = ""\n',
        "BINDS_OPTIONAL": f"db=port\n{kind}=port\n",
        "service.toml": PACKAGE["service.toml"] + '[connections]\nshared = ["DATABASE"]\n',
        "MANIFEST": f'[connections]\nDATABASE = "{kind}.{reference}"\n',
        "config/service.json": _render_settings(
            CONFIG.replace(CRASH, "true") if crashes else CONFIG
        ),
    }
    fleet.publish(f"t/shop/{version}", files)


class Logins:
    """The logins of the service `shop` on the server `db`, each as (user, password)."""

    def __init__(self, fleet, kind):
        self._fleet, self._kind = fleet, kind
        self.refusals = []
        fleet.on_start.append(self._check)

    def list_accepted(self, processes=None):
        servers = [item for item in processes or self._fleet.processes if item.service == "db"]
        settings = servers[-1].config["settings"] if servers else {}
        accounts = {"": settings} if self._kind == "redis" else settings.get("accounts", {})
        return {
            (user, table[key])
            for user, table in accounts.items()
            for key in ("password", "second_password")
            if key in table
        }

    def list_used(self, processes=None):
        tables = (
            item.config["settings"][self._kind]
            for item in processes or self._fleet.processes
            if item.service == "shop" and item.ended_at is None
        )
        default_user = "" if self._kind == "redis" else "app"
        return {(table.get("account", default_user), table["password"]) for table in tables}

    def _check(self, started):
        processes = [*self._fleet.processes, started]
        accepted = self.list_accepted(processes)
        if accepted and (refused := self.list_used(processes) - accepted):
            self.refusals.append((started.started_at, started.service, started.host, refused))
