"""The system of examples/three-tier, with its fleet file in a Git repository.

The file names the API's version, so that a commit decides its release. All releases are in the
depot from the start. Each writer sends its writes through the nginx instances in turn.
"""

import json
import re
import tomllib
from contextlib import closing
from dataclasses import fields
from http.client import HTTPConnection
from pathlib import Path

from hart.ident import Ident
from hart.toml import dumps
from stead.clones import run_git
from supervisor.base.text import flatten_table
from supervisor.model.spec.spec import ServiceSpec
from tests.support.network_isolation import entered
from tests.support.plans.packages import build_plan
from tests.support.plans.three_tier import (
    EXAMPLE,
    PROXY_PORTS,
    ThreeTiers,
    build_variant,
    read_example,
)

CLIENT = "members"
WRITERS = 3
HEADER = "X-Edition"  # A commit can make nginx add this header to its responses.
AUDIT_TEMPLATE = """\
  "audit": {
    "host": "{{#each bind.audit.all_members}}{{sys.ip}}{{#unless @last}},{{/unless}}{{/each}}",
    "dbname": "audit",
    "user": "audit",
    "password": {{toJson cfg.audit_password}}
  },
"""


def build_api(version, *, setting=None, template="", startup="", binds=""):
    """Return a release of the API that requires a setting, and runs `startup` before it serves."""
    source = EXAMPLE / "api"
    schema = json.loads((source / "config.schema.json").read_text())
    if setting:
        schema["properties"] |= setting
        schema["required"] = list(setting)
    config = (source / "config/orders.json").read_text()
    program = (source / "app/orders.py").read_text()
    serve = "def serve() -> None:\n"
    files = {
        "config.schema.json": json.dumps(schema),
        "config/orders.json": config.replace("{\n", "{\n" + template, 1),
        "app/orders.py": program.replace(serve, f"{serve}    {startup}\n"),
    }
    replacements = {"1.0.0": version, "[binds]\n": f"[binds]\n{binds}\n"}
    return build_variant(f"api-{version}", "examples/three-tier/api", replacements, files)


def build_releases():
    """Return the archives by name. Each API rejects the settings that only another one knows."""
    return {
        "postgresql": build_plan("postgresql"),
        "nginx": build_plan("nginx"),
        "api/1.0.0": build_variant("api", "examples/three-tier/api", {}),
        "api/1.1.0": build_api(
            "1.1.0",
            setting={"region": {"type": "string"}},
            template='  "region": {{toJson cfg.region}},\n',
            startup='assert CONFIG["region"]',
        ),
        "api/1.2.0": build_api(
            "1.2.0",
            setting={"audit_password": {"type": "string", "secret": True}},
            template=AUDIT_TEMPLATE,
            startup='psycopg.connect(**CONFIG["audit"]).close()',
            binds='audit = ["port"]',
        ),
        "api/1.3.0": build_api("1.3.0"),
    }


