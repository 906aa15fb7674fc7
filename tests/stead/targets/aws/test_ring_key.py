"""The copy of the ring key with which new instances join a fleet that also has SSH hosts."""

from contextlib import closing

import pytest

from hart.keys.cache import generate_ring_key
from stead.targets.aws.account import Account
from stead.targets.aws.ring_key import update_ring_key
from steadlib.errors import ConflictError, DeniedError, NotFoundError
from tests.stead.targets.aws.files import parse
from tests.support.aws.account.fixtures import account, aws, aws_proxy
from tests.support.aws.account.policies import read_policy

__all__ = ["account", "aws", "aws_proxy"]
pytestmark = pytest.mark.slow

NAME = "/stead/shop/ring-key"
OLD, NEW, FOREIGN = (generate_ring_key("shop", f"2026010100000{digit}") for digit in "123")


@pytest.fixture
def client(account):
    with closing(Account(parse())) as new_client:
        yield new_client


def store(client, key):
    client.call("ssm", "PutParameter", Name=NAME, Value=key.text(), Type="SecureString")


def update(*, has_join_rules=False):
    known_keys = {str(OLD.key), str(NEW.key)}
    update_ring_key(parse(), NEW.text(), known_keys=known_keys, has_join_rules=has_join_rules)


@pytest.mark.parametrize("has_join_rules", [False, True])
def test_new_instances_get_the_next_key(client, has_join_rules):
    store(client, OLD)
    update(has_join_rules=has_join_rules)
    assert client.find_parameter(NAME)["Value"] == NEW.text()


def test_the_key_of_another_ring_is_not_overwritten(client):
    store(client, FOREIGN)
    with pytest.raises(ConflictError):
        update()
    assert client.find_parameter(NAME)["Value"] == FOREIGN.text()


def test_only_a_ring_with_join_rules_needs_no_parameter(client):
    with pytest.raises(NotFoundError):
        update()
    update(has_join_rules=True)
    assert client.find_parameter(NAME) is None


def test_a_user_who_may_not_store_the_key_is_refused(account, client):
    store(client, OLD)
    account.enforce(read_policy("plan", "shop"))
    with pytest.raises(DeniedError):
        update()
