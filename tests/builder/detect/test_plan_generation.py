"""Tests for generating plans from small applications in each supported language and framework.

Findings are the notes that `stead plan init` prints. A trial run starts the application in a
sandbox during its first build, to verify what detection guessed.
"""

from __future__ import annotations

import json
import re
from typing import Any

import pytest
from msgspec.structs import replace

from builder.detect.application import Port, TrialResult
from builder.detect.kinds import detect, reject_unrecognized
from builder.detect.plan_text import GeneratedPlan, render_plan
from hart.toml import loads
from steadlib.errors import InputError, PlanError
from tests.support.builder.sample_applications import (
    EXPRESS,
    FASTAPI,
    generate_plan_for,
    make_application,
)

FLASK = "from flask import Flask\n\napp = Flask(__name__)\n"
GO = "package main\n\nfunc main() {\n"
C = "int main(int argc, char **argv) {\n  listen(fd, 5);\n"
RUST = "fn main() { let listener = TcpListener::bind"
JAVA = (
    "package org.acme;\npublic class Main {\n"
    "  public static void main(String[] args) throws Exception {\n"
)


def read_defaults(generated: GeneratedPlan) -> dict[str, Any]:
    """Return the parsed default.toml without its `env` table, which must be empty."""
    config = loads(generated.files["default.toml"], thing="default.toml")
    assert config.pop("env") == {}
    return config


def summarize_plan(files: dict[str, str]) -> tuple[str, int | None, str]:
    """Return the plan's start command, port and readiness path (empty for a TCP check).

    Template expressions in the command become uppercase names, such as PORT.
    """
    generated = generate_plan_for(files)
    service = loads(generated.files["plan.toml"], thing="plan.toml")["service"]
    command = re.sub(
        r"\{\{sh (?:cfg|pkg)\.(\w+)\}\}",
        lambda match: match[1].upper(),
        service["run"].strip().splitlines()[-1],
    )
    port = read_defaults(generated).get("port")
    return command, port, service.get("ready", {}).get("http", "").rpartition("}}")[2]


