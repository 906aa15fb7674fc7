"""Search a program's source code for its port and for a way to configure that port.

The result is a guess, which the trial run checks. Only the trial run finds command-line options,
because a wrong option prevents the start. An environment variable takes precedence over a number
in the code. The ports of other services, such as databases and mail servers, are ignored.

In the resulting `Port`, `place` is the source location of the match, `value` is the template for
the variable's value, and `fixed` means that the number is hard-coded.
"""

from __future__ import annotations

import posixpath
import re

from builder.detect import shell_commands
from builder.detect.application import Application, Port, detect_language
from builder.detect.docker_and_procfile import hints

# The port to assume if the program's port is configurable but its default is unknown.
FALLBACK_PORT = 8080
# The number of characters after a variable in which to look for its default.
DEFAULT_SEARCH_LENGTH = 250

PORT_NUMBER = r"(?<![\w.])(\d{2,5})(?![\w.])"
# Matches a variable for the port of another service, such as DB_PORT or REDIS_SERVER_PORT.
OTHER_SERVICE_VARIABLE = re.compile(
    r"(?:^|_)(?:DB|DATABASE|POSTGRES\w*|PG|MYSQL|MARIADB|REDIS|SMTP|MAIL|EMAIL|MONGO\w*|RABBIT\w*|AMQP|KAFKA|ELASTIC\w*|MEMCACHED?|PROXY|"
    r"METRICS|DEBUG|CLIENT|REMOTE|TARGET|UPSTREAM|LDAP|STATSD|NATS|MQTT|CONSUL)_?(?:SERVER_|HOST_)?PORT$"
)
OTHER_SERVICE_PORTS = frozenset(
    {22, 25, 53, 465, 587, 1433, 3306, 5432, 5672, 6379, 8125, 9092, 9200, 11211, 27017}
)
# Matches process.env.PORT, os.environ["PORT"], getenv("PORT"), ENV.fetch("PORT"),
# env::var("PORT"), `env:"PORT"` and config("PORT"). Captures the variable's name.
PORT_VARIABLE_READ = re.compile(
    r"""(?:(?i:env)|\bconfig\()[^\n"'`]{0,40}?["'`.]?(?<![A-Z0-9_])((?:[A-Z0-9]+_)*PORT)\b"""
)
# Matches the field `port: int = 8000` in a subclass of pydantic's BaseSettings.
PYDANTIC_PORT = re.compile(
    r"\(BaseSettings\):[\s\S]{0,1500}?^\s+(?P<name>port)\s*:\s*int\s*=\s*(?:Field\(\s*(?:default\s*=\s*)?)?(?P<number>\d+)",
    re.MULTILINE,
)
# Captures "APP_" in pydantic's `env_prefix = "APP_"`.
PYDANTIC_ENV_PREFIX = re.compile(r"""env_prefix\s*=\s*["'](\w*)["']""")
# Matches JavaScript's `{ PORT = 3000 } = process.env`, and captures the variable's name.
DESTRUCTURED_ENV = re.compile(
    r"\{[^}]*\b((?:[A-Z0-9_]*_)?PORT)\b(?:\s*=\s*(\d+))?[^}]*\}\s*=\s*process\.env"
)
# Matches $PORT or ${PORT:-8080}, and captures the default. The default may be nested inside the
# expansion of another variable.
SHELL_PORT_VARIABLE = re.compile(r"\$(?:PORT\b|\{PORT(?::?[-=][^\s\d]*(\d+))?\b)")
LISTENING_CODE = re.compile(
    r"(?i)listen|sinatra|serve|\bbind|\.run\(|\.start\(|run_app|InetSocketAddress"
)
# Each pattern captures a hard-coded port. They are tried in order.
FIXED_PORT_PATTERNS = (
    # listen(8080) or listen({ port: 8080 })
    re.compile(rf"(?i)\blisten\w*\(\s*(?:\{{\s*port:\s*)?{PORT_NUMBER}"),
    # htons(8080)
    re.compile(rf"htons\(\s*{PORT_NUMBER}"),
    # start_server(handler, host, 8080)
    re.compile(r"\b(?:start|create)_server\([^()]*?,\s*(\d{2,5})\b"),
    # #define PORT 8080
    re.compile(rf"(?i)#define\s+\w*port\w*\s+{PORT_NUMBER}"),
    # ":8080" or "127.0.0.1:8080"
    re.compile(r"""["'`](?:[\d.]+|localhost|\*|\[::\])?:(\d{2,5})["'`]"""),
    # ("0.0.0.0", 8080) or ([0, 0, 0, 0], 8080)
    re.compile(r"""\(\s*(?:\[\s*\d+(?:\s*,\s*\d+){3}\s*\]|["'][\w.:]*["'])\s*,\s*(\d{2,5})\s*\)"""),
    # new ServerSocket(8080)
    re.compile(rf"(?:ServerSocket|InetSocketAddress)\(\s*(?:[^,()]+,\s*)?{PORT_NUMBER}"),
    # app.start(8080) or setPort(8080)
    re.compile(r"(?:\.start|\b(?:set)?[pP]ort)\(\s*(\d{2,5})\s*\)"),
    # port = 8080 or "http_port": 8080
    re.compile(
        r"""(?i)(?<![\w$])(?:\w+_)?port["']?\s*(?::\s*\w+\s*)?(?::?=|:|,)\s*["']?(\d{2,5})\b"""
    ),
)


