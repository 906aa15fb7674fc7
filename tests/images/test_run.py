"""Integration tests that run container images under a real supervisor, with runc and pasta.

`host` is the supervisor. `install_sample(root, N)` installs version N of a web server that responds
with its version, and `build` installs a modified one. SHOP and BLOG are two such services, and a
plan is a package's build recipe.

Capitalised keywords of `build` set the image's configuration. Its entry point writes $GREETING to
/etc/greeting, runs $SETUP, and starts the server as user 33. `get` returns the server's response,
and `host.apply(group, N, text)` applies version N of a service's configuration.
"""

from __future__ import annotations

import os
import pwd
import random
import shutil
import signal
import socket
import subprocess
import threading
from collections import Counter
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from hart.ident import Ident
from hart.image.owners import get_range_start
from hart.image.rules import Volumes
from hart.root import Root
from steadlib.errors import ErrorCode, ServiceError
from steadlib.linux import procfs
from steadlib.linux.service_user import list_service_users
from tests.support.builder.shared_caches import share_downloads
from tests.support.network_isolation import loopback_only
from tests.support.packages.image_application import write_application
from tests.support.packages.image_services import (
    BLOG,
    PORTS,
    SHOP,
    build,
    build_and_install,
    build_sample_once,
    get,
    install_sample,
    stead,
    write_plan,
)
from tests.support.supervisor.leading_server import BIND, GROUP, elect_server, greet, load_server
from tests.support.supervisor.real_supervisor import RealSupervisor, install_package, run_supervisor
from tests.support.waiting import until

pytestmark = [
    pytest.mark.slow,
    pytest.mark.network,
    pytest.mark.skipif(os.geteuid() != 0, reason="running an image requires root"),
]
COMPOSE = """
services:
  web:
    build: .
    ports: ["8080:80"]
    volumes: &volumes ["data:/data"]
    depends_on: {migrate: {condition: service_completed_successfully}}
  migrate: {build: ., volumes: *volumes, command: "sh -c 'echo migrated >>/data/schema'"}
  worker:
    build: .
    volumes: *volumes
    environment: {QUEUE: mail}
    command: sh -c 'cat /data/schema >/data/$$QUEUE; exec sleep 600'
"""


@pytest.fixture(scope="module")
def root_with_runtime() -> Iterator[Root]:
    with TemporaryDirectory() as directory:
        root = Root(Path(directory, "root"))
        assert stead(root, "origin", "key", "generate", "t").returncode == 0
        share_downloads(root.sources)
        build_sample_once(root.path, 1, SHOP)  # Only this build needs the network.
        yield root


@pytest.fixture
def root(root_with_runtime: Root) -> Iterator[Root]:
    root = root_with_runtime
    with loopback_only():
        yield root
    for log in root.path.glob("svc/*/logs/*.log"):
        if not log.is_symlink():
            print(log.name, log.read_text()[-2000:])
    for user in list_service_users(root.path / "svc"):
        # This fails if the user has left a process behind.
        until(f"{user} is deleted", lambda user=user: not subprocess.call(["userdel", user]))
    for path in (root.sup, root.path / "svc", *(root.pkgs / "t" / name for name in PORTS)):
        shutil.rmtree(path, ignore_errors=True)


@pytest.fixture
def host(root: Root) -> Iterator[RealSupervisor]:
    with run_supervisor(root) as host:
        yield host


def run_in_container(root: Root, script: str, name: str = SHOP) -> str:
    """Run a bash script inside the service's container and return its output."""
    result = stead(root, "svc", "exec", name, "bash", "-ec", script)
    assert result.returncode == 0, result.stderr
    return result.stdout.strip()


def update(host: RealSupervisor, release: str) -> None:
    """Load `release` and wait until it has replaced the old instance."""
    ident = Ident.parse(release)
    host.load(release, force=True)
    host.until("the release serves", lambda: get(PORTS[ident.name]) == ident.version)
    host.until(
        "one instance is left",
        # These keys describe the old and the new instance during an update.
        lambda: {"earlier", "next"}.isdisjoint(host.service_status(ident.name)),
    )


