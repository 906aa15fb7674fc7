"""What programs see of Stead: exit codes and JSON of commands, HTTP answers, metafiles, template
data, hooks with their variables.

One scenario on loopback: a package with every plan field is built, published, run and changed. Of
each answer its shape is kept (keys and types), so that two runs are alike. `python -m
tests.support.released.observe FILE` writes what the present code shows, to be kept with a release.
"""

from __future__ import annotations

import json
import os
import shutil
import sys
import tempfile
import urllib.error
import urllib.request
from pathlib import Path
from typing import Any

from tests.support import forked
from tests.support.fleet.demo_stages import Done, Story
from tests.support.paths import PROJECT
from tests.support.ports import free_port
from tests.support.waiting import until

PLAN = PROJECT / "tests/released/plan"
ORIGIN, NAME = "old", "whole"
GROUP = f"{NAME}.default"


def shape(value: Any) -> Any:
    """Keys and types. Of a list the union of its items, since one of them may leave a value out."""
    if isinstance(value, dict):
        return {str(key): shape(item) for key, item in value.items()}
    if isinstance(value, list):
        merged: Any = None
        for item in value:
            merged = shape(item) if merged is None else union(merged, shape(item))
        return [merged] if value else []
    return (
        "null"
        if value is None
        else "number"
        if isinstance(value, (int, float)) and not isinstance(value, bool)
        else type(value).__name__
    )


def union(one: Any, other: Any) -> Any:
    if isinstance(one, dict) and isinstance(other, dict):
        return {
            key: union(one[key], other[key])
            if key in one and key in other
            else one.get(key, other.get(key))
            for key in {**one, **other}
        }
    if isinstance(one, list) and isinstance(other, list):
        return one if not other else other if not one else [union(one[0], other[0])]
    return other if one == "null" else one


def missing(released: Any, present: Any, where: str = "") -> list[str]:
    """What the released shape has and the present one has not. More keys are fine; a value that may
    be null may have become one.
    """
    if isinstance(released, dict):
        if not isinstance(present, dict):
            return (
                []
                if present == "null" and where
                else [f"{where}: is {kind(present)} instead of an object"]
            )
        lost = [f"{where}.{key}: is gone" for key in released if key not in present]
        return lost + [
            row
            for key in released
            if key in present
            for row in missing(released[key], present[key], f"{where}.{key}")
        ]
    if isinstance(released, list):
        if not isinstance(present, list):
            return [f"{where}: is {kind(present)} instead of a list"]
        return missing(released[0], present[0], f"{where}[]") if released and present else []
    if released in ("null", present) or present == "null":
        return []
    return [f"{where}: is {kind(present)} instead of {released}"]


def kind(value: Any) -> str:
    return (
        "an object"
        if isinstance(value, dict)
        else "a list"
        if isinstance(value, list)
        else str(value)
    )


class QuickStory(Story):
    """A story whose programs are forks of this process."""

    def command(self, *args: str, env: dict[str, str], stdin: str = "") -> Done:
        kept = {
            name: value
            for name, value in os.environ.items()
            if not name.startswith(("STEAD_", "HAB_"))
        }
        done = forked.stead(*args, env=kept | env, stdin=stdin, cwd=self.home)
        return Done(done.returncode, done.stdout, done.stderr)

    def spawn(self, *args: str, env: dict[str, str], log: str) -> Any:
        kept = {
            name: value
            for name, value in os.environ.items()
            if not name.startswith(("STEAD_", "HAB_"))
        }
        with (self.home / log).open("wb") as out:
            child = forked.start(args, kept | env, out.fileno())
        self.children.append(child)  # type: ignore[arg-type]  # it has what is used of a Popen
        return child

    def ok(self, *args: str, env: dict[str, str], stdin: str = "") -> Done:
        done = self.command(*args, env=env, stdin=stdin)
        assert done.code == 0, (
            f"stead {' '.join(args)} ended with {done.code}\n{done.out}\n{done.err}"
        )
        return done


