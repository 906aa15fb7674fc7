"""Follow the AWS guide in an emulated account, whose instances run their real user data."""

import os
import signal
from collections import Counter
from dataclasses import replace
from urllib.request import ProxyHandler, Request, build_opener

import pytest

from tests.support.aws.account.fixtures import aws, aws_proxy, booted_account
from tests.support.aws.account.policies import read_policy
from tests.support.lab.fleet_tutorial import copy_example
from tests.support.lab.laptop import Exit
from tests.support.waiting import until

__all__ = ["aws", "aws_proxy", "booted_account"]
pytestmark = [pytest.mark.slow, pytest.mark.network, pytest.mark.timeout(3000)]

RING = "shop-aws"
SECRET = "a-value-that-aws-must-never-see"
READ_ORDERS = (
    "/hab/bin/stead svc exec postgresql psql -h /hab/svc/postgresql/data/pgdata -U postgres shop "
    "-Atc 'SELECT number FROM orders'"
)


class AwsFleet:
    """The three-tier example, and a client that numbers its orders."""

    def __init__(self, account, laptop):
        self.account, self.laptop, self.orders = account, laptop, []
        laptop.env |= {name: value for name, value in os.environ.items() if name.startswith("AWS_")}
        laptop.env |= {"STEAD_ENV": "aws", "PATH": f"{account.plugin_dir}:{os.environ['PATH']}"}
        copy_example(laptop)
        laptop.commit()
        account.enforce(read_policy("apply", RING))

    def edit(self, old, new):
        self.laptop.commit("fleet.toml", old, new)

    def use_single_hosts(self):
        self.edit("{ hosts = 2 }", "{ hosts = 1 }")
        self.edit("role.db.aws = { hosts = 3,", "role.db.aws = { hosts = 1,")
        self.edit('topology = "leader"\n', "")

    def apply(self, *options, code=0):
        try:
            return self.laptop.json("apply", "--yes", *options, code=code)
        except AssertionError:
            print(self.account.read_logs())
            raise

    def list_ids(self, group=""):
        return [row.id for row in self.account.list_instances(group)]

    def order(self, host="shop.example.org"):
        address = self.account.get_stack(f"stead-hosts-{RING}").outputs["Address"]
        number = len(self.orders) + 1
        url = f"http://{address.partition('://')[2]}/orders/{number}"
        request = Request(url, method="PUT", headers={"Host": host})
        with build_opener(ProxyHandler({})).open(request, timeout=10):
            self.orders.append(number)
        return True

    def wait(self, what, check):
        until(
            what,
            check,
            within_s=400,
            interval_s=1,
            retry_on=(OSError,),
            details=self.account.read_logs,
        )

    def verify(self, group="DbHostScaling"):
        """Wait until a write succeeds, and check that the database has all acknowledged ones."""
        self.wait("an order is acknowledged", self.order)
        host = self.list_ids(group)[0]

        def has_all_orders():
            stored = self.account.run(host, READ_ORDERS).stdout
            return set(self.orders) <= set(map(int, stored.split()))

        self.wait("all orders are stored", has_all_orders)

    def replace_database_host(self, remove):
        old, *others = self.list_ids("DbHostScaling")
        remove(old)

        def is_replaced():
            states = {
                row.instance.id: row.state
                for row in self.account.get_group("DbHostScaling").members
            }
            return old not in states and list(states.values()) == ["InService"] * (len(others) + 1)

        self.wait("the replacement is in service", is_replaced)

    def scale_to_zero_and_back(self, counts):
        for group in counts:
            self.account.scale(group, 0)
        self.wait("all hosts have left", lambda: not any(map(self.list_ids, counts)))
        for group, count in counts.items():
            self.account.scale(group, count)


@pytest.fixture
def fleet(booted_account, ann):
    return AwsFleet(booted_account, ann)


def count_calls(account, command):
    start = len(account.calls)
    command()
    return Counter(call.name for call in account.calls[start:])


