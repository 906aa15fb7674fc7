"""Tests for distributed builds (`stead pkg build --all --on`) on a local Dask cluster."""

from __future__ import annotations

import re
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from builder.workspace.cluster import list_trusted_keys
from hart.keys.cache import KeyCache, generate_signing_pair
from tests.support.builder.workspace import STEAD, Workspace
from tests.support.waiting import until

pytestmark = pytest.mark.slow
CLUSTER = """
import sys
from pathlib import Path
from distributed import LocalCluster, Security

if __name__ == "__main__":
    security = Security.temporary()
    for name in ("tls_ca_file", "tls_client_cert", "tls_client_key"):
        Path(name).write_text(getattr(security, name))
    with LocalCluster(n_workers=1, threads_per_worker=2, security=security, dashboard_address=None, host="tls://127.0.0.1") as cluster:
        print(cluster.scheduler_address, flush=True)
        sys.stdin.read()
"""  # noqa: E501
UNSHARE = ["unshare", "--mount"]
# Maps each one-letter plan to its dependencies, so i depends on a and g.
LAYERS = {"a": "", "g": "", "i": "ag", "j": "i"}


@pytest.fixture
def workspace(tmp_path: Path) -> Iterator[Workspace]:
    """Yield a workspace of plans with a running depot (a package registry)."""
    plans, log = Workspace(tmp_path, layers=LAYERS), tmp_path / "depot.log"

    def stead(*arguments: str) -> str:
        return subprocess.run(
            [STEAD, *arguments], env=plans.env, check=True, stdout=subprocess.PIPE, text=True
        ).stdout.strip()

    with (
        log.open("w") as out,
        subprocess.Popen(
            [STEAD, "depot", "serve", "--port=0"], env=plans.env, stdout=out, stderr=out
        ) as depot,
    ):

        def find_address() -> re.Match[str] | None:
            assert depot.poll() is None, log.read_text()
            return re.search(r"http://[\w.:]+", log.read_text())

        address = until("the depot listens", find_address, retry_on=(), details=log.read_text)
        plans.env |= {
            "STEAD_DEPOT_URL": address[0],
            "STEAD_TOKEN": stead("depot", "token", "create", "--account=me", "--scope=admin"),
        }
        stead("origin", "create", "acme")
        yield plans
        depot.terminate()


@contextmanager
def start_cluster(workspace: Workspace, worker_root: Path) -> Iterator[list[str]]:
    """Start a TLS cluster whose worker has its own root, and yield the options to use it."""
    base = workspace.plans_dir.parent
    (base / "cluster.py").write_text(CLUSTER)
    mounted = 'mount --bind "$1" "$2" && exec "$3" cluster.py'
    command = [
        *UNSHARE,
        "sh",
        "-c",
        mounted,
        "sh",
        str(worker_root),
        str(workspace.root),
        sys.executable,
    ]
    env = {name: value for name, value in workspace.env.items() if not name.startswith("STEAD_")}
    with subprocess.Popen(
        command, cwd=base, env=env, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    ) as process:
        assert process.stdout is not None
        address = process.stdout.readline().strip()
        yield [
            "--on",
            address,
            "--tls-ca",
            "tls_ca_file",
            "--tls-cert",
            "tls_client_cert",
            "--tls-key",
            "tls_client_key",
        ]
        process.communicate("", timeout=60)


@pytest.mark.skipif(
    subprocess.run([*UNSHARE, "true"], check=False, capture_output=True).returncode != 0,
    reason="needs mount namespaces",
)
def test_cluster_build_matches_local_build_without_sharing_the_signing_key(
    tmp_path: Path, workspace: Workspace
) -> None:
    """Failure logs are copied back, and finished plans are not rebuilt after a kill."""
    pytest.importorskip("cryptography", reason="Dask needs it for temporary certificates")
    release, worker_root = ["--release", "20260102030405"], tmp_path / "worker"
    worker_root.mkdir()
    with start_cluster(workspace, worker_root) as options:
        workspace.plan("g", install="echo reason; exit 3")
        # Exit code 10 means that a build failed.
        results = workspace.build(*options, *release, code=10)
        assert Path(results["g"]["error"]["log"]).read_text().strip() == "reason"
        # Repair g, and kill the command while it builds j, which depends on i.
        workspace.plan("g")
        workspace.kill_during("j", "i", *options, *release)
        remote_results = workspace.build(*options, *release)
    assert {name for name, entry in remote_results.items() if entry["state"] == "built"} == {"j"}
    assert [
        # The worker keeps neither a secret key nor any of the cluster's working files.
        path
        for path in worker_root.rglob("*")
        if path.suffix == ".key" or "cluster/" in str(path)
    ] == []
    subprocess.run(
        [STEAD, "pkg", "attestations", "verify", remote_results["j"]["result"]],
        env=workspace.env,
        check=True,
    )
    local_results = Workspace(tmp_path, "other", LAYERS).build(*release)
    assert {name: entry["sha256"] for name, entry in remote_results.items()} == {
        name: entry["sha256"] for name, entry in local_results.items()
    }


def test_workers_get_only_the_keys_that_are_not_revoked(tmp_path: Path) -> None:
    keys = KeyCache(tmp_path)
    keys.store_pair(generate_signing_pair("acme", "20260101000000"))
    keys.revoke(keys.latest_secret("acme").key)
    keys.store_pair(generate_signing_pair("acme", "20260202000000"))
    assert [key.key for key in list_trusted_keys(keys)] == [keys.latest_secret("acme").key]
