"""Test the parser of fleet files with the example in the manual."""

from pathlib import Path

import pytest

from hart.keys.format import generate_signing_pair
from stead.files.fleet_file import is_fleet_file, parse_fleet_file, read_document
from steadlib.errors import InputError
from steadlib.limits import TRUST_MAX
from tests.support.errors import raises_error

MANUAL = Path(__file__).parents[3] / "docs/reference/fleet-file.md"
SECTION = MANUAL.read_text().split("\n## Packages from a depot\n")[1]
EXAMPLE = SECTION.split("```toml\n")[1].split("```")[0]
KEY = generate_signing_pair("acme", "20260101000000", bytes(32))


def parse(directory, text, encoding="utf-8"):
    file = directory / "fleet.toml"
    file.write_bytes(text.encode(encoding))
    return parse_fleet_file(read_document(str(file)), str(file))


def test_electors_and_readers_default_to_the_roles_of_the_service(tmp_path):
    fleet = parse(tmp_path, EXAMPLE)
    assert [service.electors for service in fleet.services.values()] == [("db",), ()]
    assert [key.roles for key in fleet.secrets["shop_password"].keys] == [("db",), ("web",)]


@pytest.mark.parametrize(("host_role", "service_role"), [("web", "wbe"), ("wbe", "web")])
def test_a_misspelled_role_is_one_mistake(tmp_path, host_role, service_role):
    """The proxy and the secret take over the service's roles, and must not repeat the error."""
    text = f"""
        hosts = {{ h1 = ["{host_role}"], h2 = ["{host_role}"] }}
        secret.token = {{ keys = ["site.default:token"], generate = true }}
        service.site = {{ ident = "t/site", roles = ["{service_role}"], domains = ["example.org"] }}
    """
    with pytest.raises(InputError) as caught:
        parse(tmp_path, text)
    assert caught.value.thing.endswith("[service.site]")
    assert "mistakes" not in caught.value.data
    assert all(role in caught.value.cause for role in ("web", "wbe"))


def test_a_file_without_roles_is_a_host_file():
    assert not is_fleet_file({"service": {"web": {"ident": "t/web"}}, "secret": {}})
    assert is_fleet_file({"service": {"web": {"roles": []}}})


@pytest.mark.parametrize(
    ("old", "new", "place"),
    [
        ('roles = ["web"]', 'roles = ["wbe"]', "[service.api]"),
        ('roles = ["web"]', 'role = ["web"]', "[service.api]"),
        ('roles = ["web"]', 'roles = "web"', "[service.api]"),
        ('roles = ["web"]', "", "[service.api]"),
        ('roles = ["web"]', 'roles = ["web"]\nelectors = ["db"]', "[service.api]"),
        ('h3 = ["db"]', 'h3 = ["bd"]', "[hosts] h3"),
        ("h3 =", "h3.example.org =", "[hosts]"),
        ("h3 =", '"-oProxyCommand=x@h" =', "[hosts]"),
        ("users =", "user =", "[fleet]"),
        ("users =", "origin_keys =", "[fleet]"),
        ('"shop"', '""', "[fleet]"),
        ("https://", "", "[fleet]"),
        ("generate =", "generated =", "[secret.replication]"),
        ("generate = true", 'roles = ["web"]', "[secret.shop_password]"),
        (":replication_password", ":listen", "[secret.replication]"),
        ("api.default:", "apo.default:", "[secret.shop_password]"),
    ],
)
def test_an_error_names_its_place(tmp_path, old, new, place):
    with raises_error("format", thing=f"{tmp_path}/fleet.toml {place}"):
        parse(tmp_path, EXAMPLE.replace(old, new, 1))


@pytest.mark.parametrize(
    ("old", "new", "code", "name"),
    [
        ('roles = ["web"]', 'roles = ["web"]\nafter = ["api"]', "config", "api"),
        ("[hosts]", "[host]", "format", "'host'"),
    ],
)
def test_an_error_of_the_whole_file_names_the_table(tmp_path, old, new, code, name):
    with raises_error(code, thing=f"{tmp_path}/fleet.toml") as caught:
        parse(tmp_path, EXAMPLE.replace(old, new, 1))
    assert name in caught.value.cause


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
def test_files_from_windows_give_the_same_result(tmp_path, encoding):
    key = KEY.public.text()
    (tmp_path / "acme.pub").write_bytes(f"{key}\n".replace("\n", "\r\n").encode(encoding))
    inline = EXAMPLE.replace("users", f'origin_keys = ["""\n{key}\n"""]\nusers')
    by_path = EXAMPLE.replace("users", 'origin_keys = ["acme.pub"]\nusers')
    assert parse(tmp_path, by_path.replace("\n", "\r\n"), encoding) == parse(tmp_path, inline)


def test_trusted_certificates_in_the_file_have_a_size_limit(tmp_path):
    def parse_trust(text):
        document = {"fleet": {"certificates-trust": text}}
        return parse_fleet_file(document, str(tmp_path / "fleet.toml")).trusted_cas

    largest = "-----BEGIN CERTIFICATE-----\n".ljust(TRUST_MAX, "A")
    assert parse_trust(largest) == largest
    with pytest.raises(InputError):
        parse_trust(f"{largest}A")


def test_a_secret_key_is_never_published(tmp_path):
    (tmp_path / "acme.pub").write_text(KEY.text())
    with raises_error("format", thing=f"{tmp_path}/fleet.toml [fleet]"):
        parse(tmp_path, EXAMPLE.replace("users", 'origin_keys = ["acme.pub"]\nusers'))


def test_a_misplaced_update_setting_names_its_table():
    with pytest.raises(InputError, match=r"update\.min_healthy_time"):
        parse_fleet_file({"service": {"web": {"min_healthy_time_s": 1}}}, "fleet.toml")
