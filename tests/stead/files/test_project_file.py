"""Tests of finding, parsing and editing the project file, stead.toml.

An error's `next` attribute is the next step that it suggests to the user.
"""

import tomllib

import pytest

from stead.files import project_directory
from stead.files.project_file import derive_project_name, parse, with_values
from stead.hosts.login import Login
from steadlib.errors import InputError, NotFoundError
from supervisor.model.backups.backup_location import BackupPlace

PROJECT_FILE = """# our shop
name = "shop"
hosts = [
  "deploy@web1",  # the first one
  "web2:2222",
]
memory = "512MiB"
domains = ["shop.example.org"]

[instances]
worker = 2

[environments.staging]
hosts = ["test"]
"""


def test_environment_inherits_all_settings_except_hosts_and_domains() -> None:
    staging = parse(PROJECT_FILE, "staging")
    assert (staging.service, staging.hosts, staging.domains) == (
        "shop-staging",
        (Login(user="", host="test", port=""),),
        (),
    )
    assert staging.limits == {"memory": "512MiB"}
    assert staging.service_settings == {"instances": {"worker": 2}}
    assert staging.format_command("up") == "stead up --env staging"
    with pytest.raises(NotFoundError, match="staging"):
        parse(PROJECT_FILE, "stagin")


@pytest.mark.parametrize(
    ("text", "arguments"),
    [
        ("web1", ["web1"]),
        ("a@b.org@web1:22", ["-p", "22", "a@b.org@web1"]),
        ("root@[2001:db8::1]", ["root@2001:db8::1"]),
    ],
)
def test_login_is_converted_to_ssh_arguments(text: str, arguments: list[str]) -> None:
    assert (Login.parse(text).ssh_arguments, str(Login.parse(text))) == (arguments, text)


@pytest.mark.parametrize(
    ("line", "message"),
    [
        ('hosts = ["-oProxyCommand=x"]', "is not in the format .USER@.HOST"),
        ('hosts = ["web1 web2"]', "is not in the format .USER@.HOST"),
        ('hosts = "web1"', "a list"),
        ('host = ["web1"]', "hosts"),
        ('STRIPE_KEY = "x"', "unknown key"),
        ('depot = "https://ann:hunter2@depot"', "contains a password"),
        ('memory = "lots"', "memory"),
        ('database = "mysql"', "PostgreSQL"),
        ('backup-to = "backups"', "has an unsupported format"),
        ('healthy-for = "soon"', "healthy-for"),
        ('backup-at = "nightly"', "backup-at"),
        ('certificates = "letsencrpyt"', "certificates"),
        ('domains = ["https://shop.example.org"]', "shop.example.org"),
        ("[environments.production]", "must not contain an .environments.production. table"),
    ],
)
def test_invalid_value_is_rejected_without_leaking_passwords(line: str, message: str) -> None:
    with pytest.raises(InputError, match=message) as raised:
        parse(f'name = "shop"\n{line}\n', "production")
    assert "hunter2" not in str(raised.value)


@pytest.mark.parametrize(
    ("name", "environment"), [("shop-redis", "production"), ("shop", "backup"), ("web", "server")]
)
def test_reserved_service_name_is_rejected(name: str, environment: str) -> None:
    """A service is named NAME or NAME-ENVIRONMENT. Stead itself uses names such as shop-backup.

    Another project could otherwise stop this project's service as one of its own.
    """
    with pytest.raises(InputError, match="is reserved for a service"):
        parse(f'name = "{name}"\n[environments.backup]\n[environments.server]\n', environment)


def test_editing_a_value_preserves_other_lines() -> None:
    changed = with_values(PROJECT_FILE, "production", {"hosts": ["web3"], "database": "postgresql"})
    before, after = (
        PROJECT_FILE[: PROJECT_FILE.index("hosts")],
        PROJECT_FILE[PROJECT_FILE.index("memory") :],
    )
    assert changed == f'{before}hosts = ["web3"]\n' + after.replace(
        '.org"]\n', '.org"]\ndatabase = "postgresql"\n'
    )
    assert (
        with_values(PROJECT_FILE, "staging", {"domains": ["s.org"]})
        == f'{PROJECT_FILE}domains = ["s.org"]\n'
    )
    assert (
        with_values(PROJECT_FILE.rstrip(), "qa", {"hosts": ["q"]})
        == f'{PROJECT_FILE}\n[environments.qa]\nhosts = ["q"]\n'
    )


@pytest.mark.parametrize(
    ("name", "project"),
    [
        ("My Shop (2)", "my-shop-2"),
        ("лавка", "app"),
        # The name "stead" and the suffix "-backup" are reserved.
        ("stead", "app"),
        ("db-backup", "db-backup-app"),
    ],
)
def test_valid_project_name_is_derived_from_any_directory_name(name: str, project: str) -> None:
    assert derive_project_name(name) == project