class Observer(QuickStory):
    """Runs the scenario and notes what it sees under a name for each thing."""

    def __post_init__(self) -> None:
        super().__post_init__()
        self.seen: dict[str, dict[str, Any]] = {
            "commands": {},
            "exit": {},
            "depot": {},
            "gateway": {},
            "package": {},
            "service": {},
        }
        self.env = {"STEAD_ROOT": str(self.home / "root"), "STEAD_ORIGIN": ORIGIN}

    def note(self, command: str, *args: str, stdin: str = "", code: int = 0) -> Any:
        """Run `command ARGS --json` and keep the shape of its answer; the parsed answer."""
        done = self.command(*command.split(), *args, "--json", env=self.env, stdin=stdin)
        assert done.code == code, (
            f"stead {command} {' '.join(args)} ended with {done.code}, not {code}\n{done.out}\n"
            f"{done.err}"
        )
        data = json.loads(done.out) if done.out.strip() else None
        for row in data if isinstance(data, list) else [data]:
            if isinstance(row, dict) and isinstance(row.get("hooks"), dict):
                # those that have run by now
                row["hooks"] = dict.fromkeys(["NAME"] if row["hooks"] else [], "how it ended")
        self.seen["commands"][command] = union(
            self.seen["commands"].get(command, "null"), shape(data)
        )
        return data

    def refused(
        self, name: str, code: int, *args: str, stdin: str = "", env: dict[str, str] | None = None
    ) -> Done:
        """A command that fails in a known way: its exit code, and the keys of its error."""
        done = self.command(*args, env=self.env | (env or {}), stdin=stdin)
        self.seen["exit"][name] = {"code": done.code}
        assert done.code == code, (
            f"stead {' '.join(args)} ended with {done.code}, not {code}\n{done.out}\n{done.err}"
        )
        if "--json" in args:
            self.seen["exit"][name]["error"] = shape(json.loads(done.err.strip().splitlines()[-1]))
        return done

    def get(self, part: str, route: str, url: str, token: str = "") -> None:
        request = urllib.request.Request(
            url, headers={"Authorization": f"Bearer {token}"} if token else {}
        )
        try:
            with urllib.request.urlopen(request, timeout=10) as answer:
                status, body, kind_of = (
                    answer.status,
                    answer.read(),
                    answer.headers["Content-Type"] or "",
                )
        except urllib.error.HTTPError as error:
            with error:
                status, body, kind_of = (
                    error.code,
                    error.read(),
                    error.headers["Content-Type"] or "",
                )
        self.seen[part][route] = {
            "status": status,
            "body": shape(json.loads(body)) if "json" in kind_of and body.strip() else "text",
        }


def observe(home: Path) -> dict[str, dict[str, Any]]:
    """The whole scenario; everything it started has ended when it returns."""
    observer = Observer(home)
    try:
        ident = packages(observer)
        url = depot(observer, ident)
        gateway = supervisor(observer, url, ident)
        groups(observer, ident, gateway)
        errors(observer, ident)
        observer.note("sup term")
    finally:
        observer.close()
    return observer.seen


def packages(it: Observer) -> str:
    """Keys, a build, and what the artifact says."""
    it.note("origin key generate", ORIGIN)
    it.note("origin key list")
    it.note("plan init", "fresh")
    it.note("plan check", "fresh")
    shutil.copytree(PLAN, it.home / "plan")
    made = it.note("pkg build", "plan")
    ident, artifact = str(made["ident"]), str(made["artifact"])
    for command in ("pkg info", "pkg header", "pkg hash", "pkg verify", "pkg install"):
        it.note(command, artifact)
    for command in ("pkg list", "pkg path", "pkg env", "pkg dependencies"):
        it.note(command, ident)
    it.note("pkg provides", "whole")
    installed = it.home / "root/pkgs" / ident
    it.seen["package"] = {
        "files": {path.name: "file" for path in installed.iterdir() if path.is_file()}
    }
    import tomllib

    it.seen["package"]["service.toml"] = shape(
        tomllib.loads((installed / "service.toml").read_text())
    )
    return ident


