"""Test `stead up` with a Dockerfile application and PostgreSQL on SSH hosts."""

from __future__ import annotations

import json
import re
import secrets
import shlex
import shutil
import time
from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path

from self_test.runner import Runner, StepError

LOGIN = re.compile(r"(?P<user>\w[^@\s]*@)?(?P<host>\w[\w.-]*|\[[\w:.%]+\])(:(?P<port>\d+))?")
SSH_OPTIONS = ("BatchMode=yes", "ConnectTimeout=30", "ServerAliveInterval=15", "RemoteCommand=none")
NAME = "selftest"
DOMAIN = "selftest.test"
ROLLED_BACK = 11  # The exit code of `stead up` for a release that has failed.

PRELUDE = """
set -eu
sudo=$([ "$(id -u)" = 0 ] || echo sudo -n)
claim=/var/lib/stead-self-test
state=${XDG_STATE_HOME:-$HOME/.local/state}/stead
list_traces() {
  ls -d /hab /opt/stead /usr/bin/stead /var/backups/stead /etc/systemd/system/stead*.service \\
    /lib/systemd/system/stead*.service 2>/dev/null || true
  grep -Eo '^hab(-[^:]*)?:' /etc/passwd || true
  grep -Elsz '^supervisor[.]run$|(^|/)hab-sup$' /proc/[0-9]*/cmdline || true
}
"""
DESCRIBE = """
. /etc/os-release
echo "$PRETTY_NAME, $(uname -srm), $(systemctl --version | head -n 1)"
echo $(grep MemTotal /proc/meminfo), free disk: $(df -h --output=avail / | tail -n 1)
$sudo true
"""
# Uninstalling Stead leaves these paths of remote builds, images and the tunnel.
LIST_ABSENT_PATHS = """
for path in "$state" "/tmp/stead-build-$(id -u)" /run/stead-image /run/wireguard/stead0.sock; do
  [ -e "$path" ] || [ -L "$path" ] || echo "$path"
done
"""
# The link is created atomically, so that only one self-test can own the host.
CLAIM = '$sudo ln -sT "$1" $claim'
READ_CLAIM = "readlink $claim || true"
REMOVE = f"""
refuse() {{ echo "$1"; exit 1; }}
[ "$(readlink $claim)" = "$1" ] || refuse "$claim does not name this test, so nothing was removed."
shift
for path in /hab/svc /hab/projects; do
  names=$($sudo sh -c '[ ! -e "$0" ] || find -H "$0" "$@"' $path \\
    -mindepth 1 -maxdepth 1 ! -type f -printf '%f\\n')
  ! printf %s "$names" | grep -Evx '[.].*|{NAME}(-.*)?|web-server|private-network' ||
    refuse 'These services were added during the test, so nothing was removed.'
done
if [ -x /hab/bin/stead ]; then
  $sudo /hab/bin/stead sup uninstall --purge --yes
elif [ ! -L /hab ] && ! grep ' /hab[/ ]' /proc/mounts; then
  # An interrupted installation cannot remove itself.
  $sudo rm -rf /hab/bin /hab/cache /hab/pkgs /hab/projects
  $sudo rmdir /hab/* /hab 2>/dev/null || true
fi
for path; do
  if [ "$path" = "$state" ]; then
    # Everything else in this directory may hold the keys of a real project.
    for builds in "$state/people/"*; do
      [ "$(ls -A "$builds/sources" 2>/dev/null)" != {NAME} ] ||
        $sudo rm -rf --one-file-system "$builds"
    done
    rmdir "$state/people/"* "$state/people" "$state" 2>/dev/null || true
  else
    $sudo rm -rf --one-file-system "$path"
  fi
done
! list_traces | grep . || refuse 'These were kept, because they may not belong to the test.'
$sudo rm $claim
"""
# The request starts on the host, which therefore needs no DNS record, open port or curl.
REQUEST = f"""
timeout 60 bash -ec 'exec 3<>/dev/tcp/127.0.0.1/80
printf "%s HTTP/1.0\\r\\nHost: {DOMAIN}\\r\\nContent-Length: 0\\r\\n\\r\\n" "$0" >&3
cat <&3' "$1"
"""