def test_search_in_parent_directories_stops_at_repository_root(tmp_path, monkeypatch) -> None:
    # A byte order mark and CRLF line endings must not count as a change to the file.
    (tmp_path / "stead.toml").write_bytes(
        b"\xef\xbb\xbf" + PROJECT_FILE.replace("\n", "\r\n").encode()
    )
    (inner := tmp_path / "a/b").mkdir(parents=True)
    monkeypatch.chdir(inner)
    assert (
        project_directory.find_project("production").path,
        project_directory.find_project("production").is_changed,
    ) == (tmp_path, False)
    (inner / ".git").mkdir()
    with pytest.raises(NotFoundError) as raised:
        project_directory.find_project("production", local_command="stead svc status")
    assert "stead svc status" in raised.value.next


@pytest.mark.parametrize(
    ("text", "repository"),
    [
        ("", "/var/backups/stead/shop"),
        ("b@nas:22:/srv/b/", "sftp:backups:/srv/b/shop"),
        ("s3://bucket/all", "s3:s3.amazonaws.com/bucket/all/shop"),
        ("https://store:9000/bucket", "s3:https://store:9000/bucket/shop"),
    ],
)
def test_backup_repository_address_includes_service_name(text: str, repository: str) -> None:
    assert BackupPlace.parse(text).get_repository_address("shop") == repository


@pytest.mark.parametrize(
    "environments",
    [
        (
            '[environments]\nstaging = { hosts = ["b"], cpu = 1.5, instances = { "a b" = 2 } }\n'
            'qa = { hosts = ["q"] }\n'
        ),
        '[environments]\nstaging.hosts = ["b"]\nqa.hosts = ["q"]\n',
        (
            'environments = { staging = { hosts = ["b"] }, qa = { hosts = ["q"], separate-data = '
            "true } }\n"
        ),
        (
            'environments.staging.hosts = [\n  "b",\n]\nenvironments.qa = { hosts = ["q"] }\n'
            "[instances]\nworker = 1\n"
        ),
        "[environments.staging.instances]\nworker = 1\n",
        '[ environments . "staging" ]  # for tests\n[environments.qa]\nhosts = ["q"]\n',
    ],
)
@pytest.mark.parametrize("environment", ["production", "staging", "preview"])
def test_values_are_written_to_their_environment_in_every_toml_notation(
    environments: str, environment: str
) -> None:
    values = {"hosts": ["new"], "domains": ["new.example.org"]}
    expected = tomllib.loads(environments)
    table = (
        expected
        if environment == "production"
        else expected["environments"].setdefault(environment, {})
    )
    table.update(values)
    assert tomllib.loads(with_values(environments, environment, values)) == expected


def test_a_file_without_a_name_gets_the_name_of_its_directory(tmp_path, monkeypatch) -> None:
    """The name is saved, so that a clone in another directory deploys the same project."""
    (subdirectory := tmp_path / "My Shop/src").mkdir(parents=True)
    (subdirectory.parent / "stead.toml").write_text('# comment\nhosts = ["web1"]\n')
    monkeypatch.chdir(subdirectory)
    project_folder = project_directory.find_project("production")
    assert project_folder.project.name == "my-shop"
    project_folder.save()
    assert parse((subdirectory.parent / "stead.toml").read_text(), "production").name == "my-shop"


@pytest.mark.parametrize(
    ("line", "suggestion"),
    [
        ('hosts = ["2001:db8::1"]', "[2001:db8::1]"),
        ('hosts = ["deploy@::1"]', "deploy@[::1]"),
        ('backup-at = "03:00"', 'backup-at = "0 3 * * *"'),
        ("backup-at = 23:45:00", 'backup-at = "45 23 * * *"'),
        ('backup-at = "61 3 * * *"', 'backup-at = "0 3 * * *"'),
    ],
)
def test_an_error_suggests_the_corrected_value(line: str, suggestion: str) -> None:
    with pytest.raises(InputError) as raised:
        parse(f'name = "shop"\n{line}\n', "production")
    assert suggestion in raised.value.next


@pytest.mark.parametrize(
    ("written", "sent"),
    [("512M", "512MiB"), ("1.5 gb", "1.5 GiB"), ("512 MiB", "512 MiB"), ("1GiB", "1GiB")],
)
def test_memory_sizes_are_normalized_to_units_that_old_hosts_accept(
    written: str, sent: str
) -> None:
    """Sizes that were valid before keep their spelling: a change would reload the service."""
    assert parse(f'name = "shop"\nmemory = "{written}"\n', "production").limits == {"memory": sent}