def depot(it: Observer, ident: str) -> str:
    """A depot, its tokens, and its answers; its URL."""
    url = f"http://127.0.0.1:{free_port()}"
    it.spawn("depot", "serve", "--listen", url.removeprefix("http://"), env=it.env, log="depot.log")
    until(
        "the depot answers",
        lambda: urllib.request.urlopen(f"{url}/v1/status", timeout=5).status == 200,
    )
    token = it.note("depot token create", "--account", "ann", "--scope", "admin")
    it.note("depot token list")
    spare = it.note(
        "depot token create", "--account", "bob", "--scope", f"publish:{ORIGIN}", "--expires", "1d"
    )
    it.note("depot token revoke", str(spare["id"]))
    it.env |= {"STEAD_DEPOT_URL": url, "STEAD_TOKEN": str(token["token"])}
    it.note("origin create", ORIGIN)
    it.note("origin info", ORIGIN)
    artifact = next((it.home / "root/cache/artifacts").glob(f"{ORIGIN}-{NAME}-*.hart"))
    it.note("pkg upload", str(artifact))
    it.note("pkg promote", ident, "stable")
    it.note("pkg channels", ident)
    it.note("pkg search", NAME)
    it.note("origin key upload", ORIGIN)
    it.note("origin key download", ORIGIN)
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
        known = route.replace(ident.rsplit("/", maxsplit=1)[-1], "RELEASE")
        it.get("depot", known, f"{url}{route}?target=x86_64-linux", str(token["token"]))
    it.note("pkg demote", ident, "stable")
    it.note("pkg promote", ident, "stable")
    habitat = {
        "STEAD_ROOT": it.env["STEAD_ROOT"],
        "HAB_BLDR_URL": url,
        "HAB_AUTH_TOKEN": it.env["STEAD_TOKEN"],
    }
    it.ok("origin", "create", "another", env=habitat)
    keys = habitat | {
        "STEAD_ROOT": str(it.home / "elsewhere"),
        "HAB_CACHE_KEY_PATH": str(it.home / "root/cache/keys"),
    }
    assert it.ok("origin", "key", "list", "--json", env=keys).data, "HAB_CACHE_KEY_PATH is not used"
    (it.home / "fresh/default.toml").write_text("")
    assert (
        it.ok("pkg", "build", "fresh", "--json", env=keys | {"HAB_ORIGIN": ORIGIN})
        .data["ident"]
        .startswith(f"{ORIGIN}/fresh/")
    )
    return url


def supervisor(it: Observer, url: str, ident: str) -> str:
    """A supervisor that runs the package; the gateway's URL."""
    gateway = f"127.0.0.1:{free_port()}"
    own = "--own-user" if os.getuid() else ""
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
    it.spawn(
        "sup",
        "run",
        *options,
        *filter(None, [own]),
        env=it.env | {"HAB_WHOLE": 'greeting = "from HAB_WHOLE"'},
        log="supervisor.log",
    )
    it.note("sup status", "--wait", "30")
    it.note(
        "svc load",
        f"{ORIGIN}/{NAME}",
        "--channel",
        "stable",
        "--strategy",
        "rolling",
        "--wait",
        "30",
    )
    until("it is healthy", lambda: it.note("svc status", NAME)[0]["health"] == "healthy")
    it.note("svc status")
    assert it.note("config show", NAME)["config"]["greeting"] == "from HAB_WHOLE", (
        "the package's own variable is no configuration layer"
    )
    until("its post-run hook was called", (it.home / f"root/svc/{NAME}/data/hook.post-run").exists)
    # with a reload mark: the reconfigure hook
    it.note("config apply", GROUP, stdin='greeting = "once more"\n')
    it.note("file upload", GROUP, str(PLAN / "default.toml"))
    until(
        "its file-updated hook was called",
        (it.home / f"root/svc/{NAME}/data/hook.file-updated").exists,
    )
    it.note("file list", GROUP)
    it.note("file remove", GROUP, "default.toml")
    it.note("svc stop", NAME)
    it.note("svc start", NAME)
    data = it.home / f"root/svc/{NAME}"
    it.seen["service"]["template data"] = shape(json.loads((data / "config/data.json").read_text()))
    it.seen["service"]["directories"] = {
        path.name: "directory" for path in data.iterdir() if path.is_dir()
    }
    return f"http://{gateway}"


