"""Applications that cannot be built from their own folder alone."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from builder.detect.folder_plan import generate_plan
from builder.detect.monorepo.plan_location import get_plan_directory
from builder.detect.plan_text import GeneratedPlan
from builder.detect.workspace import is_member, parse_pnpm_patterns
from builder.plan.plan_toml import read_plan
from steadlib.errors import PlanError

EXPRESS = "require('express')().listen(process.env.PORT || 3000)\n"
API = {
    "name": "api",
    "scripts": {"start": "node server.js", "build": "tsc"},
    "dependencies": {"express": "4", "@shop/common": "*"},
}
COMMON = {"name": "@shop/common", "scripts": {"build": "tsc"}, "dependencies": {"Base_Lib": "*"}}
NPM = {
    "package.json": json.dumps({"workspaces": ["packages/*"]}),
    "package-lock.json": "{}",
    "packages/api/package.json": json.dumps(API),
    "packages/api/server.js": EXPRESS,
    "packages/common/package.json": json.dumps(COMMON),
    "packages/base/package.json": json.dumps({"name": "base-lib", "dependencies": {"api": "*"}}),
    "packages/other/package.json": json.dumps({"name": "other", "scripts": {"build": "tsc"}}),
}
FLASK = "from flask import Flask\n\napp = Flask(__name__)\n"
UV = {
    "pyproject.toml": '[tool.uv.workspace]\nmembers = ["backend", "libs/*"]\n',
    "uv.lock": "version = 1\n",
    "backend/pyproject.toml": (
        '[project]\nname = "orders"\ndependencies = ["flask", "gunicorn", "shop.common>=1"]\n'
    ),
    "backend/app.py": FLASK,
    "libs/common/pyproject.toml": '[project]\nname = "shop-common"\n',
    "libs/common/src/common.py": "A = 1\n",
}
GO = {
    "api/go.mod": (
        "module acme.org/api\n\nrequire acme.org/common v0.0.0\n\n"
        "replace acme.org/common => ../common // ours\n"
    ),
    "api/main.go": 'package main\n\nfunc main() {\n\thttp.ListenAndServe(":8080", nil)\n}\n',
    "common/go.mod": "module acme.org/common\n",
}
RUST = {
    "Cargo.toml": '[workspace]\nmembers = ["api"]\n',
    "Cargo.lock": "version = 3\n",
    "api/Cargo.toml": (
        '[package]\nname = "api"\nversion.workspace = true\n\n[dependencies]\n'
        'common = { path = "../common" }\n'
    ),
    "api/src/main.rs": 'fn main() { TcpListener::bind("0.0.0.0:8080") }\n',
}

MAIN = "package org.acme;\nclass Main { static void main(String[] a) {} }\n"
PARENT = (
    "<parent><groupId>org.acme</groupId><artifactId>shop</artifactId><version>${revision}</version>"
    "%s</parent>"
)
MAVEN = {
    "pom.xml": (
        "<project><artifactId>shop</artifactId><version>${revision}</version><properties><revision>"
        "2.1</revision></properties><modules><module>common</module><module>services</module></"
        "modules></project>"
    ),
    "common/pom.xml": f"<project>{PARENT % ''}<artifactId>common</artifactId></project>",
    "common/src/main/java/org/acme/Common.java": "class Common {}",
    "services/pom.xml": (
        "<project><artifactId>services</artifactId><modules><module>api</module></modules></"
        "project>"
    ),
    "services/api/pom.xml": (
        f"<project>{PARENT % '<relativePath>../../pom.xml</relativePath>'}<artifactId>api</"
        "artifactId><dependencies><dependency><artifactId>common</artifactId></dependency></"
        "dependencies><build><plugins><plugin><version>9</version></plugin></plugins></build></"
        "project>"
    ),
    "services/api/src/main/java/org/acme/Main.java": MAIN,
}
FLAT = {  # a parent beside its modules
    "parent/pom.xml": MAVEN["pom.xml"].replace("common</module><module>services", "../api"),
    "api/pom.xml": (
        f"<project>{PARENT % '<relativePath>../parent</relativePath>'}<artifactId>api</artifactId>"
        "</project>"
    ),
    "api/src/main/java/org/acme/Main.java": MAIN,
}
GRADLE = {
    "settings.gradle.kts": 'include("common", ":services:api")\n',
    "build.gradle.kts": 'allprojects { version = "2.1" }\n',
    "common/build.gradle.kts": "plugins { `java-library` }\n",
    "services/api/build.gradle.kts": (
        'plugins { application }\ndependencies {\n  implementation(project(":common"))\n}\n'
    ),
    "services/api/src/main/java/org/acme/Main.java": MAIN,
}


def plan_in(top: Path, files: dict[str, str], folder: str) -> GeneratedPlan:
    """The plan of an application in one folder of a repository."""
    for path, text in files.items():
        (top / path).parent.mkdir(parents=True, exist_ok=True)
        (top / path).write_text(text)
    (top / ".git").mkdir(exist_ok=True)
    written = generate_plan(top / folder)
    assert written is not None
    read_plan(written.files["plan.toml"], thing="plan.toml")
    return written


def test_a_member_of_an_npm_workspace_gets_the_packages_of_its_repository(tmp_path: Path) -> None:
    """Anyone can publish a package with the name of another member. Those that it uses are built
    first.
    """
    written = plan_in(tmp_path, NPM, "packages/api")
    plan = read_plan(written.files["plan.toml"], thing="")
    assert written.relative_root == "../.."
    assert [source.path for source in plan.locks] == ["package-lock.json"]
    assert "npm install" not in written.files["plan.toml"]
    assert (
        'cp -R . "$out/workspace"\nln -s workspace/packages/api "$out/app"\n'
        in written.files["plan.toml"]
    )
    assert (
        "\nnpm ci --no-audit --no-fund\n(cd packages/common && npm run build)\n"
        "(cd packages/api && npm run build)\n" in written.files["plan.toml"]
    )
    assert (
        "uses packages/base, packages/common, installs dependencies from ../../package-lock.json"
        in str(written.findings)
    )
    assert (
        get_plan_directory(tmp_path / "packages/api", written.relative_root).resolve()
        == tmp_path / "habitat/api"
    )


def test_a_workspace_whose_start_is_that_of_a_member_names_it(tmp_path: Path) -> None:
    """The plan belongs to the member."""
    start = {
        "workspaces": ["packages/*"],
        "scripts": {
            "start": "yarn --cwd ./packages/api start",
            "build": "yarn --cwd ./packages/api build",
        },
    }
    with pytest.raises(PlanError, match="is a workspace with an application in packages/api"):
        plan_in(tmp_path, NPM | {"package.json": json.dumps(start)}, ".")


def test_the_applications_of_all_workspaces_in_a_folder_are_named(tmp_path: Path) -> None:
    """Often one of Node.js has the pages, and one of Python the server."""
    python = {
        "pyproject.toml": '[tool.uv.workspace]\nmembers = ["server"]\n',
        "server/pyproject.toml": (
            '[project]\nname = "server"\nversion = "1"\ndependencies = ["flask"]\n'
        ),
        "server/app.py": "from flask import Flask\napp = Flask(__name__)\n",
    }
    with pytest.raises(PlanError, match=r"several applications: .*packages/api.*server"):
        plan_in(tmp_path, NPM | python, ".")


def test_a_workspace_of_bun_is_built_by_bun(tmp_path: Path) -> None:
    files = {path: text for path, text in NPM.items() if path != "package-lock.json"} | {
        "bun.lock": "{}"
    }
    text = plan_in(tmp_path, files, "packages/api").files["plan.toml"]
    assert "\nbun install --frozen-lockfile\n(cd packages/common && bun run build)\n" in text


def test_a_check_of_the_package_manager_is_left_out(tmp_path: Path) -> None:
    """It would be fetched in each build."""
    package = {
        "scripts": {"start": "node a.js", "preinstall": "npx only-allow pnpm"},
        "dependencies": {"ms": "2"},
    }
    files = {"package.json": json.dumps(package), "pnpm-lock.yaml": "", "a.js": EXPRESS}
    assert (
        "\nnpm pkg delete scripts.preinstall\npnpm install --frozen-lockfile\n"
        in plan_in(tmp_path, files, ".").files["plan.toml"]
    )


def test_a_workspace_of_pnpm_keeps_its_members(tmp_path: Path) -> None:
    """`pnpm prune` removes them from each other."""
    files = {path: text for path, text in NPM.items() if path != "package-lock.json"} | {
        "pnpm-lock.yaml": "lockfileVersion: '9.0'\n"
    }
    files |= {"package.json": "{}", "pnpm-workspace.yaml": "packages:\n  - 'packages/*' # all\n"}
    text = plan_in(tmp_path, files, "packages/api").files["plan.toml"]
    assert "pnpm install --frozen-lockfile --prod" in text
    assert "prune" not in text


def test_a_member_of_a_uv_workspace_gets_the_versions_of_its_lock_file(tmp_path: Path) -> None:
    written = plan_in(tmp_path, UV, "backend")
    plan = read_plan(written.files["plan.toml"], thing="")
    assert [(source.path, source.member) for source in plan.locks] == [("uv.lock", "backend")]
    assert (
        "$prefix/app:$prefix/members/libs/common:$prefix/members/libs/common/src"
        in written.files["plan.toml"]
    )


@pytest.mark.parametrize(
    "files", [GO, GO | {"go.work": "go 1.22\n\nuse (\n\t./api\n\t./common\n)\n"}, RUST]
)
def test_a_compiled_program_is_built_with_the_folders_beside_it(
    files: dict[str, str], tmp_path: Path
) -> None:
    written = plan_in(tmp_path, files, "api")
    assert written.relative_root == ".."
    assert written.files["plan.toml"].count("\ncd api\n") == 2


@pytest.mark.parametrize(
    ("files", "folder", "options"),
    [
        (MAVEN, "services/api", "--projects services/api --also-make"),
        (FLAT, "api", "--file parent/pom.xml --projects ../api --also-make"),
        (
            FLAT | {"parent/pom.xml": MAVEN["pom.xml"].partition("<modules>")[0]},
            "api",
            "--file api/pom.xml",
        ),
    ],
)
def test_a_module_of_maven_is_built_with_its_parent_and_the_others(
    files: dict[str, str], folder: str, options: str, tmp_path: Path
) -> None:
    written = plan_in(tmp_path, files, folder)
    text = written.files["plan.toml"]
    assert (tmp_path / folder / written.relative_root).resolve() == tmp_path
    assert 'version = "2.1"' in text
    assert f"mvn --batch-mode --no-transfer-progress {options} -DskipTests package" in text
    assert f"\ncd {folder}\n" in text


def test_a_module_of_maven_gets_the_artifacts_of_the_lock_file_of_its_project(
    tmp_path: Path,
) -> None:
    plan = read_plan(
        plan_in(tmp_path, FLAT | {"parent/maven.lock": ""}, "api").files["plan.toml"], thing=""
    )
    assert [source.path for source in plan.locks] == ["parent/maven.lock"]


@pytest.mark.parametrize(
    "parent", ["<relativePath/>", "", "<relativePath>../common/pom.xml</relativePath>"]
)
def test_a_parent_from_a_repository_needs_no_folder_above(parent: str, tmp_path: Path) -> None:
    """As that of Spring Boot: an empty path, or a file there that is another project's."""
    files = {
        "api/pom.xml": f"<project>{PARENT % parent}</project>",
        "api/src/main/java/Main.java": MAIN,
    }
    assert (
        plan_in(
            tmp_path,
            files | {"pom.xml": "<project><artifactId>other</artifactId></project>"},
            "api",
        ).relative_root
        == ""
    )