# Each case has the files and the expected (start command, port, readiness path).
CASES = {
    "FastAPI, in a package below src": (
        {
            "pyproject.toml": (
                '[project]\nname = "shop"\ndependencies = ["fastapi", "uvicorn[standard]"]\n'
            ),
            "src/shop/api.py": FASTAPI,
        },
        ("exec uvicorn shop.api:app --host HOST --port PORT", 8000, ""),
    ),
    "FastAPI with its own command and a health check": (
        {
            "requirements.txt": "fastapi[standard]==0.115\n",
            "main.py": FASTAPI + '@app.get("/health")\ndef health(): ...\n',
            "Dockerfile": "HEALTHCHECK CMD curl http://localhost:8000/health",
        },
        ("exec uvicorn main:app --host HOST --port PORT ${LISTEN_FDS:+--fd 3}", 8000, "/health"),
    ),
    "a health route in a router with an unknown prefix": (
        {
            "requirements.txt": "fastapi\nuvicorn\n",
            "main.py": FASTAPI,
            "api.py": 'router = APIRouter()\n@router.get("/health")\n',
        },
        ("exec uvicorn main:app --host HOST --port PORT", 8000, ""),
    ),
    "Flask with gunicorn": (
        {
            "requirements.txt": "Flask\ngunicorn\n",
            "shop/__init__.py": "def create_app():\n",
            "wsgi.py": "from shop import create_app\napp = create_app()\n",
        },
        ("exec gunicorn wsgi:app --bind HOST:PORT", 8000, ""),
    ),
    "Flask alone, with a port": (
        {
            "requirements.txt": "flask\n",
            "app.py": FLASK + 'if __name__ == "__main__":\n    app.run(port=5050)\n',
        },
        ("exec flask --app app:app run --host HOST --port PORT", 5050, ""),
    ),
    "Django": (
        {
            "manage.py": 'os.environ.setdefault("DJANGO_SETTINGS_MODULE", "site1.settings")',
            "site1/wsgi.py": "",
            "requirements.txt": "Django\ngunicorn\n",
        },
        ("exec gunicorn site1.wsgi --bind HOST:PORT", 8000, ""),
    ),
    "a script with an option": (
        {
            "serve.py": (
                'parser.add_argument("--port", type=int, default=7001)\n'
                'HTTPServer(("", args.port), H).serve_forever()\n'
            )
        },
        ("exec python3 serve.py", None, ""),
    ),
    "a Procfile with a fixed port": (
        {
            "requirements.txt": "flask\ngunicorn\n",
            "app.py": FLASK,
            "Procfile": "web: gunicorn -b 0.0.0.0:9000 app:app\n",
        },
        ("exec gunicorn -b 0.0.0.0:PORT app:app", 9000, ""),
    ),
    "a Procfile with setup commands": (
        {
            "requirements.txt": "flask\ngunicorn\n",
            "app.py": FLASK,
            "Procfile": "web: flask db upgrade; python seed.py && gunicorn app:app\n",
        },
        ("flask db upgrade; python3 seed.py && exec gunicorn app:app --bind HOST:PORT", 8000, ""),
    ),
    "a Dockerfile": (
        {
            "requirements.txt": "fastapi\nuvicorn\n",
            "app/main.py": FASTAPI,
            "Dockerfile": 'EXPOSE 8080\nCMD ["uvicorn", "app.main:app", "--port", "8080"]\n',
        },
        ("exec uvicorn app.main:app --port PORT", 8080, ""),
    ),
    "Express": (
        {
            "package.json": (
                '{"scripts": {"start": "node index.js"}, "dependencies": {"express": "4"}}'
            ),
            "index.js": EXPRESS,
        },
        ("exec node index.js", 3000, ""),
    ),
    "Express as its generator writes it": (
        {
            "package.json": (
                '{"scripts": {"start": "node ./bin/www"}, "dependencies": {"express": "4"}}'
            ),
            "app.js": "module.exports = app;",
            "bin/www": (
                "#!/usr/bin/env node\nvar port = normalizePort(process.env.PORT || '3000');\n"
                "server.listen(port);\n"
            ),
        },
        ("exec node ./bin/www", 3000, ""),
    ),
    "Node with a main file without a suffix": (
        {"package.json": '{"main": "./lib/http"}', "lib/http.js": EXPRESS},
        ("exec node lib/http.js", 3000, ""),
    ),
    "a Python script without a suffix": (
        {
            "served": (
                "#!/usr/bin/python3\n"
                'HTTPServer(("", int(os.environ.get("PORT", "8055"))), H).serve_forever()\n'
            )
        },
        ("exec python3 served", 8055, ""),
    ),
    "a Dockerfile that starts two shell scripts": (
        {
            "requirements.txt": "flask\n",
            "app/__main__.py": FLASK + 'parser.add_argument("--port", default=7000)\n',
            "tor.sh": "tor\n",
            "run": '#!/bin/sh\npython3 -m app --port "${PORT:-"${EXPOSE_PORT:-5000}"}"\n',
            "Dockerfile": 'CMD ["sh", "-c", "./tor.sh & ./run"]\n',
        },
        ("./tor.sh & ./run", 5000, ""),
    ),
    "a Compose file with a health check": (
        {
            "requirements.txt": "flask\ngunicorn\n",
            "app.py": FLASK,
            "compose.yml": (
                "services:\n  web:\n    build: .\n    healthcheck:\n"
                "      test: [CMD, curl, -f, 'http://localhost:8000/api/state']\n"
                "  db:\n    image: couchdb\n"
                "    healthcheck: {test: 'curl http://localhost:5984/_up'}\n"
            ),
        },
        ("exec gunicorn app:app --bind HOST:PORT", 8000, "/api/state"),
    ),
    "a Procfile that starts a shell script": (
        {
            "requirements.txt": "flask\ngunicorn\n",
            "app.py": FLASK + "app.run(port=5000)\n",
            "Procfile": "web: ./start\n",
            "start": "#!/bin/sh\nexec gunicorn --bind 0.0.0.0:${PORT:-8010} app:app\n",
        },
        ("exec ./start", 8010, ""),
    ),
    "Node with a start script that builds and watches": (
        {
            "package.json": (
                '{"scripts": {"start": "npm run build && npm run serve", "build": "tsc", "serve": '
                '"NODE_ENV=production nodemon dist/a.js"}}'
            )
        },
        ("exec env NODE_ENV=production node dist/a.js", None, ""),
    ),
    "Next": (
        {
            "package.json": (
                '{"scripts": {"dev": "next dev", "build": "next build", "start": '
                '"next start"}, "dependencies": {"next": "15"}}'
            )
        },
        ("exec next start --hostname HOST --port PORT", 3000, ""),
    ),
    "a Vite bundle": (
        {
            "package.json": (
                '{"scripts": {"dev": "vite", "build": "vite build"}, "devDependencies": {"vite": '
                '"6"}}'
            ),
            "index.html": "",
        },
        ("exec python3 PATH/serve.py HOST PORT", 8080, "/"),
    ),
    "a Vite bundle whose image has nginx": (
        {
            "package.json": (
                '{"scripts": {"dev": "vite", "build": "vite build"}, "devDependencies": {"vite": '
                '"6"}}'
            ),
            "index.html": "",
            "Dockerfile": (
                "FROM node:22 AS built\nRUN npm ci\nFROM nginx\nEXPOSE 80\n"
                'CMD ["nginx", "-g", "daemon off;"]\n'
            ),
        },
        ("exec python3 PATH/serve.py HOST PORT", 8080, "/"),
    ),
    "Next whose entry point exists only in the image": (
        {
            "package.json": (
                '{"scripts": {"build": "next build", "start": "next start"}, "dependencies": '
                '{"next": "15"}}'
            ),
            "Dockerfile": 'FROM node:22\nENTRYPOINT ["entry.sh"]\nCMD ["node", "server.js"]\n',
            "entry.sh": 'exec "$@"\n',
        },
        ("exec next start --hostname HOST --port PORT", 3000, ""),
    ),
    "Next with MkDocs documentation": (
        {
            "package.json": (
                '{"scripts": {"build": "next build", "start": "next start"}, "dependencies": '
                '{"next": "15"}}'
            ),
            "Dockerfile": 'FROM node:22\nCMD ["node", "server.js"]\n',
            "pyproject.toml": '[project]\ndependencies = ["mkdocs"]\n',
        },
        ("exec next start --hostname HOST --port PORT", 3000, ""),
    ),
    "an image with the application in a folder of its own": (
        {
            "requirements.txt": "aiohttp\n",
            "main.py": "web.run_app(app, port=8070)\n",
            "Dockerfile": (
                'FROM python:3 AS base\nWORKDIR /srv/app\nFROM base\nENTRYPOINT ["tini", "--"]\n'
                'CMD ["python", "/srv/app/main.py"]\n'
            ),
        },
        ("exec python3 main.py", 8070, ""),
    ),
    "Django with a bundler for its pages": (
        {
            "package.json": (
                '{"scripts": {"start": "webpack --watch", "build": "webpack"}, "devDependencies": '
                '{"webpack": "5"}}'
            ),
            "requirements.txt": "Django\ngunicorn\n",
            "manage.py": "",
            "Procfile": "web: gunicorn shop.wsgi\n",
        },
        ("exec gunicorn shop.wsgi --bind HOST:PORT", 8000, ""),
    ),
    "Go with a flag": (
        {
            "go.mod": "module acme.org/shop\n",
            "main.go": GO
            + 'addr := flag.String("addr", ":8090", "")\nhttp.ListenAndServe(*addr, nil)',
        },
        ("exec PATH/bin/shop", 8090, ""),
    ),
    "Go with a flag whose default is computed": (
        {
            "go.mod": "module acme.org/shop\n",
            "Dockerfile": 'EXPOSE 80\nENTRYPOINT ["/shop"]\n',
            "main.go": GO
            + (
                'flag.Bool("export", false, "")\nflag.String("redis-addr", "db:6379", "")\n'
                'port := flag.String("port", fromEnv("PORT_NUMBER", "80"), "")\n'
                'http.ListenAndServe(":"+*port, nil)'
            ),
        },
        ("exec PATH/bin/shop", 8080, ""),
    ),
    "Go with a flag whose default is a setting": (
        {
            "go.mod": "module acme.org/shop\n",
            "Dockerfile": "EXPOSE 8083\n",
            "main.go": GO
            + 'addr := flag.String("listen", settings.Listen, "")\nhttp.ListenAndServe(*addr, nil)',
        },
        ("exec PATH/bin/shop", 8083, ""),
    ),
    "Go with a flag whose default is an address": (
        {
            "go.mod": "module acme.org/shop\n",
            "main.go": GO
            + 'on := flag.String("l", ":8085", "Address")\nhttp.ListenAndServe(*on, nil)',
        },
        ("exec PATH/bin/shop", 8085, ""),
    ),
    "Go with cobra": (
        {
            "go.mod": "module acme.org/shop\n",
            "main.go": GO
            + 'rootCmd.Flags().IntP("port", "p", 8081, "")\nhttp.ListenAndServe(addr, nil)',
        },
        ("exec PATH/bin/shop", None, ""),
    ),
    "Node with a tool in Go": (
        {
            "package.json": '{"scripts": {"start": "node a.js"}}',
            "a.js": EXPRESS,
            "extra/check.go": GO + "http.ListenAndServe(addr, nil)",
        },
        ("exec node a.js", 3000, ""),
    ),
    "Go with several programs, one named like the module": (
        {
            "go.mod": "module acme.org/shop/v2\n",
            "cmd/shop/main.go": GO + 'http.ListenAndServe(":8088", nil)',
            "cmd/import/main.go": GO,
        },
        ("exec PATH/bin/shop", 8088, ""),
    ),
    "Rust with an address in a variable": (
        {
            "Cargo.toml": '[package]\nname = "shopd"\nversion = "1.0.0"\n',
            "src/main.rs": RUST + '(env::var("LISTEN_ADDR").unwrap_or("0.0.0.0:3001".into()))',
        },
        ("exec PATH/bin/shop", 3001, ""),
    ),
    "Spring Boot": (
        {
            "pom.xml": (
                "<parent><artifactId>spring-boot-starter-parent</artifactId><version>3.4.0</"
                "version></parent><version>1.1</version><plugin><artifactId>"
                "spring-boot-maven-plugin</artifactId></plugin>"
            ),
            "src/main/resources/application.properties": "server.port=8085\n",
        },
        ("exec java -jar PATH/lib/shop.jar", 8085, ""),
    ),
    "plain Java": (
        {
            "pom.xml": "<project><version>1.1</version></project>",
            "src/main/java/org/acme/Main.java": JAVA
            + "HttpServer.create(new InetSocketAddress(8001), 0);",
        },
        ("exec java -cp PATH/lib/'*' org.acme.Main", 8001, ""),
    ),
    "plain Java below com.example, with options in a Procfile": (
        {
            "pom.xml": "<project><version>1.1</version></project>",
            "Procfile": "web: java -Xmx64m -cp target/classes com.example.Main $PORT\n",
            "src/main/java/com/example/Main.java": JAVA
            + "HttpServer.create(new InetSocketAddress(8001), 0);",
        },
        ("exec java -Xmx64m -cp PATH/lib/'*' com.example.Main $PORT", 8001, ""),
    ),
    "Java below com.example": (
        {
            "pom.xml": "<project><version>1.1</version></project>",
            "src/main/java/com/example/Main.java": JAVA.replace("org.acme", "com.example")
            + "server.listen(8001)",
        },
        ("exec java -cp PATH/lib/'*' com.example.Main", 8001, ""),
    ),
    "Sinatra": (
        {
            "Gemfile": "gem 'sinatra'\ngem 'puma'\n",
            "config.ru": "run App\n",
            "app.rb": "class App < Sinatra::Base\nend\n",
        },
        ("exec bundle exec puma --bind tcp://HOST:PORT", 9292, ""),
    ),
    "an image that runs npm scripts at startup": (
        {
            "package.json": (
                '{"scripts": {"start": "node a.js --production", "migrate": '
                '"knex migrate:latest"}, "dependencies": {"knex": "3"}}'
            ),
            "a.js": EXPRESS,
            "Dockerfile": "FROM node:22\nCMD npm run migrate && npm start\n",
        },
        ("knex migrate:latest && exec node a.js --production", 3000, ""),
    ),
    "an image that keeps data in a volume": (
        {
            "requirements.txt": "flask\n",
            "run.py": 'opts = getopt.getopt(argv, "d:p:")  # port\napp.run(port=5000)\n',
            "Dockerfile": (
                'FROM python:3\nWORKDIR /app\nENTRYPOINT ["/entry.sh"]\n'
                'CMD ["python", "./run.py", "-d", "/datastore"]\n'
            ),
            "compose.yml": "services:\n  web:\n    volumes:\n      - files:/datastore\n",
        },
        ("exec python3 ./run.py -d SVC_DATA_PATH/datastore", 5000, ""),
    ),
    "a bundle that is served by a static file server": (
        {
            "package.json": (
                '{"scripts": {"build": "vite build", "start": "npx serve dist"}, '
                '"devDependencies": {"vite": "6"}}'
            )
        },
        ("exec python3 PATH/serve.py HOST PORT", 8080, "/"),
    ),
    "a page with the web server of an old Python": (
        {"index.html": "", "Procfile": "web: python -m SimpleHTTPServer $PORT\n"},
        ("exec python3 -m http.server PORT --bind HOST", 8080, "/"),
    ),
    "a library in Go whose release has a program": (
        {
            "go.mod": "module acme.org/shop\n",
            "shop.go": "package shop\nhttp.Serve(l, nil)",
            "examples/base/main.go": GO,
            ".goreleaser.yaml": "builds:\n  - id: all\n    main: ./examples/base\n",
        },
        ("exec PATH/bin/shop", None, ""),
    ),
    "Bun, with TypeScript": (
        {
            "package.json": '{"module": "src/index.tsx", "dependencies": {"elysia": "1"}, '
            '"scripts": {"dev": "bun run --watch src/index.tsx"}}',
            "bun.lock": "{}",
            "src/index.tsx": "new Elysia().listen(process.env.PORT || 3000);\n",
        },
        ("exec bun src/index.tsx", 3000, ""),
    ),
    "Bun, by its script": (
        {
            "package.json": (
                '{"dependencies": {"hono": "4"}, "scripts": {"start": "bun run server.ts"}}'
            ),
            "bun.lock": "{}",
            "server.ts": "Bun.serve({ port: 3004, fetch: app.fetch });\n",
        },
        ("exec bun run server.ts", 3004, ""),
    ),
    "Deno, by a task": (
        {
            "deno.json": (
                '{"tasks": {"dev": "deno run --watch main.ts", "start": '
                '"deno run -A main.ts"}, // ours\n}'
            ),
            "deno.lock": "{}",
            "main.ts": 'Deno.serve({ port: Number(Deno.env.get("PORT") ?? 8012) }, answer);\n',
        },
        ("exec deno run --cached-only -A main.ts", 8012, ""),
    ),
    "Deno, with a handler": (
        {
            "deno.json": "{}",
            "deno.lock": "{}",
            "main.ts": "export default { fetch(request) { return new Response(); } };\n",
        },
        ("exec deno serve --cached-only --host HOST --port PORT -A main.ts", 8000, ""),
    ),
    "Node, which is published for Deno too": (
        {
            "package.json": (
                '{"scripts": {"start": "node index.js"}, "dependencies": {"express": "4"}}'
            ),
            "index.js": EXPRESS,
            "deno.json": '{"name": "@acme/shop", "exports": "./index.js"}',
        },
        ("exec node index.js", 3000, ""),
    ),
    "a language that is not known, with a Procfile": (
        {
            "Procfile": "web: deno run --allow-net main.ts\n",
            "main.ts": "Deno.serve({ port: 8012 }, answer);\n",
            "index.html": "",
        },
        ("exec deno run --allow-net main.ts", 8012, ""),
    ),
    "PHP": (
        {"index.php": "<?php echo 1;"},
        (
            (
                "exec php -d session.save_path=SVC_DATA_PATH/php-sessions -S HOST:PORT -t . "
                "PATH/router.php"
            ),
            8000,
            "",
        ),
    ),
    "a static site in public": (
        {"public/index.html": "", "README.md": ""},
        ("exec python3 -m http.server PORT --bind HOST", 8080, "/"),
    ),
    "C with an argument": (
        {
            "Makefile": "shopd: main.c\n\t$(CC) -o $@ $^\n",
            "main.c": C + "int port = argc > 1 ? atoi(argv[1]) : 8070;",
        },
        ("exec PATH/bin/shop", None, ""),
    ),
    "C with a short option for the port": (
        {
            "Makefile": "shopd: main.c\n",
            "main.c": C + 'int port = 8060;\nwhile ((c = getopt(argc, argv, "hp:")) != -1) {}',
        },
        ("exec PATH/bin/shop", 8060, ""),
    ),
    "Node with an argument": (
        {
            "package.json": '{"scripts": {"start": "node a.js"}}',
            "a.js": "const port = process.argv[2] || 3030;\nserver.listen(port);",
        },
        ("exec node a.js", None, ""),
    ),
    "Node with an argument in its start script": (
        {
            "package.json": '{"scripts": {"start": "node a.js 4100"}}',
            "a.js": "const port = process.argv[2];\nserver.listen(port);",
        },
        ("exec node a.js PORT", 4100, ""),
    ),
    "a Procfile with the port as argument": (
        {
            "s.py": "port = int(sys.argv[1])\nHTTPServer(('', port), H).serve_forever()\n",
            "Procfile": "web: python s.py $PORT",
        },
        ("exec python3 s.py $PORT", 8080, ""),
    ),
    "Nest, which has a script for production": (
        {
            "package.json": (
                '{"scripts": {"build": "nest build", "start": "nest start", "start:prod": '
                '"node dist/main"}}'
            ),
            "src/main.ts": EXPRESS,
        },
        ("exec node dist/main", 3000, ""),
    ),
    "Rails": (
        {
            "Gemfile": "gem 'rails'\ngem 'puma'\n",
            "config/application.rb": "",
            "config/puma.rb": 'port ENV.fetch("PORT") { 3000 }',
            "config.ru": "",
        },
        ("exec bundle exec rails server --binding HOST --port PORT --pid /dev/null", 3000, ""),
    ),
    "asyncio": (
        {
            "echo.py": (
                's = await asyncio.start_server(cb, "0.0.0.0", 9999)\nawait s.serve_forever()\n'
            )
        },
        ("exec python3 echo.py", 9999, ""),
    ),
    "a script with an argument": (
        {
            "s.py": (
                "port = int(sys.argv[1]) if len(sys.argv) > 1 else 8050\n"
                "HTTPServer(('', port), H).serve_forever()\n"
            )
        },
        ("exec python3 s.py", None, ""),
    ),
}


