"""Values and commands reach a real host unchanged."""

from __future__ import annotations

import shutil
from collections.abc import Mapping
from pathlib import Path
from unittest.mock import patch

import pytest
from hypothesis import Phase, example, given, settings
from hypothesis import strategies as st

from stead.project.configuration.variables import SET_VARIABLES_MAX
from tests.support import forked
from tests.support.lab.lab import Lab
from tests.support.lab.laptop import Laptop

pytestmark = [pytest.mark.slow, pytest.mark.network, pytest.mark.timeout(1400)]
FRAGMENTS = [
    "\n",
    "\r\n",
    "\r",
    "$",
    "${A}",
    "$(id)",
    "#",
    " # ",
    "'",
    '"',
    "\\",
    "`",
    "{{a}}",
    " ",
    "=",
    "\ufeff",
    "\u2028",
    "\U0001f600",
]
VALUES = st.lists(
    st.sampled_from(FRAGMENTS) | st.characters(codec="utf-8", min_codepoint=1), max_size=8
).map("".join)
AWKWARD = ["", "one\n", "two\nlines\n", "\n", "pa$word # ü", "\ufeffmarked\r"]
ESCAPES = str.maketrans({"\\": "\\\\", '"': '\\"', "$": "\\$", "`": "\\`", "\r": "\\r"})


def deploy(ann: Laptop) -> str:
    (host,) = ann.lab.boot(1)
    ann.create("greeter", 'healthy-for = "1s"\n').stead("up", f"--host={host}")
    return host


def read_environment(lab: Lab, host: str) -> dict[str, str]:
    """Return the variables of the application's newest process, as the kernel has them."""
    printed = lab.run(host, "basenc --base16 -w 0 /proc/$(pgrep -n -x perl)/environ").stdout
    return dict(
        entry.partition("=")[::2] for entry in bytes.fromhex(printed).decode().split("\0") if entry
    )


def format_dotenv(values: Mapping[str, str]) -> str:
    """Use single quotes wherever they can hold the value, and double quotes otherwise."""
    return "".join(
        f'{name}="{value.translate(ESCAPES)}"\n'
        if "'" in value or "\r" in value
        else f"{name}='{value}'\n"
        for name, value in values.items()
    )


def apply_input_rule(text: str) -> str:
    lines = text.encode().splitlines()
    return lines[0].decode() if len(lines) == 1 else text


def test_generated_values_reach_the_process_unchanged(ann: Laptop, hosts: Lab) -> None:
    """Each example is a rollout, so it carries many values, and a failure is not shrunk."""
    host, file = deploy(ann), ann.home / "values.env"

    @settings(max_examples=6, deadline=None, phases=[Phase.explicit, Phase.generate])
    @given(
        st.lists(VALUES, min_size=20, max_size=20),
        VALUES.filter(lambda text: text.strip("\r\n") and text[0] != "\ufeff"),
    )
    @example(AWKWARD, "-----BEGIN KEY-----\nQUJD\n-----END KEY-----\n")
    @example(AWKWARD[::-1], "single $line #\n")
    def check(values: list[str], piped: str) -> None:
        imported = {f"FILE_{number}": value for number, value in enumerate(values)}
        typed = {
            f"{kind}_{number}": value
            for kind in ("PLAIN", "TOKEN")
            for number, value in enumerate(values)
        }
        file.write_bytes(format_dotenv(imported).encode())
        ann.stead(
            "set",
            f"--from={file}",
            *(f"{name}={value}" for name, value in typed.items()),
            "PIPED",
            given=piped,
        )
        expected, environment = (
            {**imported, **typed, "PIPED": apply_input_rule(piped)},
            read_environment(hosts, host),
        )
        assert {name: environment.get(name) for name in expected} == expected

    check()


