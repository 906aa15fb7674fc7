"""Tests for maven.lock, the file in which Stead records the checksums of Maven artifacts.

`inputs` returns the lock file's cache inputs, and raises PlanError if the file is out of date.
"""

from __future__ import annotations

import os
import shutil
from dataclasses import replace
from pathlib import Path

import pytest

from builder.source.lock_files import maven
from builder.source.lock_files.maven import (
    Artifact,
    find_pom_files,
    hash_poms,
    inputs,
    pin,
    read_lock_file,
    render_copy_pom,
)
from builder.source.scheme import FetchContext
from steadlib.errors import PlanError, TrustError
from tests.support.builder.package_managers import FETCH_CONTEXT
from tests.support.builder.workshop import RELEASE, Workshop

SHA256 = "0" * 64
POM = """\
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>com.example</groupId> <artifactId>shop</artifactId> <version>1.0.0</version>
  <properties>
    <maven.compiler.source>17</maven.compiler.source> <maven.compiler.target>17</maven.compiler.target>
    <project.build.sourceEncoding>UTF-8</project.build.sourceEncoding>
  </properties>
  <dependencies>
    <dependency><groupId>org.apache.commons</groupId><artifactId>commons-lang3</artifactId><version>3.12.0</version></dependency>
    <dependency><groupId>junit</groupId><artifactId>junit</artifactId><version>4.13.2</version><scope>test</scope></dependency>
  </dependencies>
</project>
"""  # noqa: E501
PLAN = """
    [package]
    name = "shop"
    version = "1"
    [[source]]
    folder = "."
    [[source]]
    lock = "maven.lock"
    [steps]
    build = "mvn --batch-mode package"
    install = 'cp target/shop-1.0.0.jar "$out/"'
    """
TEST = (
    "public class ShopTest {{ @org.junit.Test public void runs() {{ new "
    'java.io.File("{}").mkdir(); }} }}\n'
)
MAIN = 'class Main { String name = org.apache.commons.lang3.StringUtils.capitalize("shop"); }\n'


@pytest.mark.skipif(shutil.which("mvn") is None, reason="mvn is not installed")
@pytest.mark.network
@pytest.mark.timeout(600)
def test_maven_builds_with_the_recorded_artifacts_without_a_network(tmp_path: Path) -> None:
    workshop, environ = Workshop(tmp_path), dict(os.environ)
    test, test_marker = "src__test__java__ShopTest_dot_java", tmp_path / "ran"
    folder = workshop.plan(
        PLAN,
        pom_dot_xml=POM,
        src__main__java__Main_dot_java=MAIN,
        **{test: TEST.format(test_marker)},
    )
    context = FetchContext(plan_dir=folder, cache=workshop.root.sources, environ=environ)
    # The lock file also lists Maven's plugins and their many dependencies.
    assert len(read_lock_file(pin(folder / "pom.xml", context))) > 100
    assert not (folder / "target").exists(), "Maven must build in a copy of the project"
    assert not test_marker.exists(), "locking must not run the project's tests"
    built = workshop.build(folder, environ=environ)
    assert (workshop.install(built).path / "shop-1.0.0.jar").is_file()
    text = (folder / "maven.lock").read_text()
    lang3 = next(line for line in text.splitlines() if line.endswith("commons-lang3-3.12.0.jar"))
    (folder / "maven.lock").write_text(text.replace(lang3, SHA256 + lang3[64:]))
    with pytest.raises(TrustError, match=r"checksum mismatch for .*commons-lang3-3\.12\.0\.jar"):
        workshop.build(folder, environ=environ, release=str(int(RELEASE) + 1))


@pytest.mark.parametrize(
    ("path", "parts"),
    [
        (
            "junit/junit/4.13.2/junit-4.13.2.pom",
            "<groupId>junit</groupId><artifactId>junit</artifactId><version>4.13.2</version><type>pom</type>",
        ),
        (
            "io/netty/netty-epoll/4.1.0.Final/netty-epoll-4.1.0.Final-linux-x86_64.jar",
            "<artifactId>netty-epoll</artifactId><version>4.1.0.Final</version><type>jar</type><classifier>linux-x86_64</classifier>",
        ),
        (
            "a/b/1/b-1-bin.tar.gz",
            "<groupId>a</groupId><artifactId>b</artifactId><version>1</version><type>tar.gz</type><classifier>bin</classifier>",
        ),
    ],
)
def test_artifact_coordinates_are_derived_from_the_path(path: str, parts: str) -> None:
    assert parts + "<outputDirectory>" in Artifact(SHA256, path).xml_element


