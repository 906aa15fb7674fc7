"""Record Stead's machine-readable output, so that it can be compared between releases.

One scenario builds, publishes, runs and reconfigures a package that uses every plan field. It
records exit codes, JSON output, HTTP responses, package metadata files, template data and hook
variables. Only the shape (keys and types) of each value is kept, so runs are reproducible.

`python -m tests.support.released.observe FILE` writes the recording for a new release.
"""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
import tempfile
import urllib.error
import urllib.request
from pathlib import Path
from typing import Any

from tests.support import forked
from tests.support.fleet.demo_stages import CommandResult
from tests.support.paths import PROJECT
from tests.support.ports import free_port
from tests.support.waiting import until

PLAN = PROJECT / "tests/released/plan"
ORIGIN, NAME = "old", "whole"
# The keys under which the releases' recordings have these commands.
RECORDED_AS = {
    "rollout freeze": ("deploy freeze", "deploy hold"),
    "rollout history": ("deploy history",),
    "rollout status": ("deploy status",),
    "rollout unfreeze": ("deploy lift",),
    "simulate": ("rehearse",),
}
GROUP = f"{NAME}.default"


def get_shape(value: Any) -> Any:
    """Reduce a JSON value to its keys and type names.

    The items of a list are merged, because an item may omit optional keys.
    """
    if isinstance(value, dict):
        return {str(key): get_shape(item) for key, item in value.items()}
    if isinstance(value, list):
        merged: Any = None
        for item in value:
            merged = get_shape(item) if merged is None else merge_shapes(merged, get_shape(item))
        return [merged] if value else []
    return (
        "null"
        if value is None
        else "number"
        if isinstance(value, (int, float)) and not isinstance(value, bool)
        else type(value).__name__
    )


def merge_shapes(one: Any, other: Any) -> Any:
    if isinstance(one, dict) and isinstance(other, dict):
        return {
            key: merge_shapes(one[key], other[key])
            if key in one and key in other
            else one.get(key, other.get(key))
            for key in {**one, **other}
        }
    if isinstance(one, list) and isinstance(other, list):
        return one if not other else other if not one else [merge_shapes(one[0], other[0])]
    return other if one == "null" else one


def find_shape_changes(released: Any, current: Any, where: str = "") -> list[str]:
    """List the keys of a released shape that are now missing or have a different type.

    Additional keys are allowed, and so are values that are now null.
    """
    if isinstance(released, dict):
        if not isinstance(current, dict):
            return (
                []
                if current == "null" and where
                else [f"{where}: is {describe_type(current)} instead of an object"]
            )
        lost = [f"{where}.{key}: is gone" for key in released if key not in current]
        return lost + [
            row
            for key in released
            if key in current
            for row in find_shape_changes(released[key], current[key], f"{where}.{key}")
        ]
    if isinstance(released, list):
        if not isinstance(current, list):
            return [f"{where}: is {describe_type(current)} instead of a list"]
        return (
            find_shape_changes(released[0], current[0], f"{where}[]")
            if released and current
            else []
        )
    if released in ("null", current) or current == "null":
        return []
    return [f"{where}: is {describe_type(current)} instead of {released}"]


def describe_type(value: Any) -> str:
    return (
        "an object"
        if isinstance(value, dict)
        else "a list"
        if isinstance(value, list)
        else str(value)
    )