def test_an_empty_account_serves_three_tiers_after_one_command(fleet):
    account, ann = fleet.account, fleet.laptop
    empty = account.take_inventory()
    ann.stead("apply", "--dry-run", code=Exit.PROBLEM_FOUND)
    ann.stead("apply", code=Exit.CONFLICT)
    assert account.take_inventory() == empty

    fleet.apply()
    fleet.order()
    ann.stead("status")
    assert ann.stead("logs", "api")
    assert ann.run("run", "api", "hostname").stdout.startswith("ip-")
    assert ann.json("backup", "--service", "postgresql")["services"]

    # A CI job has another checkout, and nothing from the first apply.
    instances, job = fleet.list_ids(), ann.clone("ci")
    job.env |= {
        name: ann.env[name] for name in ann.env if name.startswith(("AWS_", "STEAD_ENV", "PATH"))
    }
    job.commit("api/default.toml", "port = 8000\n", 'port = 8000\ngreeting = ""\ntoken = ""\n')
    keys = '"greeting": {}, "token": { "secret": true }, '
    job.commit("api/config.schema.json", '"port"', f'{keys}"port"')
    job.commit("fleet.toml", "", '[config."api.default"]\ngreeting = "hello"\n')
    job.commit("fleet.toml", "", '[secret.token]\nkeys = ["api.default:token"]\n')
    job.env["STEAD_SECRET_TOKEN"] = SECRET
    account.enforce(read_policy("plan", RING))
    assert job.json("apply", "--dry-run", code=Exit.PROBLEM_FOUND)["steps"]
    job.stead("apply", code=Exit.DENIED)
    account.enforce(read_policy("apply", RING))
    calls = count_calls(account, lambda: job.stead("apply"))
    assert not [name for name in calls if "ChangeSet" in name]
    assert fleet.list_ids() == instances
    assert not [
        call.name for call in account.calls + account.host_calls if SECRET.encode() in call.body
    ]
    assert SECRET not in job.all_output

    fleet.replace_database_host(account.terminate)
    fleet.verify()
    fleet.scale_to_zero_and_back({"WebHostScaling": 2, "DbHostScaling": 3})
    fleet.verify()
    assert "denied: " not in account.read_logs()

    ann.stead("down", "--purge", "--yes")
    assert account.take_inventory() == empty


def test_the_only_host_of_a_database_keeps_its_data(fleet):
    account, ann = fleet.account, fleet.laptop
    fleet.use_single_hosts()
    with ann.start("apply", "--yes") as command:
        until("the hosts start", lambda: fleet.list_ids("DbHostScaling"), within_s=200)
        os.killpg(command.pid, signal.SIGINT)
        command.communicate()
    fleet.apply()
    fleet.order()

    for remove in (account.terminate, account.crash):
        fleet.replace_database_host(remove)
        fleet.verify()
    fleet.scale_to_zero_and_back({"WebHostScaling": 1, "DbHostScaling": 1})
    fleet.verify()

    old_hosts = fleet.list_ids("DbHostScaling")
    fleet.edit("volume_gib = 20", 'volume_gib = 30, instance_type = "t3.medium"')
    ann.stead("apply", code=Exit.CONFLICT)
    fleet.apply()
    assert fleet.list_ids("DbHostScaling") != old_hosts
    fleet.verify()

    assert len(ann.json("down", "--yes")["kept"]) == 4
    assert not fleet.list_ids()
    fleet.apply()
    fleet.verify()


def test_a_database_moves_to_a_new_role_before_the_old_one_is_deleted(fleet):
    fleet.use_single_hosts()
    fleet.apply()
    fleet.order()
    fleet.edit("role.db.aws", 'service.postgresql.roles = ["store"]\nrole.store.aws')
    fleet.apply()
    fleet.verify("StoreHostScaling")
    assert len(fleet.list_ids()) == 3  # These are web, store and the depot.


def test_a_replicated_database_shrinks_and_is_rolled_back(fleet):
    fleet.edit("{ hosts = 2 }", "{ hosts = 1 }")
    fleet.apply()
    fleet.order()
    fleet.edit("role.db.aws = { hosts = 3,", "role.db.aws = { hosts = 1,")
    fleet.apply()
    fleet.wait("two hosts have left", lambda: len(fleet.list_ids("DbHostScaling")) == 1)
    fleet.verify()
    fleet.laptop.stead("rollback", "--yes")
    assert len(fleet.list_ids("DbHostScaling")) == 3
    fleet.verify()


def test_domains_use_the_load_balancer_and_calls_do_not_grow_with_instances(fleet):
    account, ann = fleet.account, fleet.laptop
    account.create_zone("example.org")
    fleet.use_single_hosts()
    fleet.apply()
    fleet.edit(
        'load_balancers = ["aws-target-group:shop-aws-8080"]', 'domains = ["shop.example.org"]'
    )
    fleet.apply()
    fleet.order()
    ann.stead("status")

    def apply_unchanged():
        assert not fleet.apply()["steps"]

    few = count_calls(account, apply_unchanged)
    (web,) = account.list_instances("WebHostScaling")
    with account.cloud.lock:
        for number in range(100):
            copy = replace(web, id=f"i-{number:017x}", address=f"10.64.1.{number + 1}")
            copy.launched_at += 1
            account.cloud.instances[copy.id] = copy
    many = count_calls(account, apply_unchanged)
    print(
        f"an unchanged apply makes {few.total()} calls, and {many.total()} with 100 more instances"
    )
    assert many == few