def test_a_large_file_is_one_change_and_is_stored_once(ann: Laptop, hosts: Lab) -> None:
    host = deploy(ann)
    values = {f"V{number}": f"value {number}" for number in range(SET_VARIABLES_MAX)}
    refusal = ann.stead("set", "--from=-", given=format_dotenv({**values, "MORE": "x"}), code=3)
    assert f"the limit is {SET_VARIABLES_MAX}" in refusal
    ann.stead("set", "--from=-", given=format_dotenv(values))
    assert values.items() <= read_environment(hosts, host).items()
    ann.stead("rollback")
    assert "V0" not in read_environment(hosts, host)

    ann.stead("set", "--from=-", given="A=same\nB=first\n")
    ann.stead("set", "--from=-", given="A=same\nB=second\n")
    stored = hosts.run(host, "stead config secret-readers greeter.default").stdout
    assert (stored.count("env.A."), stored.count("env.B.")) == (1, 2)

    export = "export {{sh @key}}={{sh this}}; "
    ann.commit("habitat/plan.toml", export, "{{#if this}}" + export + "{{/if}}")
    assert "does not pass empty variables" in ann.stead("set", "A=", code=3), (
        "as plans of earlier versions"
    )
    assert "does not pass empty variables" in ann.stead("set", "--from=-", given="A=\nB=third\n")
    assert {"A": "same", "B": "third"}.items() <= read_environment(hosts, host).items()


def test_logins_with_tcsh_and_restricted_sudo(ann: Laptop, hosts: Lab) -> None:
    if (tcsh := shutil.which("tcsh")) is None:
        pytest.skip("needs tcsh")
    (host,), password = hosts.boot(1), "open sesame"
    script = f"""cat >/usr/bin/tcsh; chmod 755 /usr/bin/tcsh; useradd -m -s /usr/bin/tcsh ops; echo 'ops:{password}' | chpasswd
cp -r /home/deploy/.ssh /home/ops/; chown -R ops: /home/ops"""  # noqa: E501
    hosts.feed(host, script, Path(tcsh).read_bytes())
    with (hosts.folder / "ssh_config").open("a") as config:
        config.write("Match user ops\n  RemoteCommand tmux attach\n  RequestTTY yes\n")

    def allow(rules: str) -> None:
        hosts.feed(host, "cat >/etc/sudoers.d/ops", rules.encode())

    up = ("up", f"--host={host.replace('deploy@', 'ops@')}")
    assert "is not allowed to use sudo" in ann.create("greeter", 'healthy-for = "1s"\n').stead(
        *up, code=8
    )
    for rule in ("NOPASSWD: ALL", "ALL"):
        allow(f"Defaults:ops requiretty\nops ALL=(ALL) {rule}\n")
        assert "can use sudo only from a terminal" in ann.stead(*up, code=8)
    allow("ops ALL=(ALL) NOPASSWD: ALL\n")
    ann.stead(*up)

    argument = "it's a\\\\b! $HOME\nends\\"
    command = ("run", "sh", "-c", 'printf %s "$1"; cat', "sh", argument)
    assert ann.run(*command, given="input").stdout == f"{argument}input"
    assert argument.replace("\n", "\r\n") in ann.on_terminal(
        "run", "printf", "%s", argument
    ).replace("\r\r", "\r")

    allow("ops ALL=(ALL) ALL\n")
    assert argument.partition("\n")[0] in ann.on_terminal(
        "run", "printf", "%s", argument, password=password
    )
    assert run_with_password(ann, command, password, b"input") == f"{argument}input"


def run_with_password(laptop: Laptop, words: tuple[str, ...], password: str, data: bytes) -> str:
    """Run a command with pipes for its input and output, and type the password on its terminal."""
    (laptop.home / "input").write_bytes(data)
    redirected = ["sh", "-c", 'exec "$@" <../input >../output', "sh", forked.STEAD]
    with patch.object(laptop, "_program", redirected):
        laptop.on_terminal(*words, password=password)
    return (laptop.home / "output").read_text()


def test_a_restore_brings_back_the_exact_values(ann: Laptop, hosts: Lab) -> None:
    """The project has a database, so that `up` stores a secret of its own too."""
    (host,) = hosts.boot(1)
    ann.create("greeter", 'healthy-for = "1s"\ndatabase = "postgresql"\n').stead(
        "up", f"--host={host}"
    )
    values = {f"V{number}": value for number, value in enumerate(AWKWARD)}
    ann.stead("set", "--from=-", given=format_dotenv(values))
    ann.stead("backup")
    ann.stead("set", "--from=-", given=format_dotenv(dict.fromkeys(values, "changed")))
    ann.stead("restore", "--yes")
    environment = read_environment(hosts, host)
    assert values.items() <= environment.items()
    assert environment["DATABASE_URL"].startswith("postgresql://")