def test_image_settings_apply_and_container_root_is_unprivileged(root, host) -> None:
    pid = host.load(build(root, 1, Volumes={"/data": {}}))["pid"]
    assert get() == "1"
    assert run_in_container(root, "id -u; pwd; cat /etc/greeting").split() == ["0", "/app", "hello"]
    run_in_container(root, "echo >/data/by-root; ! unshare --user ls")
    uid, volume = pwd.getpwnam(f"hab-{SHOP}").pw_uid, root.service(SHOP) / "data/data"
    # The container's root is the service user, and other users map into a private ID range.
    assert (volume / "by-root").stat().st_uid == uid
    assert (volume / "seed").stat().st_uid == get_range_start(uid) + 33
    assert (
        stead(root, "svc", "exec", SHOP, "sh", "-c", "read a; exit $a", input="7\n").returncode == 7
    )
    # All processes of the container are in the service's cgroup.
    pids = [pid]
    for parent in pids:
        pids += procfs.list_children(parent)  # This visits all descendants.
    assert len({Path(f"/proc/{pid}/cgroup").read_text() for pid in pids}) == 1

    # A configuration change restarts the container, using the image's stop signal.
    host.apply(f"{SHOP}.default", 1, "port = 9000\n[env]\nGREETING = \"a 'b'\\n$c\"")
    host.until_restarted(SHOP, pid)
    assert (get(9000), run_in_container(root, "cat /etc/greeting")) == ("1", "a 'b'\n$c")
    assert "got QUIT" in (root.service(SHOP) / "logs/run.log").read_text()
    # Commands can still use the volume while the service is stopped.
    host.send_command("stop", name=SHOP, wait_s=60)
    assert run_in_container(root, "ls /data").split() == ["by-root", "seed"]


def test_the_port_is_discovered_and_stays_closed_until_the_image_listens(root, host) -> None:
    variables = ["LISTEN=3000", "SETUP=until [ -e /tmp/go ]; do sleep 0.1; done"]
    host.load(
        build(root, 1, ExposedPorts={}, Env=variables, Healthcheck={"Test": ["CMD", "id"]}),
        wait_s=0,
    )
    log = root.service(SHOP) / "logs/run.log"
    host.until("the entry point runs", lambda: "started" in log.read_text())
    # "because" explains the service's state. 125 is the container launcher's failure code.
    host.until("a probe has failed", lambda: "code 125" in host.service_status(SHOP)["because"])
    assert get() == "ConnectionRefusedError"
    run_in_container(root, "echo >/tmp/go")
    host.until_state(SHOP, "ready")
    assert not get(path="/peer").startswith("127.")  # Many programs trust such clients.
    subprocess.run(["ip", "address", "add", "192.0.2.7", "dev", "lo"], check=True)
    assert get(path="/peer", address="192.0.2.7") == "192.0.2.7"


def test_the_health_check_runs_in_the_instance_and_is_killed_if_it_hangs(root, host) -> None:
    check = {"Test": ["CMD-SHELL", "[ ! -e ${MARKER?} ] || sleep 777"], "Timeout": 3 * 10**9}
    host.apply(f"{SHOP}.default", 1, '[env]\nMARKER = "/tmp/hang"')
    host.load(build(root, 1, Healthcheck=check | {"Interval": 10**9, "Retries": 2}))
    run_in_container(root, "echo >/tmp/hang")
    host.until(
        "the service is unhealthy", lambda: host.service_status(SHOP)["health"] == "unhealthy"
    )
    run_in_container(root, "rm /tmp/hang")
    host.until("the service is healthy", lambda: host.service_status(SHOP)["health"] == "healthy")
    # Hung checks (`sleep 777`) do not accumulate: at most one is still running.
    assert run_in_container(root, "grep -las '77[7]' /proc/*/cmdline | grep -c . || :") in (
        "0",
        "1",
    )


def test_a_worker_has_its_own_instance_and_reaches_a_bind(root, host) -> None:
    host.load(install_sample(root, 4, name=BLOG))
    script = "exec 3<>/dev/tcp/127.0.0.1/$0; echo >&3; cat <&3 >/data/reply; exec sleep 600"
    plan = f"""volumes = ["/data"]
[binds]
blog = ["port"]
[process.worker]
run = "exec run-image bash -c '{script}' {{{{sh bind.blog.first.cfg.port}}}}"
"""
    host.load(build(root, 1, plan), binds=[f"blog:{BLOG}.default"])
    reply = root.service(SHOP) / "data/data/reply"
    host.until("the worker has a reply", lambda: reply.read_text().endswith("\n4"))


