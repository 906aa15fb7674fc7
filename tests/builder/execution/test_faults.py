"""A build for a fleet fails for a fault, and is silent about what correct plans have too."""

import io
import re
import subprocess
import sys
import tarfile
import tomllib
from dataclasses import replace
from pathlib import Path

import pytest

from builder.build import build
from builder.execution.faults import Fault
from builder.execution.reporter import Reporter
from builder.plan.checks import check_plan_directory
from builder.plan.folder import read_folder
from builder.plan.plan_toml import read_plan
from builder.source import git
from builder.source.scheme import FetchedFile
from builder.steps.assemble import write_files
from builder.steps.build_paths import check_build_path
from builder.steps.step_warnings import UNBUILT_PROJECT
from stead.files.fleet_file import parse_fleet_file
from steadlib.errors import BuildError
from tests.support.builder.workshop import Workshop

pytestmark = pytest.mark.slow

REPOSITORY = Path(__file__).parents[3]
PACKAGE = '[package]\nname = "app"\nversion = "1"\n'
SERVICE = '[service]\nrun = "exec sleep 100"\n'
COPY = """[[source]]\nfolder = "."\n[steps]\ninstall = 'cp -R . "$out/app"'\n"""
SHELL_PLAN = """
    pkg_name=app
    pkg_version=1
    pkg_svc_run="sleep 100"
    do_build() { :; }
    do_install() { :; }
    """
POINTER = f"version https://git-lfs.github.com/spec/v1\noid sha256:{7:064}\nsize 48213\n"
KEY = "-----BEGIN PRIVATE KEY-----\n" + "A" * 64 + "\n-----END PRIVATE KEY-----\n"
PRINT_UNBUILT = f"[steps]\nbuild = \"echo 'stead: warning: {UNBUILT_PROJECT}'\"\n"


def track_files(directory):
    for arguments in (["init", "-q"], ["add", "."]):
        subprocess.run(["git", *arguments], cwd=directory, check=True)


@pytest.fixture
def deploy(tmp_path, capsys):
    """Return a function that builds as `stead apply` does, and returns the fault or ""."""
    workshop = Workshop(tmp_path)

    def run(text, files, *, file="plan.toml", **options):
        directory = workshop.plan(text, file=file, **files)
        track_files(directory)
        reporter = Reporter(is_brief=True, refused_faults=list(Fault))
        try:
            build(directory, replace(workshop.options, **options), reporter)
        except BuildError as error:
            assert not workshop.leftovers()
            return error.data["fault"]
        assert "warning" not in capsys.readouterr().err
        return ""

    return run


@pytest.mark.parametrize(
    ("text", "files", "is_fault"),
    [
        (SERVICE, {"Hooks__init": "#!/bin/sh\n"}, True),
        (SERVICE, {"default_dot_toml": 'path = "{{pkg.svc_data_path}}/a"\n'}, True),
        (SERVICE + '[environment.set]\nCACHE = "$HOME/cache"\n', {}, True),
        (SERVICE + '[process.report]\nrun = "sleep 1 &"\nevery = "1h"\n', {}, True),
        (SERVICE + '[environment.set]\nWORKERS = "$(nproc)"\n', {}, True),
        (SERVICE + '[environment.set]\nLOG_FORMAT = "$remote_addr"\n', {}, False),
        (SERVICE, {"Config__a": ""}, False),
        ('[service]\nrun = "exec sleep {{cfg.time}}"\n', {"default_dot_toml": 'time = "9"'}, False),
    ],
)
def test_only_a_certain_mistake_in_a_plan_is_refused(deploy, text, files, is_fault):
    assert deploy(PACKAGE + text, files) == (Fault.PLAN_MISTAKES if is_fault else "")


