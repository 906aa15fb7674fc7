"""A client for each clustered program, which stores numbers and reads them back."""

import json
from base64 import b64decode, b64encode
from contextlib import closing
from http.client import HTTPConnection, HTTPException
from typing import ClassVar

import psycopg

CLIENT_ERRORS = (OSError, HTTPException, psycopg.Error)
TIMEOUT_S = 10


def encode(text):
    return b64encode(text.encode()).decode()


def request(address, method, path, body, authorization=""):
    headers = {"Content-Type": "application/json"}
    if authorization:
        headers["Authorization"] = authorization
    with closing(HTTPConnection(address, timeout=TIMEOUT_S)) as connection:
        connection.request(method, path, None if body is None else json.dumps(body), headers)
        response = connection.getresponse()
        content = response.read()
    if response.status >= 300:
        raise HTTPException(response.status, content)
    return json.loads(content or "null")


class Etcd:
    name = "etcd"
    secrets = ("root_password",)
    fixed_secrets = ()
    settings = ()
    topology = "standalone"

    def __init__(self, address, password):
        self.address, self.password, self.token = f"{address}:2379", password, None

    def call(self, path, **body):
        token, self.token = self.token, None  # A failure discards the token.
        if token is None:
            login = {"name": "root", "password": self.password}
            token = request(self.address, "POST", "/v3/auth/authenticate", login)["token"]
        response = request(self.address, "POST", f"/v3/{path}", body, token)
        self.token = token
        return response

    def prepare(self):
        self.read()

    def write(self, number):
        self.call("kv/put", key=encode(str(number)))

    def read(self):
        response = self.call("kv/range", key=encode("0"), range_end=encode("a"))
        return {int(b64decode(pair["key"])) for pair in response.get("kvs", ())}

    def identify_cluster(self):
        return self.call("maintenance/status")["header"]["cluster_id"]

    def is_leader(self):
        status = self.call("maintenance/status")
        return status.get("leader") == status["header"]["member_id"]

    def list_replicas(self):
        members = self.call("cluster/member/list")["members"]
        return [member["peerURLs"][0].split(":")[1].strip("/") for member in members]


class RabbitMQ:
    name = "rabbitmq"
    secrets = ("admin_password",)
    fixed_secrets = ("cookie",)
    settings = ()
    topology = "standalone"
    queue = "queues/%2F/numbers"
    received: ClassVar[set[int]] = set()

    def __init__(self, address, password):
        self.address, self.login = address, "Basic " + encode(f"admin:{password}")

    def call(self, method, path, **body):
        return request(f"{self.address}:15672", method, f"/api/{path}", body or None, self.login)

    def prepare(self):
        self.received.clear()
        arguments = {"x-queue-type": "quorum"}
        self.call("PUT", self.queue, durable=True, arguments=arguments)

    def write(self, number):
        """Publish a message. The server responds after the queue has confirmed it."""
        message = {"payload": str(number), "payload_encoding": "string", "properties": {}}
        path = "exchanges/%2F/amq.default/publish"
        if not self.call("POST", path, routing_key="numbers", **message)["routed"]:
            raise HTTPException("The message was not routed.")

    def read(self):
        """Consume the queue, and return all numbers received so far. Rereading takes too long."""
        options = {"count": 20, "ackmode": "ack_requeue_false", "encoding": "auto"}
        while True:
            messages = self.call("POST", f"{self.queue}/get", **options)
            self.received.update(int(message["payload"]) for message in messages)
            if len(messages) < options["count"]:
                return self.received

    def identify_cluster(self):
        return self.call("GET", "global-parameters/internal_cluster_id")["value"]

    def is_leader(self):
        return self.call("GET", self.queue)["leader"].endswith(f"@{self.address}")

    def list_replicas(self):
        queue = self.call("GET", self.queue)
        assert sorted(queue["online"]) == sorted(queue["members"])
        return [node.split("@")[1] for node in queue["members"]]


class PostgreSQL:
    name = "postgresql"
    secrets = ("superuser_password", "replication_password")
    fixed_secrets = ()
    settings = ("listen=*", "settings.synchronous_standby_names=ANY 1 (*)")
    topology = "leader"

    def __init__(self, address, password):
        self.address, self.password = address, password

    def query(self, statement):
        login = f"postgresql://postgres:{self.password}@{self.address}"
        with psycopg.connect(login, autocommit=True, connect_timeout=TIMEOUT_S) as connection:
            cursor = connection.execute(statement)
            return [row[0] for row in cursor] if cursor.description else []

    def prepare(self):
        self.query("CREATE TABLE IF NOT EXISTS numbers (number int)")

    def write(self, number):
        self.query(f"INSERT INTO numbers VALUES ({number})")

    def read(self):
        return set(self.query("SELECT number FROM numbers"))

    def identify_cluster(self):
        return self.query("SELECT system_identifier FROM pg_control_system()")[0]

    def is_leader(self):
        return self.query("SELECT NOT pg_is_in_recovery()")[0]

    def list_replicas(self):
        return [self.address, *self.query("SELECT host(client_addr) FROM pg_stat_replication")]