def test_names_are_resolved_by_a_server_on_the_loopback_of_the_host(root, tmp_path) -> None:
    (tmp_path / "resolv.conf").write_text("nameserver 127.0.0.53\n")
    script = f'mount --bind {tmp_path}/resolv.conf /etc/resolv.conf; exec "$@"'
    with (
        run_supervisor(root, within=["unshare", "--mount", "sh", "-ec", script, "sh"]) as host,
        socket.socket(type=socket.SOCK_DGRAM) as server,
    ):
        server.bind(("127.0.0.53", 53))
        server.settimeout(60)

        def respond() -> None:
            query, client = server.recvfrom(512)
            # Reply with one A record for 192.0.2.9.
            answer = bytes.fromhex("c00c 0001 0001 00000001 0004 c0000209")
            server.sendto(query[:2] + bytes.fromhex("8180 0001 0001") + query[8:] + answer, client)

        host.load(install_sample(root, 1))
        threading.Thread(target=respond).start()
        assert run_in_container(root, "getent ahostsv4 mail.test").startswith("192.0.2.9 ")


@contextmanager
def count_responses() -> Iterator[Counter[str]]:
    """Send requests to both services in the background and count the responses by body."""
    responses, stop_event = Counter[str](), threading.Event()

    def request(port: int) -> None:
        while not stop_event.wait(0.01):
            responses[get(port)] += 1

    threads = [threading.Thread(target=request, args=[port]) for port in [*PORTS.values()] * 2]
    for thread in threads:
        thread.start()
    try:
        yield responses
    finally:
        stop_event.set()
        for thread in threads:
            thread.join()


def test_two_images_on_port_80_serve_through_updates_and_kills(root, host) -> None:
    first, second = install_sample(root, 1), install_sample(root, 2)
    broken = build(root, 3, Env=["SETUP=exit 1"])
    host.load(first)
    host.load(install_sample(root, 4, name=BLOG))
    with ExitStack() as stack, count_responses() as responses:
        update(host, second)
        with pytest.raises(ServiceError):
            host.load(broken, force=True)
        update(host, first)
        # The containers survive SIGKILL of the supervisor, and a new supervisor adopts them.
        pids = [host.service_status(name)["pid"] for name in PORTS]
        host.kill_supervisor()
        supervisor_pid = host.send_command("sup status")["pid"]
        host.process.send_signal(signal.SIGKILL)
        host.process.wait(timeout=60)
        until("the supervisor has exited", lambda: not procfs.is_alive(supervisor_pid))
        successor = stack.enter_context(run_supervisor(root))
        assert [successor.until_listed(name, "ready")["pid"] for name in PORTS] == pids
        update(successor, second)
    print(responses)
    # No request failed, and the broken version 3 never responded.
    assert set(responses) == {"1", "2", "4"}


def test_data_outside_volumes_blocks_updates_until_the_plan_declares_it(root, host) -> None:
    first = install_sample(root, 1)
    pid = host.load(first)["pid"]
    assert "unsaved" not in host.service_status(SHOP)
    run_in_container(
        root,
        "mkdir uploads; echo a >uploads/a; chown -R 33 uploads; echo b >x.db; echo c >x.db-wal",
    )
    read_script, data = "cat uploads/a x.db; stat -c %u uploads/a", ["a", "b", "33"]
    # The data survives a crash and a configuration change.
    os.kill(pid, signal.SIGKILL)
    pid = host.until_restarted(SHOP, pid)["pid"]
    host.apply(f"{SHOP}.default", 1, '[env]\nGREETING = "hi"')
    pid = host.until_restarted(SHOP, pid)["pid"]
    assert run_in_container(root, read_script).split() == data

    with pytest.raises(ServiceError) as caught:
        # The update is refused, and "unsaved" in the status suggests the missing volumes.
        host.load(install_sample(root, 2), force=True)
    assert caught.value.error_code == ErrorCode.UNSAVED_DATA
    row = host.service_status(SHOP)
    assert row["pid"] == pid
    assert row["unsaved"]["volumes"] == {"directories": ["/app/uploads"], "files": ["/app/x.db"]}

    # An update that declares the volumes keeps the data, and so does a rollback.
    for release in (
        build(root, 3, 'volumes = ["/app/uploads"]\ndata_files = ["/app/x.db"]'),
        first,
    ):
        update(host, release)
        assert run_in_container(root, read_script).split() == data
        assert "unsaved" not in host.service_status(SHOP)
    assert (root.service(SHOP) / "data/.files/app/x.db-wal").read_text() == "c\n"
    with pytest.raises(ServiceError) as caught:
        # A release that is not an image is refused too.
        host.load(str(install_package(root, f"t/{SHOP}/4/20260101000000")), force=True)
    assert caught.value.error_code == ErrorCode.UNSAVED_DATA


