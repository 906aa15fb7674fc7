"""Tests for `stead pkg attestations`, which shows, adds and verifies a package's attestations.

`beside(artifact)` is the path of the artifact's attestation file.
"""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from hart.evidence.bundle import beside
from tests.support import forked
from tests.support.builder.attestations import assert_valid_statements, read_statements
from tests.support.builder.workshop import Workshop

pytestmark = pytest.mark.slow

PLAN = """
    [package]
    name = "web"
    version = "1.0"
    license = ["MIT"]
    [steps]
    install = "mkdir -p $out/bin; echo 1 > $out/bin/web"
"""
REPORT = """<testsuites><testsuite name="web">
<testcase classname="http" name="answers"/><testcase name="old"><skipped/></testcase>
<testcase name="tls"><failure>expired</failure></testcase>
</testsuite></testsuites>"""


def test_junit_results_are_added_and_tampering_is_detected(tmp_path: Path) -> None:
    workshop = Workshop(tmp_path)
    built = workshop.build(workshop.plan(PLAN))
    workshop.install(built)
    env = {
        "PATH": "/usr/bin:/bin",
        "STEAD_ROOT": str(workshop.root.path),
        "STEAD_KEYS": str(workshop.keys.path),
    }
    file, report = str(built.result), tmp_path / "report.xml"

    report.write_text(REPORT)
    result = forked.stead("pkg", "attestations", "add", file, "--junit", str(report), env=env)
    assert result.returncode == 0, result.stderr
    assert_valid_statements(read_statements(beside(built.result)))
    for source in (file, "acme/web"):
        result = forked.stead("pkg", "attestations", "show", source, "--json", env=env)
        summary = json.loads(result.stdout)
        assert summary["tests"] == ["failed: 1 passed, 1 failed: tls"]
        assert summary["licenses"] == "MIT"
        assert forked.stead("pkg", "attestations", "verify", source, env=env).returncode == 0
    result = forked.stead("pkg", "attestations", "show", file, "--document", "sbom", env=env)
    assert json.loads(result.stdout)["bomFormat"] == "CycloneDX"

    # A modified file fails verification with exit code 4 (a trust error).
    (workshop.root.package(built.ident) / "bin/web").write_text("2\n")
    result = forked.stead("pkg", "attestations", "verify", "acme/web", env=env)
    assert (result.returncode, "bin/web" in result.stderr) == (4, True), result.stderr
    # Attestations copied from another package fail in the same way.
    other = workshop.build(
        workshop.plan(PLAN.replace("echo 1", "echo 3"), name="other"), release="20260102030406"
    )
    beside(other.result).write_bytes(beside(built.result).read_bytes())
    result = forked.stead("pkg", "attestations", "verify", str(other.result), env=env)
    assert (result.returncode, "a different package" in result.stderr) == (4, True), result.stderr
    # Without attestations, the command exits with 5 (not found) and suggests a next step.
    beside(other.result).unlink()
    beside(other.path).unlink()
    result = forked.stead("pkg", "attestations", "show", str(other.result), env=env)
    assert (result.returncode, "next:" in result.stderr) == (5, True), result.stderr


@pytest.mark.parametrize(
    ("text", "cause"),
    [("<a>", "not valid XML"), ("<a/>", "no test results"), ("", "not valid XML")],
)
def test_a_report_without_results_is_refused(tmp_path: Path, text: str, cause: str) -> None:
    from builder.outputs.attestations.junit import read_report
    from steadlib.errors import FormatError

    (tmp_path / "report.xml").write_text(text)
    with pytest.raises(FormatError, match=cause):
        read_report(tmp_path / "report.xml")