@pytest.mark.parametrize("name", CASES)
def test_start_command_port_and_readiness_path_are_detected(name: str) -> None:
    """These are the values before the trial run, which discovers any port option."""
    files, expected = CASES[name]
    assert summarize_plan(files) == expected


REFUSED = {
    "a library": (
        {"pyproject.toml": '[project]\nname = "shop"\n', "shop/__init__.py": "def add(a, b): ..."},
        "no service was detected",
    ),
    "two servers": (
        {
            "requirements.txt": "flask\n",
            "app.py": FLASK,
            "package.json": '{"scripts": {"start": "node a.js"}}',
        },
        "a Python .* and a Node",
    ),
    "applications in folders": ({"api/go.mod": "", "web/package.json": "{}"}, "in api, web"),
    "several programs": (
        {"go.mod": "module shop\n", "cmd/a/main.go": GO, "cmd/b/main.go": GO},
        "2 programs.*cmd/a, cmd/b",
    ),
    "no server for the framework": (
        {"requirements.txt": "fastapi\n", "main.py": FASTAPI},
        "no ASGI server",
    ),
    "a broken manifest": ({"package.json": "{"}, "is not JSON"),
}


@pytest.mark.parametrize("name", REFUSED)
def test_unsupported_layout_is_rejected_with_a_reason_and_a_next_step(name: str) -> None:
    files, message = REFUSED[name]
    with pytest.raises(InputError, match=message) as error:
        detect(make_application(files))
    # `next` is the suggested next step. A JSON syntax error needs none.
    assert error.value.next or name == "a broken manifest"


