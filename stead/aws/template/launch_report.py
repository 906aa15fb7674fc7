"""Generate the unit and script that install Stead on a new host and report the result.

The script needs only a shell and curl, because it must also be able to report that Stead could not
be installed. It never puts a host into service. Only the supervisor, the Stead process that runs
the host's services, does that (see scaling/core/launch.py).

- A CloudFormation signal cannot carry a reason. The script writes the reason to Parameter Store,
  where it survives a stack rollback, and to the event buses given with `--notify`.
- Each host reports only its first failure, so that later attempts do not cancel an instance refresh
  that is meant to repair the fleet.
- AWS reports throttling with HTTP 400, which `curl --retry` does not repeat, so the script retries
  by error code. If a call still fails, the next run of the unit repeats it.
- A host that fails during an instance refresh cancels the refresh and abandons its own launch,
  because rollouts stay frozen until the refresh has finished. Other hosts keep retrying.
"""

from __future__ import annotations

from typing import Final

from stead.aws.template.options import LAUNCH_HOOK, PARAMETER_PREFIX, Fleet

LAUNCH_SCRIPT: Final = "/usr/local/sbin/stead-launch"
LAUNCH_UNIT: Final = "/etc/systemd/system/stead-launch.service"
STATE_DIR: Final = "/var/lib/stead-launch"
# A hanging installation is reported before the launching hook times out.
INSTALL_TIMEOUT_S: Final = 720
UNIT_TEXT: Final = f"""\
[Unit]
Description=Install Stead and report the result
Wants=network-online.target
After=network-online.target
ConditionPathExists=!{STATE_DIR}/done
[Service]
User=root
ExecStart={LAUNCH_SCRIPT}
StandardOutput=append:/var/log/cloud-init-output.log
Restart=on-failure
RestartSec=60
[Install]
WantedBy=multi-user.target
"""
# The script has no comments because user data is limited to 16 KiB. Its functions are:
# - `meta` reads a path from the instance metadata service.
# - `part` extracts one field from the role's credentials.
# - `send` sends a signed request to an AWS API, and appends the HTTP status to the response. It
#   passes the credentials on standard input, where other users cannot see them.
# - `call` repeats `send` after temporary errors. It returns 0 if AWS accepted the call, 3 if the
#   call is unnecessary (the stack expects no signal, or no refresh is running), and 1 otherwise.
#   `json` and `scaling` call a JSON API and the Auto Scaling API.
# - `once FILE` runs a call until it is accepted or unnecessary, and stores the response in FILE.
# - `signal` sends SUCCESS to CloudFormation if the file `ready` exists, and FAILURE otherwise.
# - `reason` extracts the error from the log. It replaces the characters that JSON would have to
#   escape, and the braces that Parameter Store rejects.
# - `report` publishes the first failure and, for ten minutes, cancels a running instance refresh.
# The last lines run the installation, with a background timer that reports a timeout.
SCRIPT_BODY: Final = r"""
imds=$(printenv AWS_EC2_METADATA_SERVICE_ENDPOINT || echo http://169.254.169.254)/latest
http() { curl -fsS -m 20 --retry 3 "$@"; }
meta() {
  token=$(http -X PUT -H 'X-aws-ec2-metadata-token-ttl-seconds: 60' "$imds/api/token")
  http -H "X-aws-ec2-metadata-token: $token" "$imds/meta-data/$1"
}
part() { printf %s "$role" | sed -n 's/.*"'"$1"'" *: *"\([^"]*\)".*/\1/p'; }
send() {
  api=$1; shift
  role=$(meta "iam/security-credentials/$(meta iam/security-credentials/)")
  printf 'user = "%s:%s"\nheader = "x-amz-security-token: %s"\n' "$(part AccessKeyId)" "$(part SecretAccessKey)" "$(part Token)" |
    curl -sS -m 20 -w ' %{http_code}' -K - --aws-sigv4 "aws:amz:$region:$api" "$@" "$(printenv AWS_ENDPOINT_URL || echo "https://$api.$region.$domain")/"
}
call() {
  for delay in 0 2 4 8; do
    [ $delay = 0 ] || sleep $delay
    reply=$(send "$@")
    case $reply in
      *'"ErrorCode"'*) ;;
      *' 200') printf '%s\n' "$reply"; return;;
      *'>ValidationError<'*|*'>ActiveInstanceRefreshNotFound<'*) return 3;;
      *Throttl*|*LimitExceeded*|*TooMany*|*RequestTimeout*|*' 429'|*' '[05]??) ;;
      *) break;;
    esac
  done
  printf '%s\n' "The call to $1 failed: $reply" >&2; return 1
}
once() { file=$1; shift; [ -e $file ] || { reply=$("$@") || [ $? = 3 ] && printf %s "$reply" > $file; }; }
json() { call "$1" -H 'Content-Type: application/x-amz-json-1.1' -H "X-Amz-Target: $2" -d "$3"; }
scaling() { call autoscaling -d "Version=2011-01-01&$1"; }
signal() {
  [ -e ready ] && result=SUCCESS || result=FAILURE
  [ -z "$stack" ] || once $result call cloudformation -d Version=2010-05-15 \
    -d "Action=SignalResource&StackName=$stack&LogicalResourceId=HostScaling&UniqueId=$id&Status=$result"
}
reason() { { grep '^error: ' log || tail -n 3 log; } | tail -n 3 | tr -cs ' -~' ' ' | tr '"\\{}' "'/()" | cut -c -1000; }
report() {
  [ -s detail ] || printf '{"ring":"%s","instance":"%s","because":"%s"}' "$ring" "$id" "$1$(reason)" | sed 's/ "}/"}/; s/"/\\"/g' > detail
  detail=$(cat detail)
  once stored json ssm AmazonSSM.PutParameter '{"Name":"'$parameter'","Type":"String","Overwrite":true,"Value":"'"$detail"'"}'
  n=0
  for bus in $buses; do
    once event$((n += 1)) json events AWSEvents.PutEvents \
      '{"Entries":[{"Source":"stead","DetailType":"launch failed","EventBusName":"'$bus'","Detail":"'"$detail"'"}]}'
  done
  signal
  [ -z "$(find detail -mmin +10)" ] || return
  once instance scaling "Action=DescribeAutoScalingInstances&InstanceIds.member.1=$id" || return
  group=$(sed -n 's/.*<\(AutoScalingGroupName\)>\([^<]*\).*/\1=\2/p' instance)
  once refresh scaling "Action=DescribeInstanceRefreshes&$group&MaxRecords=1" &&
    grep -Eq '<Status>(Pending|InProgress|Cancelling)<' refresh || return
  once cancelled scaling "Action=CancelInstanceRefresh&$group" || return
  scaling "Action=CompleteLifecycleAction&$group&InstanceId=$id&LifecycleHookName=$hook&LifecycleActionResult=ABANDON" && touch done
}
id=$(meta instance-id) && mkdir -p -m 700 $state && cd $state || exit
if [ "$1" = signal ]; then touch ready; signal 2> /dev/null; exit 0; fi
if ! grep -qsx 0 status; then
  { sleep $limit && ! systemctl -q is-active stead && report "Stead is not running after $limit s. Last output: "; } > /dev/null 2>&1 &
  { (cd / && $install) 2>&1; echo $? > status; } | tee log
  kill $! 2> /dev/null
fi
if grep -qx 0 status; then touch ready; signal && touch done; else report > /dev/null; fi
[ -e done ]
"""  # noqa: E501


def name_failure_parameter(ring: str) -> str:
    """Return the name of the parameter that holds the reason for the most recent failed launch."""
    return f"{PARAMETER_PREFIX}/{ring}/launch-failure"


def render_launch_script(fleet: Fleet, install: str) -> str:
    """Return the script that runs the program `install`. CloudFormation substitutes `${…}`."""
    settings = {
        "stack": "${AWS::StackName}",
        "region": "${AWS::Region}",
        "domain": "${AWS::URLSuffix}",
        "ring": fleet.ring,
        "parameter": name_failure_parameter(fleet.ring),
        "buses": " ".join(fleet.event_buses),
        "hook": LAUNCH_HOOK,
        "state": STATE_DIR,
        "limit": INSTALL_TIMEOUT_S,
        "install": install,
    }
    assignments = " ".join(f"{name}='{value}'" for name, value in settings.items())
    body = SCRIPT_BODY.replace("HostScaling", fleet.qualify("HostScaling"))
    return f"#!/bin/sh\n{assignments}{body}"