@pytest.mark.parametrize(
    ("files", "is_fault"),
    [
        ({"hooks__health-chek": "#!/bin/sh\n"}, True),
        ({"hooks__reload": "#!/bin/sh\n"}, False),
        ({"hooks__README_dot_md": "The hooks.\n"}, False),
        ({"config__a": '{\n"a": 1\n{{~#if cfg.a}}\n  , "b": 2\n{{~/if}}\n}\n'}, False),
        ({"config__a_dot_json": '{"a":\n{{~#if cfg.a}}\n1\n{{~else}}\n2\n{{~/if}}\n}\n'}, False),
        ({"config__a": "a {\n{{~#if cfg.a}}\nlimit 1; # Low\n{{~/if}}\n}\n"}, True),
        ({"config__a": "# Limits\n{{~#if cfg.a}}\nlimit 1\n{{~/if}}\nend\n"}, True),
        ({"config__a": "a 1;\n{{~#if cfg.a}}\nlimit 1;\n{{~/if}}\nend;\n"}, False),
    ],
)
def test_only_a_certain_mistake_in_a_shell_plan_is_refused(deploy, files, is_fault):
    assert deploy(SHELL_PLAN, files, file="plan.sh") == (Fault.PLAN_MISTAKES if is_fault else "")


def test_the_ready_made_plans_and_the_examples_have_no_mistakes():
    files = [
        file for top in ("plans", "examples") for file in REPOSITORY.glob(f"{top}/**/plan.toml")
    ]
    assert files
    for file in files:
        plan = read_plan(file.read_text(), thing=str(file))
        folder = read_folder(file.parent, schema_file=plan.schema_file)
        findings = check_plan_directory(plan, folder, strict=True)
        assert not [finding for finding in findings if finding.is_mistake], file


@pytest.mark.parametrize(
    ("command", "interpreter", "is_fault"),
    [
        ("{{pkg.path}}/app/report", "/bin/sh\r", True),
        ("{{pkg.path}}/app/plan.toml", "/bin/sh", True),  # This file is not executable.
        ("report", "/bin/sh", True),  # The package has this command, but not on its PATH.
        ("sleep 1", "/bin/sh\r", False),
        ("{{pkg.path}}/app/report", "/bin/sh", False),
        # The hosts may lack these programs, whether or not the build machine does.
        ("only-on-hosts renew", "/bin/sh", True),
        ("git gc", "/bin/sh", True),
        ("{{pkg.path}}/app/report", "/opt/only-on-hosts", True),
        ("{{pkg.path}}/app/report", "/usr/bin/env git", True),
    ],
)
def test_a_job_whose_program_no_package_provides_is_refused(deploy, command, interpreter, is_fault):
    steps = COPY.replace("cp -R", "chmod +x report; cp -R")
    job = f'[process.report]\nrun = "exec {command}"\nevery = "1h"\n'
    fault = deploy(PACKAGE + SERVICE + steps + job, {"report": f"#!{interpreter}\n"})
    assert fault == (Fault.MISSING_SOFTWARE if is_fault else "")


@pytest.mark.parametrize(
    ("step", "is_fault"),
    [
        ('echo "#!$out/bin/python" > "$out/bin/migrate"', True),
        ('echo "#!$out/bin/python" > "$out/bin/unused"', False),
        ('echo "# Built in $out" > "$out/bin/migrate"', False),
    ],
)
def test_a_hook_that_needs_the_build_directory_is_refused(deploy, step, is_fault):
    steps = f"""[steps]\ninstall = 'mkdir "$out/bin"; {step}'\n"""
    hook = {"hooks__post-run": '#!/bin/sh\n"{{pkg.path}}/bin/migrate"\n'}
    fault = deploy(PACKAGE + SERVICE + steps, hook, sandbox=False)
    assert fault == (Fault.MISSING_SOFTWARE if is_fault else "")


