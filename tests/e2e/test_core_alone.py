"""Test that Stead does its main job with all of the supervisor's optional features deleted."""

import re
import shutil

import pytest

from supervisor.feature_list import FEATURES
from tests.support.paths import PROJECT
from tests.support.ports import free_port
from tests.support.tutorials import run_shell_script

PLAN = """\
[package]
name = "web"
version = "1.0"

[service]
run = "echo first > {{pkg.svc_data_path}}/word && exec sleep 600"
"""
SCRIPT = """\
set -eux
export STEAD_ROOT=~/build STEAD_ORIGIN=me STEAD_DEPOT_URL=http://127.0.0.1:$DEPOT_PORT
cd web
stead origin key generate me
stead depot serve --port $DEPOT_PORT &
depot=$!
export STEAD_TOKEN=$(stead depot token create --account me --scope admin)
stead origin create me
publish() {
  stead pkg build
  . results/last_build.env
  stead pkg upload results/$pkg_artifact "$@"
}
roll_out() { stead rollout start --root ~/h1 web.default --release $pkg_ident --wait 120; }
publish --channel stable

stead ring key generate test
export STEAD_RING_KEY=$(stead ring key export test)
for host in h1 h2; do
  stead origin key download me --root ~/$host
  stead sup run me/web --root ~/$host --strategy rolling --min-healthy-time 1s --own-user \\
    --hostname $host --no-mdns --listen-gossip ${!host} --peer $h1 &
done
for host in h1 h2; do stead svc status web --root ~/$host --wait 60; done

sed -i s/first/second/ plan.toml
publish
roll_out
cat ~/h[12]/svc/web/data/word > ~/updated

sed -i 's/second/third/; s/exec sleep 600/exit 1/' plan.toml
publish
roll_out || echo $? > ~/exit-code
cat ~/h[12]/svc/web/data/word > ~/rolled-back

# The complete client shows that the running supervisors have no features.
PYTHONPATH= stead events --root ~/h1 --json 2> ~/events || true
for host in h1 h2; do stead sup term --root ~/$host & done
kill $depot
wait
"""


def test_the_list_names_every_feature():
    directories = (PROJECT / "supervisor/features").glob("*/__init__.py")
    assert sorted(FEATURES) == sorted(file.parent.name for file in directories)


@pytest.mark.slow
def test_build_upload_rolling_update_and_rollback_need_no_feature(tmp_path):
    core = tmp_path / "source/supervisor"
    shutil.copytree(PROJECT / "supervisor", core, ignore=shutil.ignore_patterns("features"))
    feature_list = core / "feature_list.py"
    feature_list.write_text(re.sub(r'(?m)^    "\w+",\n', "", feature_list.read_text()))
    (tmp_path / "web").mkdir()
    (tmp_path / "web/plan.toml").write_text(PLAN)
    addresses = {host: f"127.0.0.1:{free_port()}" for host in ("h1", "h2")}
    code, output = run_shell_script(
        SCRIPT,
        tmp_path,
        timeout_s=200,
        PYTHONPATH=str(core.parent),
        DEPOT_PORT=str(free_port()),
        **addresses,
    )
    assert code == 0, output
    assert (tmp_path / "updated").read_text().split() == ["second", "second"]
    assert (tmp_path / "exit-code").read_text() == "11\n"
    assert (tmp_path / "rolled-back").read_text().split() == ["second", "second"]
    assert '"unknown_command"' in (tmp_path / "events").read_text()
    assert "Traceback" not in output