@pytest.mark.parametrize(
    "line",
    [
        "junit",
        f"{SHA256}  ../../../../etc/passwd",
        f"{SHA256}  a/b/../../c",
        f"{SHA256}  /a/b/c/d",
        "x" * 64 + "  a/b/1/b-1.jar",
    ],
)
def test_malformed_lines_are_rejected(tmp_path: Path, line: str) -> None:
    (tmp_path / "maven.lock").write_text(f"# a comment\n{SHA256}  a/b/1/b-1.jar\n{line}\n")
    with pytest.raises(PlanError, match="line 3"):
        read_lock_file(tmp_path / "maven.lock")


def test_an_outdated_lock_file_is_refused(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Changes to the project's own version, whitespace or comments keep the lock file valid."""
    monkeypatch.chdir(tmp_path)
    context = replace(FETCH_CONTEXT, plan_dir=tmp_path)
    (tmp_path / "pom.xml").write_text(POM)
    lock = tmp_path / "maven.lock"
    lock.write_text(f"# project {hash_poms(find_pom_files(tmp_path))}\n")
    (tmp_path / "pom.xml").write_text(POM.replace("1.0.0", "1.0.1").replace("\n  ", "\n<!-- -->\t"))
    assert inputs(lock, context)
    (tmp_path / "pom.xml").write_text(POM.replace("3.12.0", "3.13.0"))
    with pytest.raises(
        PlanError, match=r"out of date: the dependencies or plugins in pom\.xml"
    ) as raised:
        inputs(lock, context)
    assert raised.value.next == "rm maven.lock && stead plan pin"
    (tmp_path / "api").mkdir()
    # The suggested command (`next`) must also work from a subdirectory.
    monkeypatch.chdir(tmp_path / "api")
    with pytest.raises(PlanError) as raised:
        inputs(lock, replace(FETCH_CONTEXT, plan_dir=tmp_path / "habitat/api"))
    assert raised.value.next == f"rm ../maven.lock && stead plan pin {tmp_path}/habitat/api"


def test_changed_parent_pom_invalidates_the_lock_file(tmp_path: Path) -> None:
    """Older lock files, whose hash does not cover the parent, stay valid."""
    (tmp_path / "api").mkdir()
    (tmp_path / "pom.xml").write_text(POM)
    (tmp_path / "api/pom.xml").write_text(
        "<project><parent><artifactId>shop</artifactId></parent><artifactId>api</artifactId></project>"
    )
    new, old = (
        f"# project {hash_poms(find_pom_files(tmp_path / 'api', with_parents=with_parents))}\n"
        for with_parents in (True, False)
    )
    lock = tmp_path / "api/maven.lock"
    (tmp_path / "pom.xml").write_text(POM.replace("3.12.0", "3.13.0"))
    lock.write_text(old)
    assert inputs(lock, FETCH_CONTEXT)
    lock.write_text(new)
    with pytest.raises(PlanError, match="is out of date"):
        inputs(lock, FETCH_CONTEXT)


def test_artifacts_come_from_the_repositories_of_all_modules(tmp_path: Path) -> None:
    template = "<repository><id>{0}</id><url>https://example.org/{0}</url></repository>"
    plugins = template.format("c").replace("repository", "pluginRepository")
    (tmp_path / "web").mkdir()
    (tmp_path / "pom.xml").write_text(
        f"<project><modules><module>web</module></modules><repositories>{template.format('a')}</repositories></project>"
    )
    (tmp_path / "web/pom.xml").write_text(
        f"<project><repositories>{template.format('a')}{template.format('b')}</repositories><!-- "
        f"{template.format('x')} --><pluginRepositories>{plugins}</pluginRepositories></project>"
    )
    text = render_copy_pom([Artifact(SHA256, "a/b/1/b-1.jar")], find_pom_files(tmp_path))
    assert (
        f"<repositories>{''.join(template.format(name) for name in 'abc')}</repositories>" in text
    )


@pytest.mark.parametrize(
    ("installed_version", "uses_wrapper"), [("3.8.7", True), ("3.9.9", False), ("4.0.0", False)]
)
def test_wrapper_version_is_used_if_the_installed_maven_is_older(
    installed_version: str, uses_wrapper: bool, tmp_path: Path
) -> None:
    """Projects may reject other Maven versions. A module uses its parent project's wrapper."""
    path = "org/apache/maven/apache-maven/3.9.9/apache-maven-3.9.9-bin.zip"
    settings = tmp_path / maven.PROPERTIES_FILE
    settings.parent.mkdir(parents=True)
    settings.write_text(
        f"distributionType=bin\ndistributionUrl=https://repo.example.org/maven2/{path}\n"
    )
    (tmp_path / "mvn").write_text(f"#!/bin/sh\necho Apache Maven {installed_version}\n")
    (tmp_path / "mvn").chmod(0o755)
    (module := tmp_path / "api").mkdir()
    context = replace(FETCH_CONTEXT, environ={"PATH": f"{tmp_path}:/bin"})
    assert maven.find_required_distribution(module, context, install_hint="") == (
        path if uses_wrapper else ""
    )