def test_rollback_keeps_data_outside_declared_volumes(root, host) -> None:
    first = install_sample(root, 1)
    host.load(install_sample(root, 2))
    run_in_container(root, "mkdir notes; echo a >notes/a.md")
    update(host, first)
    assert run_in_container(root, "cat notes/a.md") == "a"


@pytest.mark.timeout(600)
def test_a_random_sequence_of_changes_loses_no_write(root, host) -> None:
    rng, written = random.Random(2), {}  # This seed draws every path, action and script.
    releases = [install_sample(root, 1), build(root, 2, 'volumes = ["/data"]')]
    host.load(releases[-1])
    for step in range(3, 11):
        path = rng.choice(["/app/a.db", "/app/uploads/b", "/data/c", "/srv/notes/d.md"])
        action = rng.choice(["kill", "configure", "update", "roll back"])
        script = rng.choice([f"echo {step} >{path}", f"echo {step} >{path}~; mv {path}~ {path}"])
        print(f"{script}; then {action}")
        run_in_container(root, f"mkdir -p {Path(path).parent}; {script}")
        written[path], row = str(step), host.service_status(SHOP)
        if action == "kill":
            os.kill(row["pid"], signal.SIGKILL)
            host.until_restarted(SHOP, row["pid"])
        elif action == "configure":
            host.apply(f"{SHOP}.default", step, f'[env]\nGREETING = "{step}"')
            host.until_restarted(SHOP, row["pid"])
        elif action == "roll back" and len(releases) > 1:
            releases.pop()
            update(host, releases[-1])
        else:
            # Update to a plan that declares the volumes that the status suggests.
            advice = Volumes(**row.get("unsaved", {}).get("volumes", {})).format_settings()
            releases.append(build(root, step, advice.replace(" and ", "\n")))
            update(host, releases[-1])
        assert run_in_container(root, f"cat {' '.join(written)}").split() == [*written.values()]


@pytest.mark.usefixtures("compose_program")
def test_the_services_of_a_compose_file_share_their_volume(root, host, tmp_path) -> None:
    (source := tmp_path / SHOP).mkdir()
    (source / "Dockerfile").write_text("FROM base\n")
    (source / "compose.yaml").write_text(COMPOSE)
    write_application(source / "image.tar", "1")
    result = stead(root, "plan", "init", "--origin=t", "--image=Dockerfile", cwd=source)
    assert result.returncode == 0, result.stderr
    plan = source / "habitat/plan.toml"  # The archive stands in for the builder's output.
    plan.write_text(plan.read_text().replace('dockerfile = "Dockerfile"', 'archive = "image.tar"'))
    shutil.copy(root.path.with_name("plan") / "conda.lock", plan.parent)
    build_and_install(root, source)
    host.load(f"t/{SHOP}")
    report = root.service(SHOP) / "data/data/mail"
    host.until("the worker has run", lambda: report.exists() and report.read_text())
    assert (get(), run_in_container(root, "cat /data/mail")) == ("1", "migrated")