def test_nothing_is_detected_in_a_directory_without_code() -> None:
    """In this case, `stead plan init` writes an example plan."""
    empty = make_application({"README.md": "", "notes.txt": "", ".github/a.yml": ""})
    assert detect(empty) is None
    reject_unrecognized(empty)


def test_unrecognized_application_is_rejected_with_a_procfile_hint() -> None:
    """An example plan would build and appear healthy without running the application."""
    with pytest.raises(
        PlanError, match=r"no supported application \(found main.ml, stock.opam"
    ) as error:
        reject_unrecognized(
            make_application({"README.md": "", ".gitignore": "", "main.ml": "", "stock.opam": ""})
        )
    assert "Procfile with the start command (web: COMMAND)" in error.value.next


def test_unsupported_language_is_reported() -> None:
    """The front-end subdirectory must not be mistaken for the application."""
    phoenix = make_application({"mix.exs": "", "lib/a.ex": "", "assets/package.json": "{}"})
    assert detect(phoenix) is None, "detect() must not raise: the user may have a plan"
    with pytest.raises(PlanError, match="cannot generate a plan for Elixir"):
        reject_unrecognized(phoenix)


def test_a_tool_becomes_a_package_without_a_service() -> None:
    """The program neither listens on a port nor keeps running."""
    generated = generate_plan_for(
        {
            "CMakeLists.txt": "project(count VERSION 2.0)\nadd_executable(count main.c)",
            "main.c": "int main() { return 0; }",
        }
    )
    assert "[service]" not in generated.files["plan.toml"]
    assert any("no service" in finding.what for finding in generated.findings)