class ForkedScenario:
    """Commands and servers that run as forks of the test process, with their files in `home`."""

    def __init__(self, home: Path) -> None:
        self.home = home
        self.children: list[forked.Forked] = []

    def close(self) -> None:
        while self.children:
            child = self.children.pop()
            child.terminate()
            try:
                child.wait(timeout=60)
            except subprocess.TimeoutExpired:
                child.kill()
                child.wait()

    def command(self, *args: str, env: dict[str, str], stdin: str = "") -> CommandResult:
        inherited = {
            name: value
            for name, value in os.environ.items()
            if not name.startswith(("STEAD_", "HAB_"))
        }
        result = forked.stead(*args, env=inherited | env, stdin=stdin, cwd=self.home)
        return CommandResult(result.returncode, result.stdout, result.stderr)

    def spawn(self, *args: str, env: dict[str, str], log: str) -> Any:
        inherited = {
            name: value
            for name, value in os.environ.items()
            if not name.startswith(("STEAD_", "HAB_"))
        }
        with (self.home / log).open("wb") as out:
            child = forked.start(args, inherited | env, out.fileno())
        self.children.append(child)
        return child

    def ok(self, *args: str, env: dict[str, str], stdin: str = "") -> CommandResult:
        result = self.command(*args, env=env, stdin=stdin)
        assert result.code == 0, (
            f"stead {' '.join(args)} exited with {result.code}\n{result.out}\n{result.err}"
        )
        return result


class Observer(ForkedScenario):
    """A command runner that records the shape of each result in `shapes`."""

    def __init__(self, home: Path) -> None:
        super().__init__(home)
        self.shapes: dict[str, dict[str, Any]] = {
            "commands": {},
            "exit": {},
            "depot": {},
            "gateway": {},
            "package": {},
            "service": {},
        }
        self.env = {"STEAD_ROOT": str(self.home / "root"), "STEAD_ORIGIN": ORIGIN}

    def record(self, command: str, *args: str, stdin: str = "", code: int = 0) -> Any:
        """Run a command with `--json`, record the shape of its output, and return the output."""
        result = self.command(*command.split(), *args, "--json", env=self.env, stdin=stdin)
        assert result.code == code, (
            f"stead {command} {' '.join(args)} exited with {result.code}, not {code}\n"
            f"{result.out}\n{result.err}"
        )
        data = json.loads(result.out) if result.out.strip() else None
        for row in data if isinstance(data, list) else [data]:
            if isinstance(row, dict) and isinstance(row.get("hooks"), dict):
                # Use a placeholder, because the set of hooks that have run depends on timing.
                row["hooks"] = dict.fromkeys(["NAME"] if row["hooks"] else [], "how it ended")
        for key in RECORDED_AS.get(command, (command,)):
            self.shapes["commands"][key] = merge_shapes(
                self.shapes["commands"].get(key, "null"), get_shape(data)
            )
        return data

    def record_failure(
        self, name: str, code: int, *args: str, stdin: str = "", env: dict[str, str] | None = None
    ) -> CommandResult:
        """Run a command that must fail, and record its exit code and the shape of its error."""
        result = self.command(*args, env=self.env | (env or {}), stdin=stdin)
        self.shapes["exit"][name] = {"code": result.code}
        assert result.code == code, (
            f"stead {' '.join(args)} exited with {result.code}, not {code}\n"
            f"{result.out}\n{result.err}"
        )
        if "--json" in args:
            self.shapes["exit"][name]["error"] = get_shape(
                json.loads(result.err.strip().splitlines()[-1])
            )
        return result

    def get(self, part: str, route: str, url: str, token: str = "") -> None:
        request = urllib.request.Request(
            url, headers={"Authorization": f"Bearer {token}"} if token else {}
        )
        try:
            with urllib.request.urlopen(request, timeout=10) as response:
                status, body, content_type = (
                    response.status,
                    response.read(),
                    response.headers["Content-Type"] or "",
                )
        except urllib.error.HTTPError as error:
            with error:
                status, body, content_type = (
                    error.code,
                    error.read(),
                    error.headers["Content-Type"] or "",
                )
        self.shapes[part][route] = {
            "status": status,
            "body": get_shape(json.loads(body))
            if "json" in content_type and body.strip()
            else "text",
        }


