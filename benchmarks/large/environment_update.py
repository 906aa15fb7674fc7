"""Measure what a host downloads after a patch release of OpenSSL in a conda-forge environment.

    python benchmarks/large/environment_update.py

This requires access to conda-forge. The host installs from a depot on loopback.
"""

from __future__ import annotations

import argparse
import json
import subprocess
import sys
import tempfile
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))

from benchmarks.depot import read_startup_json, running_process
from benchmarks.packages import MB, STEAD, Bench
from benchmarks.quick import parse_arguments
from benchmarks.report.figure import record
from benchmarks.updates import install

PLAN = """[package]
name = "app"
version = "1"
deps = ["conda:python/3.12", "conda:flask", "conda:psycopg2", "conda:openssl/{version}"]
[steps]
install = "true"
"""


def measure_size(directory: Path) -> int:
    files = (path for path in directory.rglob("*") if path.is_file() and not path.is_symlink())
    return sum(path.stat().st_size for path in files)


def measure(bench: Bench, url: str, versions: list[str]) -> None:
    plan_dir, host = bench.home / "plan-app", bench.home / "host"
    plan_dir.mkdir()
    downloaded = []
    for version in versions:
        (plan_dir / "plan.toml").write_text(PLAN.format(version=version))
        bench.build_action("app", "--format=stead")()
        artifact = bench.newest_artifact("app")
        bench.run(STEAD, "pkg", "upload", artifact, "--channel=stable", "--url", url)
        install(bench, "app", host, url)
        downloaded.append(
            measure_size(host / "cache/artifacts") + measure_size(bench.home / "depot/patches")
        )
    full, update = downloaded[0], downloaded[1] - downloaded[0]
    print(f"environment     {measure_size(host / 'pkgs') / 2 / MB:6.1f} MB")
    print(f"first download  {full / MB:6.1f} MB")
    print(f"update          {update / MB:6.1f} MB, {update / full:.1%} of the first download")
    record(
        "Download size relative to the full package after a patch release of OpenSSL",
        [100 * update / full],
        "%",
        at_most=10,
    )
    if update > full / 10:
        sys.exit("the goal of 10% was missed")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--openssl", nargs=2, default=["3.5.0", "3.5.1"], metavar=("OLD", "NEW"))
    args = parse_arguments(parser)
    with tempfile.TemporaryDirectory(prefix="stead-environment-") as home:
        bench, data = Bench(Path(home)), f"--data={home}/depot"
        command = [STEAD, "depot", "serve", data, "--port=0", "--json"]
        with running_process(command, Path(home, "log")) as server:
            url = read_startup_json(server)["url"]
            command = [STEAD, "depot", "token", "create", data, "--account=bench", "--json"]
            created = subprocess.run(command, env=bench.env, capture_output=True, check=True)
            bench.env["STEAD_TOKEN"] = json.loads(created.stdout)["token"]
            bench.run(STEAD, "origin", "create", "bench", "--url", url)
            measure(bench, url, args.openssl)


if __name__ == "__main__":
    main()