class Host:
    """A host that runs shell scripts as the login user."""

    def __init__(self, runner: Runner, login: str) -> None:
        parts = LOGIN.fullmatch(login)
        assert parts
        self.login, self._runner = login, runner
        name = parts["host"].strip("[]")
        runner.private_values += [login, name]
        self._ssh = ["ssh", "-T", *(f"-o{option}" for option in SSH_OPTIONS)]
        if parts["port"]:
            self._ssh += ["-p", parts["port"]]
        self._ssh.append((parts["user"] or "") + name)
        self._claim_id, self._is_claimed = secrets.token_hex(5), False

    def hide_names(self) -> None:
        """Keep the names behind an SSH alias out of the report, also if the connection fails."""
        settings = self._runner.run("ssh", "-G", *self._ssh[1:])
        for value in re.findall(r"(?m)^(?:hostname|hostkeyalias|proxyjump) (.+)", settings):
            self._runner.private_values += [value, *re.findall(r"[\w-]+\.[\w.-]+", value)]
        name = self.run("uname -n")
        self._runner.private_values += [name, name.partition(".")[0]]

    def claim(self) -> None:
        paths = self.run(LIST_ABSENT_PATHS).splitlines()
        self._runner.remove_later(
            f"the project {NAME} on {self.login}; see docs/guides/self-test.md",
            partial(self._clean_up, paths),
        )
        self.run(CLAIM, self._claim_id)
        self._is_claimed = True

    def _clean_up(self, paths: Sequence[str]) -> None:
        # A claim may have succeeded although its connection was interrupted.
        if self._is_claimed or self.run(READ_CLAIM) == self._claim_id:
            self.run(REMOVE, self._claim_id, *paths)

    def run(self, script: str, *arguments: str) -> str:
        # The login shell may be fish, and its profile may print something.
        start = "self-test-output:"
        text = f"{PRELUDE}set -- {shlex.join(arguments)}\necho {start}\n{{ {script}\n}} </dev/null"
        return self._runner.run(*self._ssh, "sh", stdin=text).partition(start)[2].strip()

    def request(self, line: str) -> str:
        head, _, body = self.run(REQUEST, line).partition("\n\n")
        if head.split()[1:2] != ["200"]:
            raise StepError(f"{self.login} responded to {line} with:\n{head}\n{body}")
        return body


class ProjectTest:
    """The steps for SSH hosts."""

    def __init__(self, runner: Runner, logins: Sequence[str], base_image: str) -> None:
        self.runner, self.base_image = runner, base_image
        self.hosts = [Host(runner, login) for login in logins]
        self.project = runner.directory / NAME
        self.stead = partial(runner.run, "stead", cwd=self.project)
        self.engine = ""
        self.steps = {
            "tools": self.check_tools,
            "hosts": self.claim_hosts,
            "deploy": self.deploy,
            "update": self.update,
            "rollback": self.deploy_bad_release,
            "restore": self.restore,
        }

    def check_tools(self) -> None:
        choice = self.runner.environ.get("STEAD_IMAGE_BUILDER")
        engines = [choice] if choice else ["docker", "podman", "buildah"]
        self.runner.note_versions("stead")
        for engine in engines:
            with suppress(StepError, FileNotFoundError):
                self.runner.run(engine, "info")
                self.runner.note(self.runner.run(engine, "--version"))
                self.engine = engine
                return
        raise StepError(f"no image builder works; install or start {' or '.join(engines)}")

    def claim_hosts(self) -> None:
        """Check all hosts before changing any of them."""
        for host in self.hosts:
            host.hide_names()
            self.runner.note(f"{host.login}: {host.run(DESCRIBE)}")
            if traces := host.run("list_traces; [ ! -L $claim ] || echo $claim"):
                raise StepError(
                    f"{host.login} already has Stead or Habitat, whose data the cleanup would "
                    f"delete; use a fresh host. Found:\n{traces}"
                )
        for host in self.hosts:
            host.claim()

    def deploy(self) -> None:
        shutil.copytree(Path(__file__).with_name("application"), self.project)
        dockerfile = self.project / "Dockerfile"
        dockerfile.write_text(
            dockerfile.read_text().format(base_image=self.base_image, run_id=self.runner.id)
        )
        # A scheduled backup during the test would become the one that is restored.
        with (self.project / "stead.toml").open("a") as settings:
            settings.write(f'backup-at = "0 {(time.gmtime().tm_hour + 12) % 24} * * *"\n')
        label = f"stead-self-test={self.runner.id}"
        self.runner.remove_later(f"the images labeled {label}", partial(self.remove_images, label))
        hosts = [f"--host={host.login}" for host in self.hosts]
        self.deploy_version("1", *hosts, f"--domain={DOMAIN}", "--database=postgresql")
        self.hosts[-1].request("POST /")
        self.expect(version="1", rows=1)

    def update(self) -> None:
        self.deploy_version("2")
        self.expect(version="2", rows=1)

    def deploy_bad_release(self) -> None:
        self.deploy_version("bad", exit_code=ROLLED_BACK)
        self.expect(version="2", rows=1)

    def restore(self) -> None:
        (self.project / "version").write_text("2")  # A restore also deploys the directory.
        self.stead("backup")
        self.hosts[0].request("POST /")
        self.expect(version="2", rows=2)
        self.stead("restore", "--yes")
        self.expect(version="2", rows=1)
        self.stead("status")

    def deploy_version(self, version: str, *options: str, exit_code: int = 0) -> None:
        (self.project / "version").write_text(version)
        self.stead("up", "--yes", *options, exit_code=exit_code)

    def expect(self, version: str, rows: int) -> None:
        expected = json.dumps({"marker": self.runner.id, "version": version, "rows": rows})
        for host in self.hosts:
            if (page := host.request("GET /")) != expected:
                raise StepError(f"{host.login} serves {page}, not {expected}")

    def remove_images(self, label: str) -> None:
        query = (self.engine, "images", "--all", "--quiet", f"--filter=label={label}")
        # Deleting an image also deletes its untagged parents, and a parent cannot be deleted first.
        images = self.runner.run(*query).split()
        while images:
            try:
                self.runner.run(self.engine, "rmi", "--force", *dict.fromkeys(images))
            except StepError:
                earlier_images, images = images, self.runner.run(*query).split()
                if len(images) >= len(earlier_images):
                    raise
            else:
                return