def observe(home: Path) -> dict[str, dict[str, Any]]:
    """Run the whole scenario, stop its processes, and return the recorded shapes."""
    observer = Observer(home)
    try:
        ident = record_packages(observer)
        url = record_depot(observer, ident)
        gateway = record_supervisor(observer, url, ident)
        record_groups(observer, ident, gateway)
        record_errors(observer, ident)
        observer.record("sup term")
    finally:
        observer.close()
    return observer.shapes


def record_packages(observer: Observer) -> str:
    """Record the key, plan and package commands. Return the ident of the built package."""
    observer.record("origin key generate", ORIGIN)
    observer.record("origin key list")
    observer.record("plan init", "fresh")
    observer.record("plan check", "fresh")
    shutil.copytree(PLAN, observer.home / "plan")
    package = observer.record("pkg build", "plan")
    ident, artifact = str(package["ident"]), str(package["artifact"])
    for command in ("pkg info", "pkg header", "pkg hash", "pkg verify", "pkg install"):
        observer.record(command, artifact)
    for command in ("pkg list", "pkg path", "pkg env", "pkg dependencies"):
        observer.record(command, ident)
    observer.record("pkg provides", "whole")
    installed = observer.home / "root/pkgs" / ident
    observer.shapes["package"] = {
        "files": {path.name: "file" for path in installed.iterdir() if path.is_file()}
    }
    import tomllib

    observer.shapes["package"]["service.toml"] = get_shape(
        tomllib.loads((installed / "service.toml").read_text())
    )
    return ident


def record_depot(observer: Observer, ident: str) -> str:
    """Start a depot, record its commands and HTTP responses, and return its URL."""
    url = f"http://127.0.0.1:{free_port()}"
    observer.spawn(
        "depot", "serve", "--listen", url.removeprefix("http://"), env=observer.env, log="depot.log"
    )
    until(
        "the depot responds",
        lambda: urllib.request.urlopen(f"{url}/v1/status", timeout=5).status == 200,
    )
    token = observer.record("depot token create", "--account", "ann", "--scope", "admin")
    observer.record("depot token list")
    spare = observer.record(
        "depot token create", "--account", "bob", "--scope", f"publish:{ORIGIN}", "--expires", "1d"
    )
    observer.record("depot token revoke", str(spare["id"]))
    observer.env |= {"STEAD_DEPOT_URL": url, "STEAD_TOKEN": str(token["token"])}
    observer.record("origin create", ORIGIN)
    observer.record("origin info", ORIGIN)
    artifact = next((observer.home / "root/cache/artifacts").glob(f"{ORIGIN}-{NAME}-*.hart"))
    observer.record("pkg upload", str(artifact))
    observer.record("pkg promote", ident, "stable")
    observer.record("pkg channels", ident)
    observer.record("pkg search", NAME)
    observer.record("origin key upload", ORIGIN)
    observer.record("origin key download", ORIGIN)
    package = f"/v1/depot/pkgs/{ident}"
    for route in (
        "/v1/status",
        "/v1/profile",
        f"/v1/depot/origins/{ORIGIN}",
        f"/v1/depot/origins/{ORIGIN}/keys",
        f"/v1/depot/channels/{ORIGIN}",
        f"/v1/depot/channels/{ORIGIN}/stable/pkgs",
        f"/v1/depot/channels/{ORIGIN}/stable/pkgs/{NAME}/latest",
        f"/v1/depot/pkgs/{ORIGIN}/{NAME}",
        f"/v1/depot/pkgs/{ORIGIN}/{NAME}/latest",
        f"/v1/depot/pkgs/search/{NAME}",
        package,
        f"{package}/channels",
        f"{package}/download",
    ):
        route_name = route.replace(ident.rsplit("/", maxsplit=1)[-1], "RELEASE")
        observer.get("depot", route_name, f"{url}{route}?target=x86_64-linux", str(token["token"]))
    observer.record("pkg demote", ident, "stable")
    observer.record("pkg promote", ident, "stable")
    habitat = {
        "STEAD_ROOT": observer.env["STEAD_ROOT"],
        "HAB_BLDR_URL": url,
        "HAB_AUTH_TOKEN": observer.env["STEAD_TOKEN"],
    }
    observer.ok("origin", "create", "another", env=habitat)
    keys = habitat | {
        "STEAD_ROOT": str(observer.home / "elsewhere"),
        "HAB_CACHE_KEY_PATH": str(observer.home / "root/cache/keys"),
    }
    assert observer.ok("origin", "key", "list", "--json", env=keys).data, (
        "HAB_CACHE_KEY_PATH is not used"
    )
    (observer.home / "fresh/default.toml").write_text("")
    assert (
        observer.ok("pkg", "build", "fresh", "--json", env=keys | {"HAB_ORIGIN": ORIGIN})
        .data["ident"]
        .startswith(f"{ORIGIN}/fresh/")
    )
    return url


