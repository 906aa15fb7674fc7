"""Run the shell examples in the manual's depot guides and check their outcomes.

Each test maps section headings to shell checks that run after that section. Addresses, system
directories and key names are replaced. Shell functions stand in for systemd, SSH and the user who
types a password or confirms a code in a browser.

`exits_with CODE COMMAND` expects an exit code: 4 (untrusted), 5 (not found) or 8 (denied).
`new_host_installs VERSION` installs acme/web into an empty root and checks the version.
"""

import socket
from pathlib import Path

import pytest

from tests.support.guides import add_checks, read_blocks, run_script

pytestmark = [pytest.mark.slow, pytest.mark.timeout(400)]
SHELL_PRELUDE = r"""
export STEAD_ROOT=$HOME/root STEAD_ORIGIN=acme STEAD_DEPOT_URL=https://depot.example.org
useradd() { :; }
ssh() { STEAD_ROOT=$HOME/remote "${@:2}"; }
systemctl() {
    $(sed -n 's/^ExecStart=//p' "$HOME/$3.service") \
        --data /var/lib/stead-depot --listen 127.0.0.1:9636 > depot.log 2>&1 &
    curl -fs --retry 60 --retry-delay 1 --retry-connrefused "$STEAD_DEPOT_URL/ready"
}
submit() { curl -fsS -o page -b jar -c jar -H 'Sec-Fetch-Site: same-origin' "$STEAD_DEPOT_URL$@"; }
confirm_code() {
    while read -r line; do
        if [[ $line =~ code=([^ ]+) ]]; then
            submit /sign-in -d account=alice -d password=correct-horse-battery
            submit /sign-in/confirm -d "code=${BASH_REMATCH[1]}"
        fi
    done
}
stead() {
    case "$1 $2" in
        "depot password") env stead "$@" <<< correct-horse-battery ;;
        "depot login") env stead "$@" 2> >(confirm_code) ;;
        *) env stead "$@" ;;
    esac
}
create_token() {
    stead depot token create --account "$1" --scope admin --data /var/lib/stead-depot
}
build() {
    mkdir -p web
    printf '[package]\nname = "web"\nversion = "%s"\n' "$1" > web/plan.toml
    stead pkg build web --release 20260131120000
}
new_host_installs() {
    local root=$(mktemp -d -p "$HOME")
    STEAD_TOKEN= stead pkg install acme/web --fetch-keys --root "$root" "${@:2}" || return
    test "$(ls "$root/pkgs/acme/web")" = "$1"
}
stead origin key generate acme
build 1.2.0
"""
PUBLISH = "stead origin create acme\nstead pkg upload results/*.hart --channel stable\n"


def run_with_depot(script: str, home: Path) -> None:
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        address = f"127.0.0.1:{probe.getsockname()[1]}"
    # `kill %%` stops the depot, which runs as the shell's background job.
    script = SHELL_PRELUDE + script + "\nkill %%\nwait\n"
    for documented, local in {
        "https://depot.example.org": f"http://{address}",
        "127.0.0.1:9636": address,
        "/var/lib/": f"{home}/",
        "/etc/systemd/system/": f"{home}/",
        "/backup/": f"{home}/backup/",
    }.items():
        script = script.replace(documented, local)
    run_script(script, home)


def read_setup_script() -> str:
    sections = read_blocks("guides/depot.md", "sh")
    return sections["Start the service"] + sections["Create accounts"]


def test_the_depot_guide_ends_with_a_backup_that_serves_the_packages(tmp_path: Path) -> None:
    checks = {
        "Start the service": "exits_with 8 stead origin create acme",
        "Create accounts": PUBLISH + "new_host_installs 1.2.0",
        "Back up the depot": """
            kill %%; wait
            rm -r /var/lib/stead-depot
            cp -a /backup/depot /var/lib/stead-depot
            systemctl enable --now stead-depot
            new_host_installs 1.2.0
        """,
    }
    run_with_depot(add_checks(read_blocks("guides/depot.md", "sh"), checks), tmp_path)


def test_hosts_get_a_release_only_between_its_promotion_and_withdrawal(tmp_path: Path) -> None:
    checks = {
        "Sign in": 'test -n "$STEAD_TOKEN"',
        "Create the origin": "stead origin info acme | grep alice",
        "Upload the package": """
            exits_with 5 new_host_installs 1.2.0
            new_host_installs 1.2.0 --channel unstable
        """,
        "Promote the release": "new_host_installs 1.2.0; STEAD_ROOT=$HOME/host",
        "Install the package on a host": "test -d host/pkgs/acme/web/1.2.0; STEAD_ROOT=$HOME/root",
        "Withdraw a bad release": """
            exits_with 5 new_host_installs 1.2.0
            exits_with 5 new_host_installs 1.2.0 --channel unstable
        """,
        "Add team members": """
            build 1.3.0
            STEAD_TOKEN=$(create_token ci)
            stead pkg upload results/acme-web-1.3.0-*.hart
            exits_with 8 stead pkg promote acme/web/1.3.0/20260131120000 stable
            STEAD_TOKEN=$bob
            stead origin accept acme
            stead pkg promote acme/web/1.3.0/20260131120000 stable
            new_host_installs 1.3.0
        """,
        "Copy the signing key to CI or another machine": "STEAD_ROOT=$HOME/remote build 1.4.0",
    }
    setup = read_setup_script() + "bob=$(create_token bob)\nunset STEAD_TOKEN\n"
    run_with_depot(setup + add_checks(read_blocks("guides/publish.md", "sh"), checks), tmp_path)


def test_a_new_host_refuses_the_packages_of_a_revoked_key(tmp_path: Path) -> None:
    checks = {
        "Signed channels": "new_host_installs 1.2.0; old=$(basename root/cache/keys/*.pub .pub)",
        "Revoke a key": """
            exits_with 4 new_host_installs 1.2.0
            exits_with 4 new_host_installs 1.2.0 --channel unstable
            stead origin sign acme stable --renew
        """,
        "Signing keys": """
            build 1.3.0
            stead pkg upload results/acme-web-1.3.0-*.hart --channel stable
            new_host_installs 1.3.0
        """,
    }
    sections = read_blocks("reference/depot.md", "sh")
    script = add_checks({heading: sections[heading] for heading in checks}, checks)
    script = script.replace("acme-20260131120000", "$old")
    run_with_depot(read_setup_script() + PUBLISH + script, tmp_path)