def test_a_project_of_gradle_is_built_in_its_folder_with_the_settings_above(tmp_path: Path) -> None:
    written = plan_in(tmp_path, GRADLE, "services/api")
    assert written.relative_root == "../.."
    assert 'version = "2.1"' in written.files["plan.toml"]
    assert "network = false" in written.files["plan.toml"]
    assert (
        "\ncd services/api\ngradle --no-daemon --console=plain installDist\n"
        in written.files["plan.toml"]
    )


@pytest.mark.parametrize(
    "needed",
    [
        'dependencies {\n  api("org.slf4j:slf4j-api:2.0.9")\n}\n',
        'plugins {\n  id("com.gradleup.shadow") version "9.0"\n}\n',
    ],
)
def test_a_project_of_gradle_uses_the_network_for_what_the_other_modules_need(
    needed: str, tmp_path: Path
) -> None:
    assert (
        "network = true"
        in plan_in(tmp_path, GRADLE | {"common/build.gradle.kts": needed}, "services/api").files[
            "plan.toml"
        ]
    )


def test_a_project_of_gradle_uses_the_network_for_its_wrapper(tmp_path: Path) -> None:
    text = plan_in(tmp_path / "b", GRADLE | {"gradlew": "#!/bin/sh\n"}, "services/api").files[
        "plan.toml"
    ]
    assert "\n../../gradlew --no-daemon" in text
    assert "network = true" in text


