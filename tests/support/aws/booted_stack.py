"""Boot the instances of a stack in moto as lab hosts.

moto stores the stack, S3, Parameter Store and EC2's inventory. The user data, systemd, the
supervisors, the depot and the services are real. This module stands in for:

- Amazon Linux and cloud-init, with Debian hosts that receive the user data over SSH;
- the depot's disk and DNS name, with a directory and /etc/hosts;
- instance metadata, lifecycle hooks, the load balancer, Run Command and Service Quotas.

Nothing enforces IAM policies, security groups or CloudFormation's signals.
"""

import json
import random
import re
import shlex
from base64 import b64decode
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import boto3
import yaml

from steadlib.clouds.aws.client import with_aws
from tests.support.aws.cloudformation import delete_routes
from tests.support.aws.fake_aws import ACCOUNT, MetadataService, forward, json_response, serving
from tests.support.aws.scaling_group import FakeScalingGroup, to_xml
from tests.support.aws.target_groups import TargetGroups
from tests.support.network_isolation import entered
from tests.support.waiting import until

DEPOT_DISK = {"lsblk": "echo /dev/xvdp", "blkid": "echo depot", "mountpoint": "true"}


def xml_response(action, result):
    text = f"<Response><{action}Result>{to_xml(result)}</{action}Result></Response>"
    return 200, {"Content-Type": "text/xml"}, text.encode()


def render_file(path, text, mode="755"):
    return f"printf %s {shlex.quote(text)} >{path}; chmod {mode} {path}\n"