def record_supervisor(observer: Observer, url: str, ident: str) -> str:
    """Run the package in a supervisor, record the service commands, and return the HTTP URL."""
    gateway = f"127.0.0.1:{free_port()}"
    user_option = "--own-user" if os.getuid() else ""
    options = (
        "--no-mdns",
        "--update-period",
        "1",
        "--url",
        url,
        "--listen-gossip",
        "127.0.0.1:0",
        "--listen-http",
        gateway,
    )
    observer.spawn(
        "sup",
        "run",
        *options,
        *filter(None, [user_option]),
        env=observer.env | {"HAB_WHOLE": 'greeting = "from HAB_WHOLE"'},
        log="supervisor.log",
    )
    observer.record("sup status", "--wait", "30")
    observer.record(
        "svc load",
        f"{ORIGIN}/{NAME}",
        "--channel",
        "stable",
        "--strategy",
        "rolling",
        "--wait",
        "30",
    )
    until(
        "the service is healthy",
        lambda: observer.record("svc status", NAME)[0]["health"] == "healthy",
    )
    observer.record("svc status")
    assert observer.record("config show", NAME)["config"]["greeting"] == "from HAB_WHOLE", (
        "HAB_WHOLE was not applied to the configuration"
    )
    until(
        "the post-run hook was called",
        (observer.home / f"root/svc/{NAME}/data/hook.post-run").exists,
    )
    # This setting is reloadable, so changing it runs the reconfigure hook.
    observer.record("config apply", GROUP, stdin='greeting = "once more"\n')
    observer.record("file upload", GROUP, str(PLAN / "default.toml"))
    until(
        "the file-updated hook was called",
        (observer.home / f"root/svc/{NAME}/data/hook.file-updated").exists,
    )
    observer.record("file list", GROUP)
    observer.record("file remove", GROUP, "default.toml")
    observer.record("svc stop", NAME)
    observer.record("svc start", NAME)
    data = observer.home / f"root/svc/{NAME}"
    observer.shapes["service"]["template data"] = get_shape(
        json.loads((data / "config/data.json").read_text())
    )
    observer.shapes["service"]["directories"] = {
        path.name: "directory" for path in data.iterdir() if path.is_dir()
    }
    return f"http://{gateway}"