def test_a_command_that_links_to_a_build_tool_is_refused_once_a_hook_runs_it(tmp_path):
    tools, reporter = tmp_path / "tools", Reporter(refused_faults=list(Fault))
    write_files(tmp_path, {"hooks/post-run": b"# node is not used\n", "bin/other": b""})
    (tmp_path / "bin/node").symlink_to(tools / "bin/node")
    check_build_path(tmp_path, tools, ["bin/node"], reporter)
    write_files(tmp_path, {"hooks/post-run": b"node migrate.js\n"})
    with pytest.raises(BuildError):
        check_build_path(tmp_path, tools, ["bin/node"], reporter)


@pytest.mark.parametrize(
    ("files", "is_fault"),
    [
        ({"app_dot_py": 'open("sign.pem")'}, True),
        ({"app_dot_js": 'read("a // b", "sign.pem") // The key.'}, True),
        ({"test_app_dot_py": 'open("sign.pem")'}, False),
        ({"app_dot_py": 'open("sign.pem.enc")'}, False),
        ({"app_dot_py": '"""Needs no\nsign.pem."""\nrun()  # It\'s not "sign.pem".'}, False),
        ({"app_dot_js": "// sign.pem\n/*\n sign.pem\n*/"}, False),
        ({"hooks__init": "#!/bin/sh\n# sign.pem\n"}, False),
    ],
)
def test_an_omitted_file_is_refused_if_the_code_uses_it(deploy, files, is_fault):
    fault = deploy(PACKAGE + SERVICE + COPY, {"sign_dot_pem": KEY, **files})
    assert fault == (Fault.OMITTED_SECRETS if is_fault else "")


TOKEN_SETTING = '{"token": "ghp_' + "a1B2c3" * 6 + '"}'
STREAMLIT_SECRETS = {"_dot_streamlit__secrets_dot_toml": 'mail = "abc123def"'}
NAMED_KEY = {"sign_dot_pem": KEY, "_dot_env": "SIGNER=./sign.pem"}
SPRING_SETTINGS = "src__main__resources__application_dot_properties"


@pytest.mark.parametrize(
    ("files", "keys", "is_fault"),
    [
        ({"config__production_dot_json": TOKEN_SETTING}, (), True),
        ({"config__development_dot_json": TOKEN_SETTING}, (), False),
        ({**STREAMLIT_SECRETS, "app_dot_py": 'st.secrets["mail"]'}, (), True),
        ({**STREAMLIT_SECRETS, "app_dot_py": "# st.secrets"}, (), False),
        ({"config__secrets_dot_yml": "test:\n  secret_key_base: abc123def\n"}, (), False),
        (NAMED_KEY, (), True),
        (NAMED_KEY, ("env.SIGNER",), False),
        ({"sign_dot_pem": KEY, "default_dot_toml": 'signer = "app/sign.pem"'}, (), True),
        ({"sign_dot_pem": KEY, SPRING_SETTINGS: "signer=file:sign.pem"}, (), True),
        ({"sign_dot_pem": KEY, SPRING_SETTINGS: "#signer=file:sign.pem"}, (), False),
    ],
)
def test_an_omitted_file_is_refused_if_a_framework_reads_it(deploy, files, keys, is_fault):
    fault = deploy(PACKAGE + SERVICE + COPY, files, provided_keys=keys)
    assert fault == (Fault.OMITTED_SECRETS if is_fault else "")


MAIL = {"_dot_env": "MAIL_TOKEN=abc123def"}
SESSION = {"_dot_env": "SECRET_KEY=abc123def"}
MASTER_KEY = {"config__master_dot_key": "a" * 32, "app_dot_rb": "# or in config/master.key."}
SESSION_SCHEMA = '{"properties": {"env": {"properties": {"SECRET_KEY": {"secret": true}}}}}'