def test_env_example_becomes_the_default_configuration() -> None:
    """Secrets are marked in the schema, and PORT becomes the port setting."""
    files = {
        "package.json": '{"scripts": {"start": "node a.js"}}',
        "a.js": EXPRESS,
        ".env.example": 'PORT=3000\nAPI_KEY=\nTITLE="My shop" # shown\n',
    }
    generated = generate_plan_for(files)
    assert read_defaults(generated) == {"port": 3000, "api_key": "", "title": "My shop"}
    assert '"secret": true' in generated.files["config.schema.json"]
    assert (
        "{{#if cfg.api_key}}export API_KEY={{sh cfg.api_key}}{{/if}}"
        in generated.files["plan.toml"]
    )


@pytest.mark.parametrize(
    ("example", "code", "port"),
    [
        (".env.example", EXPRESS, 5000),
        (".example.env", EXPRESS, 5000),
        ("env.dist", EXPRESS, 5000),
        (".env.sample", "app.listen(settings.PORT)", 5000),
        (".env.schema", EXPRESS, 3000),  # rules, not values
        (".env.example", "app.listen(4000)", 4000),
    ],
)
def test_port_in_env_example_overrides_the_default_in_the_code(
    example: str, code: str, port: int
) -> None:
    """The author runs the program with that port. A hard-coded port is not overridden."""
    generated = generate_plan_for(
        {
            "package.json": '{"scripts": {"start": "node a.js"}}',
            "a.js": code,
            example: "PORT = 5000\n",
        }
    )
    assert read_defaults(generated) == {"port": port}


def test_variables_that_differ_in_letter_case_are_two_keys() -> None:
    files = {
        "package.json": '{"scripts": {"start": "node a.js"}}',
        "a.js": EXPRESS,
        ".env.example": "SITE=a\nsite=b\nport=c\n?\n",
    }
    generated = generate_plan_for(files)
    assert read_defaults(generated) == {
        "port": 3000,
        "site": "a",
        "variable_site": "b",
        "variable_port": "c",
    }
    # Line 4 is the question mark.
    assert "lines that are not variable assignments: 4" in str(generated.findings)


def test_variables_that_the_code_reads_can_be_set() -> None:
    """Any variable can be set through the `env` table, and required ones are reported."""
    code = (
        'KEY = os.environ["API_KEY"]\nTITLE = os.getenv("TITLE", "Shop")\n'
        'os.environ["SELF_MADE"] = "1"\n'
    )
    generated = generate_plan_for({"requirements.txt": "flask\n", "app.py": FLASK + code})
    assert loads(generated.files["default.toml"], thing="")["env"] == {}
    assert '# API_KEY = ""  # required by app.py:4' in generated.files["default.toml"]
    assert '# TITLE = ""  # app.py:5' in generated.files["default.toml"]
    assert "SELF_MADE" not in generated.files["default.toml"]
    assert "requires API_KEY (not set)" in str(generated.findings)
    assert "{{#each cfg.env}}export {{sh @key}}={{sh this}}" in generated.files["plan.toml"]


def test_variables_that_clap_reads_are_listed() -> None:
    """Variables that a Rust program sets for a child process are not listed."""
    code = (
        'Arg::new("all").env("SHOP_ALLOW_ALL"); Command::new("ls").env("SHOP_COLOR", "1"); '
        '#[arg(env = "SHOP_TITLE")]'
    )
    generated = generate_plan_for(
        {
            "Cargo.toml": '[package]\nname = "shop"\n',
            "src/main.rs": f'{RUST}("0.0.0.0:3001"); {code}',
        }
    )
    assert [
        name
        for name in ("SHOP_ALLOW_ALL", "SHOP_COLOR", "SHOP_TITLE")
        if name in generated.files["default.toml"]
    ] == [
        "SHOP_ALLOW_ALL",
        "SHOP_TITLE",
    ]


def test_removed_development_option_is_reported() -> None:
    """The finding also explains where to move the variables from the env file."""
    generated = generate_plan_for(
        {"package.json": '{"scripts": {"start": "node --env-file=.env a.js"}}', "a.js": EXPRESS}
    )
    assert "exec node a.js" in generated.files["plan.toml"]
    assert "omits --env-file=.env (development only); move the variables" in str(generated.findings)


def test_build_has_network_access_only_without_a_lock_file() -> None:
    """With a lock file, all dependencies are fetched before the build steps run."""
    files = {
        "package.json": '{"scripts": {"start": "node a.js"}, "dependencies": {"a": "1"}}',
        "a.js": EXPRESS,
    }
    for case, network in ((files, True), ({**files, "package-lock.json": "{}"}, False)):
        assert (
            loads(generate_plan_for(case).files["plan.toml"], thing="")["build"]["network"]
            is network
        )


def test_hard_coded_port_cannot_be_configured() -> None:
    generated = generate_plan_for(
        {"Makefile": "d: main.c\n", "main.c": C + "address.sin_port = htons(8899);"}
    )
    assert '"const": 8899' in generated.files["config.schema.json"]


PROCFILE = {
    "requirements.txt": "flask\ngunicorn\n",
    "app.py": FLASK + 'PORT = os.environ["PORT"]',
    "jobs.py": "while True: pass",
    "Procfile": (
        "release: python jobs.py --migrate\nweb: gunicorn app:app\nworker: python jobs.py\n"
    ),
}


def test_omitted_procfile_processes_are_reported() -> None:
    """An omitted process needs a separate plan, but `release` becomes a hook."""
    generated = generate_plan_for(PROCFILE)
    assert (
        "process worker is not part of this plan; to create a separate plan: "
        "stead plan init --process worker" in str(generated.findings)
    )
    assert generated.files["hooks/release"].endswith("exec python3 jobs.py --migrate\n")


