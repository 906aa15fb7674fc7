"""A stack of an earlier release can be updated with today's template for the same options."""

import json
import subprocess
from contextlib import closing

import pytest

from stead.aws.template.change_set_effects import Effect
from stead.targets.aws.account import Account
from stead.targets.aws.cloudformation import open_change_set
from tests.stead.targets.aws.files import parse
from tests.support import forked
from tests.support.aws.account.fixtures import account, aws, aws_proxy
from tests.support.released import releases

__all__ = ["account", "aws", "aws_proxy"]
pytestmark = pytest.mark.slow

FILE = """
fleet.name = "shop"
role.web.aws = { account = "123456789012", hosts = 2, scale_cpu = 60 }
role.db.aws = { account = "123456789012", hosts = 1 }
service.web = { ident = "acme/web", roles = ["web", "db"] }
"""
OPTIONS = {
    "service": ["--url=https://depot.example.org", "--service=acme/web", "--health-path=/health"],
    "private": ["--url=https://depot.example.org", "--nat-gateways=1", "--zones=2"],
    "roles and depot": ["--file=fleet.toml", "--depot=ami-0123456789abcdef0", "--depot-bucket"],
}


@pytest.mark.parametrize("case", OPTIONS)
@pytest.mark.parametrize(
    ("release", "expected"), [(releases.PREVIOUS, set()), (releases.TOO_OLD, {Effect.CHANGED})]
)
def test_the_same_options_replace_no_resource(
    account, release, expected, case, tmp_path, monkeypatch
):
    code = releases.extract_release(release, tmp_path)
    python = releases.write_python_wrapper(code, tmp_path / "python")
    monkeypatch.chdir(tmp_path)
    (tmp_path / "fleet.toml").write_text(FILE)
    archive = ["--archive=s3://releases/stead.tar.gz", f"--sha256={'a' * 64}"]
    arguments = ["aws", "template", "--json", *archive, *OPTIONS[case]]
    old, new = (
        json.loads(subprocess.check_output([*program, *arguments]))
        for program in ([python, "-P", "-m", "stead"], [forked.STEAD])
    )
    assert account.create_stack("fleet", old).status == "CREATE_COMPLETE"
    with (
        closing(Account(parse())) as caller,
        open_change_set(caller, "fleet", new, is_new=False) as change_set,
    ):
        effects = {change.effect for change in change_set.changes}
    assert effects == expected