def test_a_release_hook_and_a_job_use_the_volumes(root, host) -> None:
    plan = """data_files = ["/app/db.json"]
[process.report]
run = "exec run-image --exec sh -c 'cat db.json >/data/report'"
cron = "0 0 1 1 *"
"""
    hooks = root.path.with_name("plan") / "hooks"
    hooks.mkdir()
    (hooks / "release").write_text("#!/bin/sh\nexec run-image --exec sh -c 'echo a >>db.json'\n")
    try:
        pid = host.load(build(root, 1, plan, Volumes={"/data": {}}))["pid"]
    finally:
        shutil.rmtree(hooks)
    run_in_container(root, "sed s/a/b/ db.json >new; mv new db.json")  # This replaces the link.
    assert "unsaved" not in host.service_status(SHOP)
    host.send_command("restart", name=SHOP, wait_s=60)
    host.until_restarted(SHOP, pid)
    result = stead(root, "svc", "run-once", SHOP, "--process=report")
    assert result.returncode == 0, result.stderr
    assert run_in_container(root, "cat db.json /data/report").split() == ["b", "b"]


def test_plan_test_command_deletes_the_service_user(root: Root) -> None:
    result = stead(root, "plan", "test", cwd=write_plan(root, 1))
    assert result.returncode == 0, result.stdout + result.stderr
    assert list_service_users(root.path) == [], result.stderr


def test_an_unprivileged_user_gets_port_80_and_a_rendered_file(root, host) -> None:
    config = root.path.with_name("plan") / "config"
    config.mkdir()
    (config / "version").write_text("port {{cfg.port}}")
    try:
        plan = 'config_files = { version = "/app/version" }'
        host.load(build(root, 1, plan, User="www", Entrypoint=[]))
    finally:
        shutil.rmtree(config)
    assert (get(), run_in_container(root, "id -u")) == ("port 8080", "33")


CONNECTED_PLAN = """
init = true
hosts = { web = "self" }
volumes = ["/data"]
[connections]
"/run/secrets/token" = "it's {a}"
[process.worker]
run = '''exec run-image bash -c 'trap "echo USR1 >/data/signal" USR1
until exec 3<>/dev/tcp/web/80; echo "GET / " >&3; grep OK <&3 >/data/page; do sleep 0.1; done
while :; do sleep 0.1; done' '''
stop_signal = "USR1"
stop_timeout_s = 1
"""


@pytest.mark.parametrize("hosts", ["", 'hosts = { db = "postgresql" }'], ids=["address", "name"])
def test_an_image_follows_the_leader_of_its_server_through_an_update(root, host, hosts) -> None:
    plan = hosts + '\n[connections]\nSERVER = "{postgresql.host}/{postgresql.port}"'
    idents = []
    for version in (1, 2):
        directory = write_plan(root, version, plan)
        with (directory / "default.toml").open("a") as defaults:
            defaults.write('[postgresql]\npassword = ""\n')
        idents.append(build_and_install(root, directory))

    def ask() -> str:
        return run_in_container(root, "cat </dev/tcp/$SERVER")

    with greet("first") as first, greet("second") as second:
        load_server(host, first)
        elect_server(host)
        pid = host.load(idents[0], binds=[BIND])["pid"]
        assert ask() == "first"
        host.apply(GROUP, 1, f"port = {second}")
        host.until("the relay follows", lambda: ask() == "second")
        assert host.service_status(SHOP)["pid"] == pid
        update(host, idents[1])
        assert ask() == "second"


def test_image_gets_its_own_name_secret_files_an_init_and_stop_signals(root, host) -> None:
    host.load(build(root, 1, CONNECTED_PLAN, Env=["SETUP=(sleep 0.5 &)"]))
    data = root.service(SHOP) / "data/data"
    until("the worker calls web", lambda: (data / "page").exists() and (data / "page").read_text())
    assert run_in_container(root, "setpriv --reuid=33 cat /run/secrets/token") == "it's {a}"
    run_in_container(root, ": </dev/tcp/web/80; ! printenv | grep SECRET")
    run_in_container(root, "! ls /proc/1/root/ && ! cat /proc/1/environ")
    assert run_in_container(root, "sleep 1; cat /proc/*/status | grep -c zombie || :") == "0"
    stead(root, "svc", "stop", SHOP)
    until("the worker gets its signal", (data / "signal").exists)