GO_RELEASE = {
    "go.mod": "module acme.org/parcels\n",
    "Procfile": "release: ./parcels migrate\nweb: ./parcels\n",
    "main.go": GO
    + (
        'open("parcels.db", "w")\ntemplate.ParseGlob("templates/*.html")\n'
        'http.ListenAndServe(":8088", nil)'
    ),
    "templates/a.html": "",
}


@pytest.mark.parametrize(
    ("files", "command"),
    [
        (GO_RELEASE, "exec {{sh pkg.path}}/bin/shop migrate"),
        (
            GO_RELEASE
            | {
                "Procfile": "release: KIND=up bin/parcels migrate && ./seed.sh\nweb: bin/parcels\n",
                "seed.sh": "",
            },
            "KIND=up {{sh pkg.path}}/bin/shop migrate && exec ./seed.sh",
        ),
        (
            {
                "Cargo.toml": '[package]\nname = "parcels"\n',
                "src/main.rs": RUST + '("0.0.0.0:3001")',
                "Procfile": (
                    "release: ./target/release/parcels migrate\nweb: ./target/release/parcels\n"
                ),
            },
            "exec {{sh pkg.path}}/bin/shop migrate",
        ),
        (
            {
                "Makefile": "parcels: main.c\n\t$(CC) -o $@ $^\n",
                "main.c": C + "int port = argc > 1 ? atoi(argv[1]) : 8070;",
                "Procfile": "release: ./parcels --migrate\nweb: ./parcels $PORT\n",
            },
            "exec {{sh pkg.path}}/bin/shop --migrate",
        ),
        (
            {
                "pom.xml": "<project><version>1.1</version></project>",
                "src/main/java/Main.java": JAVA + "server.listen(8001)",
                "Procfile": (
                    "release: java -cp target/classes Migrate up\n"
                    "web: java -cp target/classes Main\n"
                ),
            },
            "exec java -cp {{sh pkg.path}}/lib/'*' Migrate up",
        ),
        (
            {"index.php": "<?php echo 1;", "Procfile": "release: php artisan migrate --force\n"},
            "exec php artisan migrate --force",
        ),
        ({"index.html": "", "make.sh": "", "Procfile": "release: sh make.sh\n"}, "exec sh make.sh"),
    ],
)
def test_the_release_command_of_a_procfile_runs_before_the_service(
    files: dict[str, str], command: str
) -> None:
    """The command uses the packaged binary in every language.

    If each host has its own database, the command runs before every start.
    """
    hook = "hooks/init" if "parcels.db" in files.get("main.go", "") else "hooks/release"
    assert generate_plan_for(files).files[hook].endswith(f"\n{command}\n")


def test_unavailable_release_command_is_reported() -> None:
    """Otherwise the service would appear healthy while running without its tables."""
    generated = generate_plan_for(GO_RELEASE | {"Procfile": "release: goose up\nweb: ./parcels\n"})
    assert "hooks/init" not in generated.files
    assert "omits the release command goose up" in "\n".join(map(str, generated.findings))


def test_a_compiled_program_starts_in_its_data_directory_with_links_to_its_files() -> None:
    """Files written to relative paths then persist per instance, even if detection misses them."""
    generated = generate_plan_for(GO_RELEASE)
    plan = loads(generated.files["plan.toml"], thing="")
    assert "pkg_svc_data_path" not in plan["steps"]["install"]
    start = "cd {{sh pkg.svc_data_path}}\nln -sfn {{sh pkg.path}}/app/templates templates\n"
    assert plan["service"]["run"].startswith(start)
    assert f"set -e\n{start}" in generated.files["hooks/init"]
    findings = "\n".join(map(str, generated.findings))
    assert "runs in the service's data directory" in findings
    assert "runs PACKAGE/bin/shop migrate before each start (Procfile" in findings


@pytest.mark.parametrize(
    "extra_code",
    [
        'filepath.Walk("templates", load)',  # Walk does not follow symlinks.
        'http.Handle("/", http.FileServer(http.Dir(".")))',  # This would expose the database.
        'os.MkdirAll("templates/cache", 0755)',  # This mixes packaged files and data.
    ],
)
def test_program_that_cannot_use_symlinks_starts_in_the_package_directory(extra_code: str) -> None:
    text = generate_plan_for(
        GO_RELEASE | {"main.go": GO_RELEASE["main.go"] + f"\n{extra_code}\n"}
    ).files["plan.toml"]
    assert "cd {{sh pkg.path}}/app\n" in text
    assert '"app/parcels.db"' in text


@pytest.mark.parametrize(
    "files",
    [
        {
            "go.mod": "module acme.org/files\n",
            "web/index.html": "",
            "web/web.go": "package web\n",
            "steps/one.go": "package steps\n",
            "main.go": "//go:embed web/*.html\n"
            + GO
            + 'fs.Sub(all, "web")\nhttp.ListenAndServe(":8088", http.Dir("."))\nload("steps")',
        },
        {
            "Cargo.toml": '[package]\nname = "files"\n',
            "assets/index.html": "",
            "src/main.rs": RUST
            + (
                '("0.0.0.0:3001"); Arg::new("assets"); show(include_str!("../assets/index.html")); '
                'list(".")'
            ),
        },
    ],
)
def test_embedded_files_are_not_packaged_separately(
    files: dict[str, str],
) -> None:
    """A program that serves its working directory then serves the service's data directory."""
    plan = loads(generate_plan_for(files).files["plan.toml"], thing="")
    assert plan["service"]["run"].startswith("cd {{sh pkg.svc_data_path}}\nexport ")
    assert "cp -R" not in plan["steps"]["install"]


def test_selected_worker_process_gets_no_readiness_check() -> None:
    """The port in the source code belongs to the web process."""
    worker = replace(make_application(PROCFILE), process="worker")
    detection = detect(worker)
    assert detection is not None
    text = render_plan(worker, detection, name="shop-worker", origin=None).files["plan.toml"]
    assert "exec python3 jobs.py\n" in text
    assert "[service.ready]" not in text
    with pytest.raises(PlanError, match="has no process 'clock'"):
        detect(replace(worker, process="clock"))


def test_flask_instance_folder_is_persistent_data() -> None:
    """The file name of the database alone does not reveal its location."""
    code = FLASK + "path = os.path.join(app.instance_path, 'shop.sqlite')\n"
    text = generate_plan_for({"app.py": code, "requirements.txt": "flask\n"}).files["plan.toml"]
    assert 'data = ["app/instance/"]' in text
    assert "shop.sqlite" not in text