@pytest.mark.parametrize(
    ("text", "files", "keys", "is_fault"),
    [
        ("", MAIL, (), True),  # A library may read the variable.
        ("", MAIL, ("env.MAIL_TOKEN",), False),
        ("", {"_dot_env_dot_production": "MAIL_TOKEN=abc123def"}, (), True),
        ("", {"_dot_env_dot_development": "MAIL_TOKEN=abc123def"}, (), False),
        ("", {**MAIL, "default_dot_toml": '[env]\n# MAIL_TOKEN = ""\n'}, (), True),
        ("", {**MAIL, "default_dot_toml": '[env]\nMAIL_TOKEN = "public"\n'}, (), False),
        ('setup = "# export MAIL_TOKEN=public"\n', MAIL, (), True),
        ('setup = "export MAIL_TOKEN=$(cat /etc/mail)"\n', MAIL, (), False),
        ('[connections]\nMAIL_TOKEN = "env.OTHER"\n', MAIL, (), False),
        # Nothing generates a secret that the plan does not declare.
        ("", SESSION, (), True),
        ("", {**SESSION, "config_dot_schema_dot_json": SESSION_SCHEMA}, (), False),
        ("", MASTER_KEY, (), True),
        ("", MASTER_KEY, ("env.RAILS_MASTER_KEY",), False),
    ],
)
def test_an_omitted_variable_is_refused_unless_it_gets_a_value(deploy, text, files, keys, is_fault):
    plan = PACKAGE + SERVICE + text + COPY
    fault = deploy(plan, files, provided_keys=keys, generates_secrets=True)
    assert fault == (Fault.OMITTED_SECRETS if is_fault else "")


def test_an_omitted_variable_of_a_shell_plan_is_refused(deploy):
    plan = SHELL_PLAN + 'do_install() { cp -R "$PLAN_CONTEXT" "$pkg_prefix/app"; }\n'
    assert deploy(plan, MAIL, file="plan.sh") == Fault.OMITTED_SECRETS


@pytest.mark.parametrize("plan_dir", [".", "habitat", "services/web/habitat"])
@pytest.mark.parametrize("secret", ["", "MAIL_TOKEN=abc123def\n"])
def test_a_shell_plan_gets_the_public_values_of_a_tracked_env_file(tmp_path, plan_dir, secret):
    """The steps can read the values too, and a comment that names the file exposes no secret."""
    workshop, project = Workshop(tmp_path), tmp_path / "shop"
    steps = f"""# The program reads .env.
    do_install() {{ cp -R {project} "$pkg_prefix/app"; cat {project}/.e* >"$pkg_prefix/seen"; }}
    """
    directory = workshop.plan(SHELL_PLAN + steps, name=f"shop/{plan_dir}", file="plan.sh")
    (project / ".env").write_text(f"GREETING=hello\n{secret}")
    track_files(project)
    reporter = Reporter(refused_faults=list(Fault))
    if secret:
        with pytest.raises(BuildError) as refusal:
            build(directory, workshop.options, reporter)
        assert refusal.value.data["fault"] == Fault.OMITTED_SECRETS
    options = replace(workshop.options, provided_keys=("env.MAIL_TOKEN",))
    package = workshop.install(build(directory, options, reporter)).path
    assert (package / "app/.env").read_text() == "GREETING=hello\n"
    assert (package / "seen").read_text() == "GREETING=hello\n"


@pytest.mark.parametrize(
    ("step", "is_fault"),
    [
        ('cp "$PLAN_CONTEXT/.env" "$pkg_prefix"', True),
        ('cp -R "$PLAN_CONTEXT" "$pkg_prefix/app"', False),
        ('cp /dev/null "$pkg_prefix/.env"', False),
    ],
)
def test_a_step_that_asks_for_an_untracked_env_file_is_refused(deploy, step, is_fault):
    files = {"_dot_env": "GREETING=hello\n", "_dot_gitignore": ".env\n"}
    fault = deploy(SHELL_PLAN + f"do_install() {{ {step}; }}\n", files, file="plan.sh")
    assert fault == (Fault.MISSING_FILES if is_fault else "")


