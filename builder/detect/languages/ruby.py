"""Detect Rails applications, other Rack applications and Ruby scripts."""

from __future__ import annotations

import re

from builder.detect.application import Application, Detected, Port, StartCommand
from builder.detect.configuration import assets
from builder.detect.docker_and_procfile import declared
from builder.detect.port import detect_port

SERVER_CODE = re.compile(r"TCPServer|WEBrick|require ['\"]sinatra['\"]|Rack::Handler|loop do")
GEM = re.compile(r"""^\s*gem\s+["']([\w.-]+)""", re.MULTILINE)
CLASSIC_SINATRA = re.compile(r"^require ['\"]sinatra['\"]", re.MULTILINE)
BUNDLER_VARIABLES = {"BUNDLE_WITHOUT": "development:test", "BUNDLE_FROZEN": "true"}
STRIP_DEBUG_INFO = (
    '! command -v strip >/dev/null || find "$out" -name "*.so" -exec strip --strip-debug {} +  # '
    "debug info contains build paths"
)


def detect(application: Application) -> Detected | None:
    """Detect a Ruby application, or return None if there is no program to run."""
    gemfile = application.text("Gemfile")
    port = detect_port(application, ".rb", ".ru")
    is_rails = application.has("config/application.rb")
    declared_start = declared.find_start(application, "ruby", GEM.findall(gemfile))
    # Ignore the command in a Rails Dockerfile, which also prepares the database and adds a proxy.
    should_infer = declared_start is None or (is_rails and declared_start.file != "Procfile")
    start = infer_start(application, gemfile, rails=is_rails) if should_infer else declared_start
    if start is None:
        return None
    has_top_level_script = any("/" not in path for path, _ in application.iter_sources(".rb"))
    if not (gemfile or application.has("config.ru") or has_top_level_script):
        return None
    if "{port}" in start.command:
        # The command sets the port, so keep only the number and its source location (`place`).
        # 4567 is Sinatra's default port.
        port = Port(number=port.number, place=port.place) if port else Port(number=4567)
    lock = application.find_first("Gemfile.lock")
    # Bundler's frozen mode requires a lock file.
    bundler_assignments = " ".join(
        f"{name}={value}"
        for name, value in BUNDLER_VARIABLES.items()
        if lock or name != "BUNDLE_FROZEN"
    )
    build_steps: tuple[str, ...] = ()
    environment: dict[str, str] = {}
    if gemfile:
        build_steps = (
            f'{bundler_assignments} BUNDLE_PATH="$out/gems" bundle install --jobs "$jobs"',
            STRIP_DEBUG_INFO,
        )
        environment = {
            **BUNDLER_VARIABLES,
            "BUNDLE_VERSION": "system",
            "BUNDLE_PATH": "$prefix/gems",
            "BUNDLE_GEMFILE": "$prefix/app/Gemfile",
        }
    environment["RACK_ENV"] = "production"
    kind = "Ruby application"
    pre_start = declared.find_release_command(application)
    if is_rails:
        kind += " with Rails"
        environment |= {
            "RAILS_ENV": "production",
            "RAILS_LOG_TO_STDOUT": "1",
            "RAILS_SERVE_STATIC_FILES": "1",
        }
        if pre_start is None:
            pre_start = StartCommand(
                command="bundle exec rails db:prepare", note="config/application.rb"
            )
    elif "sinatra" in gemfile:
        kind += " with Sinatra"
    return Detected(
        kind=kind,
        # For an inferred command, `note` is the path of the script that it runs.
        file=application.find_first("Gemfile", "config.ru") or start.note,
        lock_file=lock,
        lock_command="bundle lock" if gemfile and not lock else "",
        build=build_steps,
        install=('cp -R . "$out/app"',),
        environment=environment,
        start=start,
        pre_start_command=pre_start,
        port=port,
        assets=assets.find_framework_assets(["rails"] if is_rails else []),
        source_suffixes=(".rb", ".ru"),
    )


def infer_start(application: Application, gemfile: str, *, rails: bool) -> StartCommand | None:
    """Return a command that runs the application on the server that it depends on."""
    if rails:
        return StartCommand(command="bundle exec rails server", note="config/application.rb")
    runner = "bundle exec " if gemfile else ""
    if application.has("config.ru"):
        if re.search(r"gem ['\"]puma", gemfile):
            return StartCommand(command="bundle exec puma", note="config.ru")
        return StartCommand(command=f"{runner}rackup", note="config.ru")
    if sinatra := application.search(CLASSIC_SINATRA, ".rb"):
        return StartCommand(
            command=f"{runner}ruby {sinatra.file} -o {{host}} -p {{port}}", note=sinatra.file
        )
    scripts = [
        path
        for path, text in application.iter_sources(".rb")
        if "/" not in path and SERVER_CODE.search(text)
    ]
    if len(scripts) != 1:
        return None
    return StartCommand(command=f"{runner}ruby {scripts[0]}", note=scripts[0])