class ThreeTiersInGit(ThreeTiers):
    """The three tiers under load. `file` holds the fleet file as it will be committed next."""

    def create(self):
        self.start_depot()
        for release in self.releases:
            self.publish(release)
        for number in range(3):
            self.add_host(number)
        example = read_example()
        self.file |= {table: example[table] for table in ("service", "config")}
        for service in self.file["service"].values():
            service |= {"health_check_interval": 1, "update": {"min_healthy_time": "2s"}}
        self.file["service"]["api"] |= {"ident": "acme/api/1.0.0", "limits": {"nofile": 1000}}
        self.file["config"]["nginx.default"]["workers"] = 1
        self.declare_login(*self.login, clients=["api.default"])

        self.repository = self.base / "repository"
        self.repository.mkdir()
        self.git("init", "--initial-branch=main")
        self.git("config", "user.name", "Operator")
        self.git("config", "user.email", "operator@example.org")
        self.commit("Declare the fleet")
        self.apply()
        self.settle()
        self.writes = {CLIENT: []}
        for _ in range(WRITERS):
            self.start_writer(CLIENT)

    def git(self, *arguments):
        result = run_git(self.repository, *arguments)
        assert result.ok, (arguments, result)
        return result.text.strip()

    def commit(self, message):
        (self.repository / "fleet.toml").write_text(dumps(self.file))
        self.git("add", "fleet.toml")
        self.git("commit", "--message", message)

    def revert(self):
        self.git("revert", "--no-edit", "HEAD")
        self.file = self.read_file("HEAD")

    def read_file(self, commit):
        return tomllib.loads(self.git("show", f"{commit}:fleet.toml"))

    def apply(self, *options, code=0):
        path = self.repository / "fleet.toml"
        return self.run("apply", str(path), "--yes", *options, code=code, **self.secret_values)

    def list_differences(self, commit):
        """Compare every instance with a commit, without using Stead's own comparison."""
        file, differences = self.read_file(commit), []
        for number, host in self.hosts.items():
            rows = {row["service"]: row for row in host.send_command("status")}
            assert rows.keys() == file["service"].keys()
            for name, row in rows.items():
                declared = describe_declared(file, name)
                observed = self.describe_instance(number, row)
                differences += [
                    f"h{number} {name}: {part} is {observed[part]}, not {declared[part]}"
                    for part in declared
                    if observed[part] != declared[part]
                ]
        return differences

    def describe_instance(self, number, row):
        """Return what a host has stored for an instance, and what its process runs with."""
        name, root = row["service"], self.root(number)
        view = self.hosts[number].send_command("config show", target=name)
        values = flatten_table(view["config"])
        spec_text = (root.path / f"sup/default/specs/{name}.spec").read_text()
        parts = {
            "state": row["state"],
            **describe_spec(ServiceSpec.parse(spec_text, thing=name)),
            "config": {
                key: values[key]
                for key, layer in view["origins"].items()
                if layer.endswith(f" of {name}.default")  # Omit the package's defaults.
            },
        }
        if name == "api":
            process = Path("/proc", str(row["pid"]))
            rendered = json.loads((root.service(name) / "config/orders.json").read_text())
            limits = (process / "limits").read_text()
            parts |= {
                "release": Ident.parse(row["release"]).version,
                "program": re.search(r"/acme/api/([^/]+)/", (process / "cmdline").read_text())[1],
                "nofile": int(re.search(r"Max open files +(\d+)", limits)[1]),
                "region": rendered.get("region"),
                "has audit login": "audit" in rendered,
            }
        if name == "nginx":
            parts["header"] = self.fetch_header(number)
        return parts

    def fetch_header(self, number):
        proxy = HTTPConnection(self.network.address(number), PROXY_PORTS[CLIENT], timeout=10)
        with entered(self.outside), closing(proxy):
            proxy.request("GET", "/health")
            return proxy.getresponse().getheader(HEADER)


def describe_spec(spec):
    return {f"spec.{field.name}": getattr(spec, field.name) for field in fields(spec)}


def describe_declared(file, name):
    """Return what `describe_instance` must find if a service equals a fleet file."""
    group = f"{name}.default"
    table = {key: value for key, value in file["service"][name].items() if key != "roles"}
    spec = ServiceSpec.parse(dumps(table), thing=name)
    config = flatten_table(file["config"].get(group, {}))
    for secret in file["secret"].values():
        for text in secret["keys"]:
            key_group, _, key = text.partition(":")
            if key_group == group:
                config[f"{key}.secret"] = f"ring:{group}/{key}"
    parts = {"state": "ready", "config": config, **describe_spec(spec)}
    if name == "api":
        parts |= {
            "release": spec.ident.version,
            "program": spec.ident.version,
            "nofile": table["limits"]["nofile"],
            "region": config.get("region"),
            "has audit login": "audit_password.secret" in config,
        }
    if name == "nginx":
        header = re.search(rf"add_header {HEADER} (\w+)", str(config.get("directives")))
        parts["header"] = header and header[1]
    return parts