def groups(it: Observer, ident: str, gateway: str) -> None:
    """Configuration, rollouts, ring, leases, jobs, and the host as a file."""
    for command in (
        "config show",
        "config history",
        "deploy status",
        "deploy history",
        "lease status",
    ):
        it.note(command, GROUP)
    it.note("lease electorate", "other.default", str(it.note("ring status")["member"]))
    it.note("config diff", GROUP, "1")
    it.note("config revert", GROUP, "1")
    it.note("rehearse", GROUP, "--to", ident)
    for command in (
        "deploy freeze",
        "deploy lift",
        "ring status",
        "ring members",
        "ring records",
        "verify",
    ):
        it.note(command)
    it.note("why", NAME)
    it.note("svc logs", NAME, "--lines", "1")
    it.note("deploy hold", GROUP)
    it.note("deploy lift", GROUP)
    host = it.home / "host.toml"
    host.write_text(it.command("export", env=it.env).out)
    it.note("apply", str(host), "--yes")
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
        it.get("gateway", route, f"{gateway}{route}")
    it.note("svc run-once", f"{ORIGIN}/{NAME}", "--name", "job", "--timeout", "10", code=124)
    it.note("svc unload", NAME)
    it.note("pkg uninstall", ident)  # its hook is the last one
    it.seen["service"]["hooks"] = {
        path.name.removeprefix("hook."): dict.fromkeys(path.read_text().split(), "set")
        for path in sorted((it.home / f"root/svc/{NAME}/data").glob("hook.*"))
    }


def errors(it: Observer, ident: str) -> None:
    """One command for each exit code that scripts may ask for."""
    it.refused("usage", 2, "svc", "load")
    it.refused("malformed value", 3, "pkg", "list", "a/b/c/d/e", "--json")
    bad = it.home / "bad"
    bad.mkdir()
    (bad / "plan.toml").write_text("[package]\nnam = 1\n")
    it.refused("malformed plan", 3, "plan", "check", str(bad))
    stranger = it.home / "stranger"
    artifact = str(next((it.home / "root/cache/artifacts").glob("*.hart")))
    it.refused(
        "unknown key", 4, "pkg", "install", artifact, "--json", env={"STEAD_ROOT": str(stranger)}
    )
    it.refused("no such package", 5, "pkg", "path", f"{ORIGIN}/nothing", "--json")
    it.refused("no such service", 5, "svc", "stop", "nothing", "--json")
    it.refused("exists already", 6, "plan", "init", "fresh")
    nobody = {"STEAD_DEPOT_URL": f"http://127.0.0.1:{free_port()}"}
    it.refused("no depot", 7, "pkg", "search", NAME, "--json", env=nobody)
    it.refused("no supervisor", 7, "svc", "status", env={"STEAD_ROOT": str(stranger)})
    it.refused("bad token", 8, "origin", "create", "other", env={"STEAD_TOKEN": "nonsense"})
    step = it.home / "step"
    step.mkdir()
    (step / "plan.toml").write_text(
        '[package]\nname = "step"\nversion = "1"\n[steps]\nbuild = "exit 7"\n'
    )
    it.refused("build step", 10, "pkg", "build", str(step))
    (step / "plan.toml").write_text(
        '[package]\nname = "dies"\nversion = "1"\n[service]\nrun = "false"\nuser = "root"\n'
    )
    it.note("pkg build", str(step))
    it.note("pkg install", str(next((it.home / "root/cache/artifacts").glob("*dies*.hart"))))
    it.refused("not ready", 11, "svc", "load", f"{ORIGIN}/dies", "--wait", "20", "--json")
    drifted = it.home / "drifted.toml"
    drifted.write_text(f'[service.dies]\nident = "{ORIGIN}/dies"\ndesired_state = "down"\n')
    it.refused("would change", 12, "apply", str(drifted), "--dry-run")
    it.note("svc unload", "dies")


def main() -> None:
    with tempfile.TemporaryDirectory(prefix="stead-observe-") as home:
        found = observe(Path(home))
    Path(sys.argv[1]).write_text(json.dumps(found, indent=1, sort_keys=True) + "\n")


if __name__ == "__main__":
    main()