def test_a_streamlit_application_may_import_other_modules_first() -> None:
    files = {"requirements.txt": "streamlit\n", "board.py": "import os\nimport streamlit as st\n"}
    assert "streamlit run board.py" in "".join(generate_plan_for(files).files.values())


def test_paths_created_at_runtime_are_persistent_data() -> None:
    """The paths must move to the data directory because a package is read-only."""
    code = (
        "os.makedirs('uploads')\ndb = sqlite3.connect('notes.db')\n"
        "socketserver.TCPServer(('', 80), H).serve_forever()\n"
    )
    text = generate_plan_for(
        {"main.py": code, ".env.example": "DATABASE_URL=sqlite:///./cache/x.db\n"}
    ).files["plan.toml"]
    assert loads(text, thing="")["service"]["data"] == [
        "app/cache/",
        "app/notes.db",
        "app/uploads/",
    ]


def test_existing_directory_that_is_written_to_is_persistent_data() -> None:
    """The packaged files become the directory's initial content."""
    code = (
        "const file = path.join(__dirname, 'data', 'notes.json');\nfs.writeFileSync(file, text);\n"
    )
    text = generate_plan_for(
        {
            "package.json": '{"scripts": {"start": "node a.js"}}',
            "a.js": EXPRESS + code,
            "data/notes.json": "[]",
        }
    ).files["plan.toml"]
    assert loads(text, thing="")["service"]["data"] == ["app/data/"]


def test_data_path_variables_point_to_the_data_directory() -> None:
    """The defaults are container paths, which a service cannot write to."""
    code = (
        "const file = process.env.SQLITE_DB_LOCATION || '/etc/todos/todo.db';\n"
        "const dir = process.env.UPLOAD_DIR ?? './files/';\n"
    )
    generated = generate_plan_for(
        {
            "package.json": '{"scripts": {"start": "node a.js"}}',
            "a.js": EXPRESS + code,
            ".env.example": "UPLOAD_DIR=files\n",
        }
    )
    assert (
        "export SQLITE_DB_LOCATION={{sh pkg.svc_data_path}}/todo.db\n"
        in generated.files["plan.toml"]
    )
    assert "export UPLOAD_DIR={{sh pkg.svc_data_path}}/files\n" in generated.files["plan.toml"]
    assert "mkdir -p {{sh pkg.svc_data_path}}/files\n" in generated.files["plan.toml"]
    assert "upload_dir" not in generated.files["default.toml"]


def test_flask_tables_are_created_before_the_first_start() -> None:
    """`init-db` runs only once because it may drop tables. Flask-Migrate runs on every start."""
    commands = (
        '@click.command("init-db")\ndef init_db(): ...\n'
        'path = os.path.join(app.instance_path, "shop.sqlite")\n'
    )
    files = {"requirements.txt": "flask\n", "app.py": FLASK, "db.py": commands}
    init_hook = generate_plan_for(files).files["hooks/init"]
    assert init_hook.endswith('\n[ -n "$(ls -A instance)" ] || flask --app app:app init-db\n')
    migrated = {**files, "requirements.txt": "flask\nFlask-Migrate\n", "migrations/env.py": ""}
    assert (
        generate_plan_for(migrated)
        .files["hooks/init"]
        .endswith("\nexec flask --app app:app db upgrade\n")
    )


def test_alembic_or_prestart_script_becomes_the_release_hook() -> None:
    """FastAPI's container images run prestart.sh before the application."""
    files = {
        "requirements.txt": "fastapi\nuvicorn\nalembic\n",
        "main.py": FASTAPI,
        "alembic.ini": "",
    }
    assert generate_plan_for(files).files["hooks/release"].endswith("\nexec alembic upgrade head\n")
    assert (
        generate_plan_for({**files, "scripts/prestart.sh": ""})
        .files["hooks/release"]
        .endswith("\nexec bash scripts/prestart.sh\n")
    )


def test_django_static_files_are_collected_at_build_time() -> None:
    """Pages fail without these files. The command loads the settings, so it needs SECRET_KEY."""
    settings = 'SECRET_KEY = os.environ["SECRET_KEY"]\nSTATIC_ROOT = BASE_DIR / "staticfiles"\n'
    files = CASES["Django"][0] | {"site1/settings.py": settings}
    collect = 'SECRET_KEY=build PYTHONPATH="$out/app:${site_packages-}" python3 manage.py collect'
    assert collect in generate_plan_for(files).files["plan.toml"]
    assert (
        collect
        not in generate_plan_for(
            files | {"Procfile": "release: python manage.py collectstatic\n"}
        ).files["plan.toml"]
    )


def test_a_port_below_1024_is_moved() -> None:
    """Only root may listen on a privileged port."""
    files = {
        "requirements.txt": "fastapi\nuvicorn\n",
        "main.py": FASTAPI,
        "Dockerfile": "CMD uvicorn main:app --host 0.0.0.0 --port 80\n",
    }
    assert summarize_plan(files) == ("exec uvicorn main:app --host 0.0.0.0 --port PORT", 8080, "")
    assert (
        "listens on port 8080 instead of 80, because ports below 1024 require root (Dockerfile"
        in "\n".join(map(str, generate_plan_for(files).findings))
    )


def test_dockerfile_env_variables_are_copied_to_the_plan() -> None:
    """Variables that only apply inside the image are omitted."""
    dockerfile = (
        "FROM python:3.12\nENV FLASK_APP=shop.web\nENV PYTHONPATH=/srv\nENV PORT 80\n"
        'CMD ["flask", "run", "--host=0.0.0.0"]\n'
    )
    files = {"requirements.txt": "flask\n", "shop/web.py": FLASK, "Dockerfile": dockerfile}
    assert summarize_plan(files) == ("exec flask run --host=0.0.0.0 --port PORT", 5000, "")
    environment = loads(generate_plan_for(files).files["plan.toml"], thing="")["environment"]["set"]
    assert environment == {
        "FLASK_APP": "shop.web",
        "PYTHONPATH": "$prefix/app",
        "PYTHONUNBUFFERED": "1",
    }


