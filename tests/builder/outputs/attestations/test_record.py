"""Tests for the attestations (SBOM, provenance and test results) that a build records.

`beside(artifact)` is the path of the artifact's attestation file.

A `Workshop` builds and installs packages in a temporary Stead root directory.

`thing=` names the input in error messages.
"""

from __future__ import annotations

import json
import subprocess
from pathlib import Path

import pytest

from hart.evidence.bundle import beside, digests_of, read_file, verify
from hart.evidence.envelope import Kind
from tests.support.builder.attestations import assert_valid_statements, read_statements
from tests.support.builder.workshop import Workshop

PLAN = """
    [package]
    name = "web"
    version = "1.2"
    license = ["MIT", "Our own"]
    upstream_url = "https://example.org/web"
    deps = ["acme/lib"]
    [[source]]
    file = "helper-2.1.tar"
    sha256 = "{sha256}"
    unpack = false
    [steps]
    check = "true"
    install = '''
    mkdir -p $out/site/six-1.17.0.dist-info
    printf 'Name: six\\nVersion: 1.17.0\\nLicense: MIT\\n\\ntext' > $out/site/six-1.17.0.dist-info/METADATA
    '''
"""  # noqa: E501
LIB = """
    [package]
    name = "lib"
    version = "3"
    license = ["Zlib"]
    [steps]
    install = "mkdir -p $out/lib; echo 1 > $out/lib/lib.so"
"""


@pytest.fixture
def workshop(tmp_path: Path) -> Workshop:
    return Workshop(tmp_path)


def write_plan(workshop: Workshop) -> Path:
    import hashlib

    workshop.install(workshop.build(workshop.plan(LIB, name="lib")))
    text = PLAN.replace("{sha256}", hashlib.sha256(b"helper").hexdigest())
    plan_dir = workshop.plan(text)
    (plan_dir / "helper-2.1.tar").write_bytes(b"helper")
    return plan_dir


@pytest.mark.slow
def test_attestations_conform_to_their_schemas(workshop: Workshop) -> None:
    built = workshop.build(write_plan(workshop))
    statements = read_statements(beside(built.path))
    assert_valid_statements(statements)
    assert len(statements) == 3  # The SBOM, the provenance and the test results.
    # `result` is the copy in the results directory, and `path` the one in the cache.
    assert beside(built.result).read_bytes() == beside(built.path).read_bytes()
    sbom = statements["https://cyclonedx.org/bom"]["predicate"]
    assert {entry["name"]: entry.get("version") for entry in sbom["components"]} == {
        "lib": "3",
        "helper-2.1.tar": None,
        "six": "1.17.0",
    }
    assert sbom["components"][0]["licenses"] == [{"license": {"id": "Zlib"}}]


def test_attestations_verify_against_both_archive_formats_and_the_installed_package(
    workshop: Workshop,
) -> None:
    built = workshop.build(write_plan(workshop))
    installed = workshop.install(built)
    data = read_file(beside(built.path))
    assert data is not None
    for file in (built.path, built.artifact.extra_artifacts[0].result, installed.path / "FILES"):
        verified = verify(
            data, built.ident, digests_of(file), workshop.keys.public, thing="evidence"
        )
        assert {entry.kind for entry in verified.statements} == set(Kind)


@pytest.mark.slow
def test_attestations_are_reproducible(tmp_path: Path) -> None:
    texts = []
    for name in ("one", "two"):
        workshop = Workshop(tmp_path / name)
        built = workshop.build(write_plan(workshop))
        texts.append(json.dumps(read_statements(beside(built.path))))
    assert texts[0] == texts[1]


def test_provenance_contains_no_host_paths_or_variables(workshop: Workshop) -> None:
    built = workshop.build(
        write_plan(workshop), environ=workshop.options.environ | {"SECRET": "hunter2"}
    )
    text = json.dumps(read_statements(beside(built.path)))
    assert str(workshop.base) not in text
    assert "hunter2" not in text


def test_provenance_has_the_commit_and_the_content_of_the_application(workshop: Workshop) -> None:
    """The commit alone would be wrong after an edit."""
    text = (
        '[package]\nname = "app"\nversion = "1"\n[[source]]\nfolder = "."\n[steps]\n'
        'install = "mkdir -p $out; cp main.py $out"\n'
    )
    repository = workshop.plan(text, name="app/habitat").parent
    (repository / "main.py").write_text("print(1)\n")
    for git_command in (
        "init -q",
        "remote add origin https://user:secret@example.org/a/app.git",
        "add main.py",
        "commit -qm first",
    ):
        subprocess.run(
            [
                "git",
                "-c",
                "user.name=a",
                "-c",
                "user.email=a@b",
                "-C",
                str(repository),
                *git_command.split(),
            ],
            check=True,
        )
    applications = []
    # Build twice, with an uncommitted edit in between.
    for release in ("20260102030405", "20260102030406"):
        statement = read_statements(beside(workshop.build(repository, release=release).path))[
            "https://slsa.dev/provenance/v1"
        ]
        dependencies = statement["predicate"]["buildDefinition"]["resolvedDependencies"]
        applications.append(next(entry for entry in dependencies if entry["name"] == "application"))
        (repository / "main.py").write_text("print(2)\n")
    # The annotations identify the commit, and the digest identifies the content.
    assert applications[0]["annotations"] == applications[1]["annotations"]
    assert applications[0]["annotations"]["repository"] == "https://example.org/a/app.git"
    assert applications[0]["digest"] != applications[1]["digest"]