class BootedStack:
    """The missing parts of AWS for one stack. Methods that are named after an action handle it."""

    def __init__(self, aws, lab):
        self.aws, self.lab = aws, lab
        self.name = ""
        self.hosts, self.metadata, self.addresses, self.commands = {}, {}, {}, {}
        self.ec2, self.sts, self.stacks, self.s3, self.ssm = (
            boto3.client(name, "eu-west-1", endpoint_url=f"http://127.0.0.1:{aws.moto_port}")
            for name in ("ec2", "sts", "cloudformation", "s3", "ssm")
        )
        self.scaling = FakeScalingGroup(aws, heartbeat_s=300)
        self.targets = TargetGroups(aws, healthy=lambda at: self.fetch(at)[0] == 200, slow=True)
        self.targets.drain_s = 2
        self._pool = lab.servers.enter_context(ThreadPoolExecutor())
        self._replacement = None
        aws.rules.append(lambda call: getattr(self, call.action, lambda _: None)(call))
        aws.edit_responses("DescribeInstances", self._use_lab_addresses)
        # moto gives no zone to a volume that takes it from an instance.
        zone = "<availabilityZone>eu-west-1a</availabilityZone>"
        aws.edit_responses("DescribeVolumes", lambda text: text.replace("<size>", f"{zone}<size>"))
        balancer = f"127.0.0.1:{self._start_balancer()}"
        aws.edit_responses(
            "DescribeStacks", lambda text: re.sub(r"[\w.-]+\.elb\.amazonaws\.com", balancer, text)
        )

    def _use_lab_addresses(self, text):
        return re.sub(r"\d+(\.\d+){3}", lambda ip: self.addresses.get(ip[0], ip[0]), text)

    def fetch(self, target):
        address = self.lab.address(self.hosts[target[0]])
        with entered(self.lab.network), closing(HTTPConnection(address, target[1], 20)) as client:
            try:
                client.request("GET", "/")
                response = client.getresponse()
                return response.status, response.read()
            except OSError:
                return 502, b""

    def _start_balancer(self):
        stack, generator = self, random.Random(1)

        class Handler(BaseHTTPRequestHandler):
            def do_GET(self):
                targets = stack.targets.serving()
                status, body = stack.fetch(generator.choice(targets)) if targets else (503, b"")
                self.send_response(status)
                self.end_headers()
                self.wfile.write(body)

            def log_message(self, *_): ...

        server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        self.lab.servers.enter_context(serving(server))
        return server.server_port

    def list_instances(self):
        running = [{"Name": "instance-state-name", "Values": ["pending", "running"]}]
        reservations = self.ec2.describe_instances(Filters=running)["Reservations"]
        return {row["InstanceId"]: row for group in reservations for row in group["Instances"]}

    def take_inventory(self):
        """List the stacks, their instances, and the kinds of resources that outlive a stack."""
        parameters = self.ssm.get_parameters_by_path(Path="/stead", Recursive=True)["Parameters"]
        return {
            *self.list_instances(),
            *(row["StackName"] for row in self.stacks.describe_stacks()["Stacks"]),
            *(row["Name"] for row in self.s3.list_buckets()["Buckets"] + parameters),
            *(row["VolumeId"] for row in self.ec2.describe_volumes()["Volumes"]),
        }

    def boot_new_instances(self):
        new = {key: row for key, row in self.list_instances().items() if key not in self.hosts}
        self.hosts |= zip(new, self.lab.boot(len(new)), strict=True)
        for instance, row in new.items():
            self.addresses[row["PrivateIpAddress"]] = self.lab.address(self.hosts[instance])
        (stack,) = self.stacks.describe_stacks(StackName=self.name)["Stacks"]
        depot = next(row["OutputValue"] for row in stack["Outputs"] if row["OutputKey"] == "Depot")
        for instance in new:
            self._start_endpoints(instance)
            if instance != depot:
                address = self.lab.address(self.hosts[instance])
                self.scaling.launch(instance, self.metadata[instance], address=address)
            self._run_user_data(instance, depot)

    def _start_endpoints(self, instance):
        """Serve the instance's metadata and the AWS API on its loopback interface."""
        proxy = self.aws.server
        with entered(self.lab.get_namespace(self.hosts[instance])):
            api = ThreadingHTTPServer(proxy.server_address, proxy.RequestHandlerClass)
            metadata = self.metadata[instance] = MetadataService()
        for server in (api, metadata.server):
            self.lab.servers.enter_context(serving(server))
        metadata.set_instance(instance)
        role = f"arn:aws:iam::{ACCOUNT}:role/stead.{self.name}.web"
        keys = self.sts.assume_role(RoleArn=role, RoleSessionName=instance)["Credentials"]
        keys |= {"Token": keys.pop("SessionToken"), "Expiration": "2099-01-01T00:00:00Z"}
        metadata.values["meta-data/iam/security-credentials/"] = "role"
        metadata.values["meta-data/iam/security-credentials/role"] = json.dumps(keys, indent=2)

    def _format_variables(self, instance):
        metadata = self.metadata[instance].url
        return f"AWS_ENDPOINT_URL={self.aws.url} AWS_EC2_METADATA_SERVICE_ENDPOINT={metadata}"

    def _run_user_data(self, instance, depot):
        attribute = self.ec2.describe_instance_attribute(InstanceId=instance, Attribute="userData")
        config = yaml.safe_load(b64decode(attribute["UserData"]["Value"]))
        record = f"{self.lab.address(self.hosts[depot])} depot.{self.name}.stead.internal"
        script = f"echo {record} >>/etc/hosts\n"
        script += f"systemctl set-environment {self._format_variables(instance)}\n"
        for name, text in DEPOT_DISK.items():
            script += render_file(f"/usr/local/sbin/{name}", f"#!/bin/sh\n{text}\n")
        for file in config["write_files"]:
            script += render_file(file["path"], file["content"], file["permissions"])
        (command,) = config["runcmd"]
        script += "systemd-run -p StandardOutput=append:/var/log/cloud-init-output.log "
        script += command if isinstance(command, str) else shlex.join(command)
        self.lab.run_checked(self.hosts[instance], "sh -e", script.encode())

    def _forward(self, call):
        return forward(self.aws.moto_port, "POST", "/", call.headers, call.body)

    def GetServiceQuota(self, _):
        return json_response({"Quota": {"Value": 8.0}})

    def CreateStack(self, call):
        self.name = call.parameters["StackName"]
        response = self._forward(call)
        self.boot_new_instances()
        return response

    def SignalResource(self, call):
        return xml_response(call.action, {})

    def DeleteStack(self, _):
        self.lab.power_off()
        with_aws(lambda aws: delete_routes(aws, self.name))
        # moto would create the resources of a deleted stack again in order to list them.
        resources = self.stacks.list_stack_resources(StackName=self.name)
        self.aws.stub_response("ListStackResources", xml_response("ListStackResources", resources))

    def DescribeAutoScalingGroups(self, call):
        if self._replacement and self._replacement.done():
            self._replacement.result()
        instances = [
            {"InstanceId": instance, "LifecycleState": state}
            for instance, state in list(self.scaling.states.items())
            if state != "Terminated"
        ]
        return xml_response(call.action, {"AutoScalingGroups": [{"Instances": instances}]})

    def TerminateInstanceInAutoScalingGroup(self, call):
        instance = call.parameters["InstanceId"]
        self.scaling.terminate(instance, self.metadata[instance])

        def replace():
            states = self.scaling.states
            until("the host has drained", lambda: states[instance] == "Terminated", within_s=300)
            self.lab.power_off(self.hosts[instance])
            self._forward(call)
            self.boot_new_instances()

        self._replacement = self._pool.submit(replace)
        return xml_response(call.action, {})

    def DescribeInstanceInformation(self, _):
        return json_response({"InstanceInformationList": [{"PingStatus": "Online"}]})

    def SendCommand(self, call):
        (instance,) = call.parameters["InstanceIds"]
        script = shlex.quote("\n".join(call.parameters["Parameters"]["commands"]))
        command = f'env -i PATH="$PATH" {self._format_variables(instance)} sh -c {script}'
        command_id = f"{len(self.commands):036}"
        self.commands[command_id] = self._pool.submit(self.lab.run, self.hosts[instance], command)
        return json_response({"Command": {"CommandId": command_id}})

    def ListCommandInvocations(self, call):
        command, status = self.commands[call.parameters["CommandId"]], "InProgress"
        if command.done():
            status = "Failed" if command.result().returncode else "Success"
        return json_response({"CommandInvocations": [{"Status": status}]})

    def GetCommandInvocation(self, call):
        result = self.commands[call.parameters["CommandId"]].result()
        return json_response(
            {"StandardOutputContent": result.stdout, "StandardErrorContent": result.stderr}
        )