def test_settings_of_its_own_make_a_build_of_gradle_independent(tmp_path: Path) -> None:
    assert (
        plan_in(
            tmp_path, GRADLE | {"services/api/settings.gradle": ""}, "services/api"
        ).relative_root
        == ""
    )


@pytest.mark.parametrize("changed", ["other patterns", "own repository"])
def test_an_application_that_no_workspace_names_is_built_alone(
    changed: str, tmp_path: Path
) -> None:
    files = dict(NPM)
    if changed == "other patterns":
        files["package.json"] = json.dumps(
            {"workspaces": {"packages": ["packages/*", "!packages/api"]}}
        )
    (tmp_path / "packages/api/.git").mkdir(parents=True) if changed == "own repository" else None
    assert plan_in(tmp_path, files, "packages/api").relative_root == ""


def test_a_workspace_without_a_lock_file_is_refused_with_the_command_that_writes_it(
    tmp_path: Path,
) -> None:
    """Else a registry could replace the repository's own packages."""
    with pytest.raises(PlanError, match="no lock file") as caught:
        plan_in(
            tmp_path,
            {path: text for path, text in NPM.items() if path != "package-lock.json"},
            "packages/api",
        )
    assert caught.value.next == "cd ../.. && npm install"


@pytest.mark.parametrize(
    ("files", "folder"),
    [
        (NPM, "packages/api"),
        (UV, "backend"),
        (GO | {"go.work": "use ./api\n"}, "api"),
        (MAVEN, "services/api"),
        (GRADLE, "services/api"),
    ],
)
def test_the_folder_of_a_workspace_leads_to_its_application(
    files: dict[str, str], folder: str, tmp_path: Path
) -> None:
    with pytest.raises(PlanError, match="workspace") as caught:
        plan_in(tmp_path, files, ".")
    assert caught.value.next == f"cd {folder} && stead plan init"


