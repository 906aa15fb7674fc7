"""Rotate the password of each real database server, while its client logs in for every request."""

import os
import shutil
import socket
from functools import partial

import pytest

from steadlib.errors import ServiceError
from tests.support.builder.workshop import Workshop
from tests.support.fleet.demo_stages import stead
from tests.support.plans.packages import build_server, install_archives
from tests.support.plans.unprivileged_user import get_unprivileged_prefix
from tests.support.ports import free_port
from tests.support.supervisor.real_supervisor import run_supervisor
from tests.support.waiting import until

pytestmark = [
    pytest.mark.network,
    pytest.mark.timeout(1200),
    pytest.mark.skipif(not shutil.which("apt-get"), reason="apt-get not found on PATH"),
]
# Each command writes on a new connection, and prints what must be the same for every request.
REQUESTS = {
    "postgresql": """export PGPASSWORD=$PASSWORD
psql -XAtwq -v ON_ERROR_STOP=1 -h $HOST -p $PORT -U $LOGIN $DATABASE <<END
  BEGIN; CREATE TABLE t$$ ();
  SELECT current_user, tableowner, current_setting('search_path')
    FROM pg_tables WHERE tablename = 't$$';
  DROP TABLE t$$; COMMIT;
END""",
    "mariadb": "MYSQL_PWD=$PASSWORD mariadb --no-defaults -N -h$HOST -P$PORT -u$LOGIN $DATABASE "
    "-e 'CREATE OR REPLACE TABLE t (id INT); SELECT CURRENT_USER()'",
    "redis": "REDISCLI_AUTH=$PASSWORD redis-cli -h $HOST -p $PORT SET t 1",
}
RESPONSES = {"postgresql": 'shop|shop|"Old Data", public', "mariadb": "shop@%", "redis": "OK"}
PLAN = """
[package]
name = "shop"
version = "{version}"
deps = ["{server}"]
[build]
network = false
[steps]
install = 'cp "$plan_dir/request.sh" "$out/"'
[service]
run = '''
{prologue}
cd {{{{sh pkg.svc_data_path}}}}
echo "$PASSWORD" >password
while :; do
  sh {{{{sh pkg.path}}}}/request.sh >>responses 2>&1
  sleep 0.05
done
'''
[connections]
HOST = "{kind}.host"
PORT = "{kind}.port"
PASSWORD = "{kind}.password"
{names}
"""
FILE = """
[fleet]
backup-at = "never"
[hosts]
"{host}" = ["all"]
[service.db]
ident = "{server}"
roles = ["all"]
update.min_healthy_time = "2s"
[service.shop]
ident = "{client}"
roles = ["all"]
binds = ["{kind}:db.default"]
update.min_healthy_time = "2s"
[config."db.default"]
port = {port}
"""


def build_client(workshop, kind, server, version, prologue=""):
    names = f'LOGIN = "{kind}.user"\nDATABASE = "{kind}.database"' if kind != "redis" else ""
    plan = PLAN.format(version=version, server=server, kind=kind, names=names, prologue=prologue)
    files = {"request_dot_sh": REQUESTS[kind], "default_dot_toml": f'[{kind}]\npassword = ""\n'}
    return workshop.install(workshop.build(workshop.plan(plan, name=version, **files))).ident


@pytest.mark.parametrize("kind", REQUESTS)
def test_no_login_is_refused_and_the_old_password_stops_working(tmp_path, kind):
    workshop = Workshop(tmp_path)
    root, port = workshop.root, free_port()
    archives = build_server(kind, "debian" if kind == "mariadb" else "conda")
    server = install_archives(archives, root, workshop.keys).ident
    good = build_client(workshop, kind, server, "1")
    bad = build_client(workshop, kind, server, "2", "exit 1")
    data = root.service("shop") / "data"

    def run(*arguments, code=0, **environ):
        result = stead(*arguments, env={"STEAD_ROOT": str(root.path), **environ})
        assert result.code == code, result.out + result.err
        return result.out

    def apply(client, *options, code=0):
        names = {"host": socket.gethostname(), "server": server, "client": client}
        (tmp_path / "fleet.toml").write_text(FILE.format(kind=kind, port=port, **names))
        return run("apply", str(tmp_path / "fleet.toml"), "--yes", *options, code=code)

    def can_log_in(password, login="shop"):
        variables = {"HOST": "127.0.0.1", "PORT": str(port), "DATABASE": "shop", "LOGIN": login}
        environ = {"STEAD_ROOT": str(root.path), "PASSWORD": password, **variables}
        command = ("pkg", "exec", str(server), "sh", "-c", REQUESTS[kind])
        return stead(*command, env=environ).out.strip() == RESPONSES[kind]

    def read_password():
        return (data / "password").read_text().strip()

    def read_responses():
        return (data / "responses").read_text().splitlines()

    with run_supervisor(root, "--http-disable", within=get_unprivileged_prefix()) as host:
        apply(good)
        old_password, pid = read_password(), host.service_status("db")["pid"]
        if kind == "postgresql":
            sql = 'ALTER ROLE shop SET search_path = "Old Data", public'
            client = ("psql", "-h127.0.0.1", f"-p{port}", "-Ushop", f"-c{sql}")
            run("pkg", "exec", str(server), *client, PGPASSWORD=old_password)
        until("the client is served", lambda: RESPONSES[kind] in read_responses()[-1:])
        os.truncate(data / "responses", 0)

        apply(bad, f"--rotate=shop_{kind}", code=ServiceError.exit_code)
        assert read_password() == old_password
        assert can_log_in(old_password)

        assert "failed requests" not in apply(good, f"--rotate=shop_{kind}")
        assert can_log_in(read_password())
        assert not can_log_in(old_password)
        if kind == "postgresql":
            assert not any(
                map(partial(can_log_in, login="shop_rotation"), (old_password, read_password()))
            )
        assert host.service_status("db")["pid"] == pid
        responses = read_responses()
    print(f"{kind}: {len(responses)} logins")
    assert len(responses) > 20
    # A stop of the client can end its request, which the shell reports.
    assert set(responses) - {"Terminated"} == {RESPONSES[kind]}