def test_dockerfile_env_instruction_can_set_several_variables() -> None:
    """The instruction may span several lines and contain comments."""
    dockerfile = (
        "FROM python:3.12\nENV MODE=prod \\\n    # for all\n    LISTEN='0.0.0.0' \\\n"
        "    SALT='' STORE=/data/a.db\nENV GREETING Good day\n"
    )
    files = {
        "requirements.txt": "flask\n",
        "shop/web.py": FLASK,
        "Dockerfile": f'{dockerfile}CMD ["flask", "--app", "shop.web", "run"]\n',
    }
    environment = loads(generate_plan_for(files).files["plan.toml"], thing="")["environment"]["set"]
    assert {
        name: environment.get(name) for name in ("MODE", "LISTEN", "SALT", "STORE", "GREETING")
    } == {
        "MODE": "prod",
        "LISTEN": "0.0.0.0",
        "SALT": None,
        "STORE": None,
        "GREETING": "Good day",
    }


def test_vendored_php_packages_do_not_require_composer() -> None:
    files = {
        "index.php": "<?php",
        "composer.json": '{"require": {"a/b": "1"}}',
        "composer.lock": "{}",
    }
    assert "composer install" in generate_plan_for(files).files["plan.toml"]
    text = generate_plan_for({**files, "vendor/autoload.php": ""}).files["plan.toml"]
    assert "composer" not in text


@pytest.mark.parametrize(
    ("composer", "page", "expected"),
    [
        (
            '{"require": {"php": ">=8.1", "ext-gmp": "*"}, "require-dev": {"a/b": "1"}}',
            "<?php",
            False,
        ),
        (
            '{"require": {"php": ">=8.1"}, "autoload": {"psr-4": {"Shop\\\\": "src/"}}}',
            "<?php",
            True,
        ),
        ('{"require": {"php": ">=8.1"}}', "<?php require 'vendor/autoload.php';", True),
    ],
)
def test_composer_runs_only_if_the_application_needs_its_output(
    composer: str, page: str, *, expected: bool
) -> None:
    """Many projects list only extensions and development tools in composer.json."""
    files = {"index.php": page, "composer.json": composer, "composer.lock": "{}"}
    assert ("composer install" in generate_plan_for(files).files["plan.toml"]) is expected


def test_node_modules_bin_is_on_path_only_if_the_start_command_needs_it() -> None:
    """npm does not create the directory if no package has an executable."""
    for start, expected in (("node server.js", None), ("next start", ["app/node_modules/.bin"])):
        package = f'{{"dependencies": {{"express": "4"}}, "scripts": {{"start": "{start}"}}}}'
        plan = loads(
            generate_plan_for({"package.json": package, "server.js": EXPRESS}).files["plan.toml"],
            thing="plan.toml",
        )
        assert plan["package"].get("bin_dirs") == expected


@pytest.mark.parametrize(
    ("server", "concurrency_problem", "expected"),
    [
        ("gunicorn", "", (["{{cfg.host}}:{{cfg.port}}"], True)),
        ("gunicorn", "a second instance fails on a lock", (["{{cfg.host}}:{{cfg.port}}"], False)),
        ("waitress", "", ([], True)),
        ("waitress", None, ([], False)),
    ],
)
def test_overlap_is_enabled_only_if_the_trial_ran_two_instances_safely(
    server: str, concurrency_problem: str | None, expected: tuple[list[str], bool]
) -> None:
    """With `overlap`, an update starts the new instance while the old one still runs.

    `beside` is the problem that the trial found with two instances: "" for none, and None for
    unknown. `expected` is (listen, overlap). `listen` lists the sockets that the supervisor opens
    for the server, which the plan uses for gunicorn but not for waitress.
    """
    files = {"requirements.txt": f"flask\n{server}\n", "app.py": FLASK}
    service = loads(
        generate_plan_for(
            files, TrialResult(listens=True, health="/", beside=concurrency_problem)
        ).files["plan.toml"],
        thing="plan.toml",
    )["service"]
    assert (service.get("listen", []), service.get("overlap", False)) == expected


@pytest.mark.parametrize("shares", [False, True])
def test_overlap_requires_both_instances_to_share_their_data(
    shares: bool,
) -> None:
    """An instance that reads a file only at startup would overwrite the other's later writes."""
    code = (
        f"{EXPRESS}\nconst file = process.env.DATA_FILE || 'notes.json'\n"
        "fs.writeFileSync(file, '[]')\n"
    )
    generated = generate_plan_for(
        {"package.json": '{"name": "notes"}', "server.js": code},
        # Two instances ran without a problem. `shares` is whether they used the same data.
        TrialResult(listens=True, health="/", beside="", shares=shares),
    )
    assert "DATA_FILE" in generated.files["plan.toml"]
    assert (
        loads(generated.files["plan.toml"], thing="plan.toml")["service"].get("overlap", False)
        is shares
    )


def build_manifest(tool: str, start: str = "") -> dict[str, str]:
    manifest = {"scripts": {"build": "b", "start": start}, "devDependencies": {tool: "1"}}
    return {"package.json": json.dumps(manifest)}


DJANGO_IN_SUBDIRECTORY = {
    "requirements.txt": "django\ngunicorn\n",
    "web/manage.py": 'setdefault("DJANGO_SETTINGS_MODULE", "shop.settings")',
    "web/shop/wsgi.py": "",
}


@pytest.mark.parametrize(
    ("files", "expected"),
    [
        (build_manifest("@sveltejs/adapter-node"), "exec node build/index.js"),
        (build_manifest("nuxt"), "exec node .output/server/index.mjs"),
        (build_manifest("@11ty/eleventy", "npx @11ty/eleventy --serve"), "_site"),
        (build_manifest("sass") | {"app.py": FLASK, "Procfile": "web: sh a.sh"}, "conda:python"),
        (DJANGO_IN_SUBDIRECTORY, "exec gunicorn shop.wsgi"),
        (DJANGO_IN_SUBDIRECTORY, "$prefix/app/web:"),
        ({"app.py": FLASK, "Pipfile": "", "Pipfile.lock": ""}, 'lock = "Pipfile.lock"'),
        ({"index.php": ""}, "PHP_CLI_SERVER_WORKERS"),
    ],
)
def test_a_common_layout_gets_a_plan(files: dict[str, str], expected: str) -> None:
    assert expected in generate_plan_for(files).files["plan.toml"]


def test_a_privileged_port_from_the_trial_is_moved() -> None:
    trial = TrialResult(listens=True, port=Port(number=80, variable="SHOP_PORT"))
    assert read_defaults(generate_plan_for({"package.json": "{}", "app.js": EXPRESS}, trial)) == {
        "port": 8080
    }