@pytest.mark.parametrize(
    ("folder", "patterns", "expected"),
    [
        ("packages/api", ["packages/*"], True),
        ("packages/api", ["./packages/api/"], True),
        ("packages/a/b", ["packages/*"], False),
        ("packages/a/b", ["packages/**"], True),
        ("api", ["**"], True),
        ("a/api", ["**/api"], True),
        ("packages/api", ["packages/*", "!**/api"], False),
        ("apps/api", ["{apps,packages}/*"], True),
        ("libs/api", ["{apps,packages}/*"], False),
        ("api", [], False),
    ],
)
def test_patterns_name_the_folders_of_members(
    folder: str, patterns: list[str], expected: bool
) -> None:
    assert is_member(folder, patterns) is expected


@pytest.mark.parametrize(
    "text",
    [
        "packages:\n  - apps/*\n  - '!**/test'\n",
        (
            "# ours\npackages: # all\n\n- \"apps/*\"  # programs\n  # none of them:\n- '!**/test'\n"
            "\nonlyBuiltDependencies:\n  - esbuild\n"
        ),
        "packages: ['apps/*', \"!**/test\"]\nonlyBuiltDependencies: [esbuild]\n",
        "catalog:\n  react: 19\n'packages':\n  [\n    apps/*, # programs\n    '!**/test',\n  ]\n",
    ],
)
def test_a_workspace_of_pnpm_is_known_in_every_notation_of_its_list(text: str) -> None:
    """An unknown one would let the members come from the registry."""
    assert parse_pnpm_patterns(text) == ("apps/*", "!**/test")


@pytest.mark.parametrize(
    "text",
    [
        "",
        "onlyBuiltDependencies:\n  - esbuild\n",
        "packages:\ncatalog:\n  react: 19\n",
        "packages: []\n",
    ],
)
def test_settings_of_pnpm_without_packages_make_no_workspace(text: str) -> None:
    assert parse_pnpm_patterns(text) == ()


JOINED = {
    "package.json": "{}",
    "pnpm-lock.yaml": "",
    "pnpm-workspace.yaml": "packages: [apps/*]",
    "apps/client/package.json": '{"scripts": {"build": "vite"}, "dependencies": {"vite": "5"}}',
    "apps/server/package.json": "{}",
    "apps/server/src/index.node.ts": EXPRESS,
}
JOINING_DOCKERFILE = (
    "FROM node AS b\nFROM node\nCOPY --from=b /app/apps/client/dist public\n"
    'COPY --from=b /app/apps/server/dist/index.cjs .\nCMD ["node", "index.cjs"]\n'
)


@pytest.mark.parametrize("directory", [".", "apps/client"])
def test_a_front_end_is_not_taken_for_the_image_that_contains_it(tmp_path, directory) -> None:
    with pytest.raises(PlanError) as error:
        plan_in(tmp_path, JOINED | {"Dockerfile": JOINING_DOCKERFILE}, directory)
    assert "--image Dockerfile" in error.value.next
    assert generate_plan(tmp_path / "apps/client", kind="node") is not None


@pytest.mark.parametrize("manifest", ["{}", '{"scripts": {"start": "node dist/index.js"}}'])
def test_the_advice_leads_to_the_server_and_a_front_end_names_it(tmp_path, manifest) -> None:
    files = JOINED | {"apps/server/package.json": manifest}
    with pytest.raises(PlanError) as error:
        plan_in(tmp_path, files, ".")
    assert error.value.next.startswith("cd apps/server ")
    findings = generate_plan(tmp_path / "apps/client").findings
    assert any(finding.skipped and "apps/server" in finding.what for finding in findings)