def detect_port(application: Application, *suffixes: str) -> Port | None:
    """Return the port that the source code uses, or None."""
    return find_port_variable(application, suffixes) or find_fixed_port(application, suffixes)


def find_port_variable(application: Application, suffixes: tuple[str, ...]) -> Port | None:
    """Find a variable such as PORT, taking its default from a nearby number."""
    candidates = [
        (hit, application.text(hit.file))
        for pattern in (PORT_VARIABLE_READ, DESTRUCTURED_ENV)
        for hit in application.search_all(pattern, *suffixes)
        if not OTHER_SERVICE_VARIABLE.search(hit.match[1])
    ]
    if not candidates:
        return find_pydantic_port(application, suffixes)
    # Prefer PORT itself to names such as APP_PORT.
    named_port = [(hit, text) for hit, text in candidates if hit.match[1] == "PORT"]
    source_match, text = (named_port or candidates)[0]
    number = find_nearby_port(text, source_match.match.start(1))
    if number is None:
        fixed = find_fixed_port(application, suffixes)
        number = fixed.number if fixed else FALLBACK_PORT
    return Port(number=number, place=source_match.location, variable=source_match.match[1])


def find_script_port(application: Application, command: str) -> Port | None:
    """Find a use of $PORT in a shell script that the command runs."""
    for words in shell_commands.split_commands(command):
        path = posixpath.normpath(next((word for word in words if word not in {"sh", "bash"}), ""))
        text = application.text(path)
        if detect_language(path, text) == ".sh" and (match := SHELL_PORT_VARIABLE.search(text)):
            line = text.count("\n", 0, match.start()) + 1
            number = int(match[1] or FALLBACK_PORT)
            return Port(number=number, place=f"{path}:{line}", variable="PORT")
    return None


def find_example_port(application: Application, *suffixes: str) -> Port | None:
    """Find a PORT variable that both the example .env file and the source code name."""
    _, example = hints.read_env_example(application)
    if "PORT" in example.values and application.search(re.compile(r"\bPORT\b"), *suffixes):
        return Port(number=FALLBACK_PORT, variable="PORT")
    return None


def find_pydantic_port(application: Application, suffixes: tuple[str, ...]) -> Port | None:
    """Find a `port` field in a pydantic settings class, which reads it from the environment."""
    source_match = application.search(PYDANTIC_PORT, *suffixes)
    if source_match is None:
        return None
    prefix_match = PYDANTIC_ENV_PREFIX.search(application.text(source_match.file))
    prefix = prefix_match[1] if prefix_match else ""
    return Port(
        number=int(source_match.match["number"]),
        place=source_match.location,
        variable=f"{prefix}port".upper(),
    )


def find_fixed_port(application: Application, suffixes: tuple[str, ...]) -> Port | None:
    """Find a hard-coded port number in a source file that opens a listening socket."""
    for pattern in FIXED_PORT_PATTERNS:
        for source_match in application.search_all(pattern, *suffixes):
            number = parse_port(source_match.match)
            if number and LISTENING_CODE.search(application.text(source_match.file)):
                return Port(number=number, place=source_match.location, fixed=True)
    return None


def find_nearby_port(text: str, start: int) -> int | None:
    """Return the first plausible port number after an offset, assumed to be the default."""
    for match in re.finditer(PORT_NUMBER, text[start : start + DEFAULT_SEARCH_LENGTH]):
        if number := parse_port(match):
            return number
    return None


def parse_port(match: re.Match[str] | None) -> int | None:
    """Return the matched number if it is a plausible server port, or else None."""
    number = int(match[1]) if match else 0
    return number if 80 <= number <= 65535 and number not in OTHER_SERVICE_PORTS else None