def record_groups(observer: Observer, ident: str, gateway: str) -> None:
    """Record the configuration, rollout, ring, lease, job and export commands."""
    for command in (
        "config show",
        "config history",
        "rollout status",
        "rollout history",
        "lease status",
    ):
        observer.record(command, GROUP)
    observer.record(
        "lease electorate", "other.default", str(observer.record("ring status")["member"])
    )
    observer.record("config diff", GROUP, "1")
    observer.record("config revert", GROUP, "1")
    observer.record("simulate", GROUP, "--to", ident)
    for command in (
        "rollout freeze",
        "rollout unfreeze",
        "ring status",
        "ring members",
        "ring records",
        "verify",
    ):
        observer.record(command)
    observer.record("why", NAME)
    observer.record("svc logs", NAME, "--lines", "1")
    observer.record("rollout freeze", GROUP)
    observer.record("rollout unfreeze", GROUP)
    host = observer.home / "host.toml"
    host.write_text(observer.command("export", env=observer.env).out)
    observer.record("apply", str(host), "--yes")
    for route in (
        "/",
        "/v1/ring",
        "/v1/census",
        "/v1/services",
        f"/v1/services/{NAME}",
        f"/v1/services/{NAME}/health",
        "/metrics",
        "/v1/nothing",
    ):
        observer.get("gateway", route, f"{gateway}{route}")
    observer.record(
        "svc run-once", f"{ORIGIN}/{NAME}", "--name", "job", "--timeout", "10", code=124
    )
    observer.record("svc unload", NAME)
    observer.record("pkg uninstall", ident)  # This runs the last remaining hook.
    observer.shapes["service"]["hooks"] = {
        path.name.removeprefix("hook."): dict.fromkeys(path.read_text().split(), "set")
        for path in sorted((observer.home / f"root/svc/{NAME}/data").glob("hook.*"))
    }


def record_errors(observer: Observer, ident: str) -> None:
    """Record a failing command for each exit code that scripts may depend on."""
    observer.record_failure("usage", 2, "svc", "load")
    observer.record_failure("malformed value", 3, "pkg", "list", "a/b/c/d/e", "--json")
    bad = observer.home / "bad"
    bad.mkdir()
    (bad / "plan.toml").write_text("[package]\nnam = 1\n")
    observer.record_failure("malformed plan", 3, "plan", "check", str(bad))
    empty_root = observer.home / "stranger"
    artifact = str(next((observer.home / "root/cache/artifacts").glob("*.hart")))
    observer.record_failure(
        "unknown key", 4, "pkg", "install", artifact, "--json", env={"STEAD_ROOT": str(empty_root)}
    )
    observer.record_failure("no such package", 5, "pkg", "path", f"{ORIGIN}/nothing", "--json")
    observer.record_failure("no such service", 5, "svc", "stop", "nothing", "--json")
    observer.record_failure("exists already", 6, "plan", "init", "fresh")
    unreachable_depot = {"STEAD_DEPOT_URL": f"http://127.0.0.1:{free_port()}"}
    observer.record_failure("no depot", 7, "pkg", "search", NAME, "--json", env=unreachable_depot)
    observer.record_failure(
        "no supervisor", 7, "svc", "status", env={"STEAD_ROOT": str(empty_root)}
    )
    observer.record_failure(
        "bad token", 8, "origin", "create", "other", env={"STEAD_TOKEN": "nonsense"}
    )
    step = observer.home / "step"
    step.mkdir()
    (step / "plan.toml").write_text(
        '[package]\nname = "step"\nversion = "1"\n[steps]\nbuild = "exit 7"\n'
    )
    observer.record_failure("build step", 10, "pkg", "build", str(step))
    (step / "plan.toml").write_text(
        '[package]\nname = "dies"\nversion = "1"\n[service]\nrun = "false"\nuser = "root"\n'
    )
    observer.record("pkg build", str(step))
    observer.record(
        "pkg install", str(next((observer.home / "root/cache/artifacts").glob("*dies*.hart")))
    )
    observer.record_failure(
        "not ready", 11, "svc", "load", f"{ORIGIN}/dies", "--wait", "20", "--json"
    )
    drifted = observer.home / "drifted.toml"
    drifted.write_text(f'[service.dies]\nident = "{ORIGIN}/dies"\ndesired_state = "down"\n')
    observer.record_failure("would change", 12, "apply", str(drifted), "--dry-run")
    observer.record("svc unload", "dies")


def main() -> None:
    with tempfile.TemporaryDirectory(prefix="stead-observe-") as home:
        shapes = observe(Path(home))
    Path(sys.argv[1]).write_text(json.dumps(shapes, indent=1, sort_keys=True) + "\n")


if __name__ == "__main__":
    main()