@pytest.mark.parametrize(
    ("example", "key"), [("", "env.MAIL_TOKEN"), ("MAIL_TOKEN=\n", "mail_token")]
)
def test_the_advised_table_supplies_the_variable_of_a_generated_plan(tmp_path, example, key):
    workshop, application = Workshop(tmp_path), tmp_path / "shop"
    files = {
        "package.json": '{"name": "shop", "scripts": {"start": "node server.js"}}',
        "server.js": "require('http').createServer().listen(3000); process.env.MAIL_TOKEN",
        ".env": "MAIL_TOKEN=abc123def\n",
        ".env.example": example,
    }
    write_files(application, {name: text.encode() for name, text in files.items()})
    subprocess.run([sys.executable, "-m", "stead", "plan", "init"], cwd=application, check=True)
    # The build needs no Node.js for the generated service and configuration.
    plan = application / "habitat/plan.toml"
    service = plan.read_text().partition("[service]")[2].replace("exec node", "exec echo")
    plan.write_text(f"{PACKAGE}{COPY}[service]{service}")
    track_files(application)
    options = replace(workshop.options, service_group="shop.blue", generates_secrets=True)
    with pytest.raises(BuildError) as refusal:
        build(application, options, Reporter(refused_faults=list(Fault)))
    message = f"{refusal.value.cause} {refusal.value.next}"
    assert "include" not in message
    assert "abc123def" not in message
    table = re.search(r"(\[secret\.\S+\]) with (keys = \[.*?\])", message)
    document = tomllib.loads("\n".join(table.groups())) | {
        "fleet": {"name": "shop"},
        "hosts": {"localhost": ["web"]},
        "service": {"shop": {"plan": ".", "roles": ["web"], "group": "blue"}},
    }
    fleet = parse_fleet_file(document, str(application / "fleet.toml"))
    assert list(map(str, fleet.secret_keys)) == [f"shop.blue:{key}"]
    build(application, replace(options, provided_keys=(key,)), Reporter(refused_faults=list(Fault)))


@pytest.mark.parametrize(
    ("settings", "is_fault"),
    [('build-backend = "maturin"', True), ('build-backend = "poetry.core.masonry.api"', False)],
)
def test_an_unbuilt_python_project_is_refused_if_it_generates_code(deploy, settings, is_fault):
    text = PACKAGE + '[[source]]\nfolder = "."\n' + PRINT_UNBUILT
    fault = deploy(text, {"pyproject_dot_toml": f"[build-system]\n{settings}\n"})
    assert fault == (Fault.MISSING_FILES if is_fault else "")


def test_an_lfs_pointer_of_a_git_source_is_refused_until_it_is_removed(deploy, monkeypatch):
    def fetch(_pin, work_dir, _context):
        with tarfile.open(work_dir / "site.tar", "w") as archive:
            pointer, link = tarfile.TarInfo("site/logo.png"), tarfile.TarInfo("site/install-sh")
            pointer.size = len(POINTER)
            link.type, link.linkname = tarfile.SYMTYPE, "/usr/share/automake/install-sh"
            archive.addfile(pointer, io.BytesIO(POINTER.encode()))
            archive.addfile(link)
        return FetchedFile(work_dir / "site.tar", "site.tar")

    monkeypatch.setattr(git, "fetch", fetch)
    text = PACKAGE + f'[[source]]\ngit = "https://example.org/site.git"\ncommit = "{"a" * 40}"\n'
    assert deploy(text, {}) == Fault.MISSING_FILES
    assert deploy(text, {}) == Fault.MISSING_FILES  # The source now comes from the cache.
    assert not deploy(text + '[steps]\nprepare = "rm logo.png"\n', {})


def test_an_ordinary_build_shows_the_advice_that_a_brief_one_omits(tmp_path, capsys):
    workshop = Workshop(tmp_path)
    steps = """[steps]\ninstall = 'touch "$out/private"; chmod 600 "$out/private"'\n"""
    directory = workshop.plan(PACKAGE + steps)
    build(directory, workshop.options, Reporter(is_brief=True))
    assert "private" not in capsys.readouterr().err
    workshop.build(directory)
    assert "private" in capsys.readouterr().err
