"""Tests for recognizing an application and its start command in each supported language.

A plan (plan.toml) says how to build and run an application, and `stead plan init` generates one
from the source code. Findings are the notes that this command prints. A trial run starts the
application in a sandbox during its first build, to verify what detection guessed.
"""

from __future__ import annotations

import json

import pytest
from msgspec.structs import replace

from builder.detect.kinds import detect, reject_unrecognized
from builder.detect.plan_text import render_plan
from steadlib.errors import InputError, PlanError
from tests.support.builder.sample_applications import (
    C_MAIN,
    DJANGO_FILES,
    EXPRESS,
    FASTAPI,
    FLASK,
    GO_MAIN,
    JAVA_MAIN,
    RUST_MAIN,
    generate_plan_for,
    make_application,
    summarize_plan,
)

pytestmark = pytest.mark.usefixtures("compose_program")

# --- Start commands


# Each case has the files and the expected (start command, port, readiness path).
START_CASES = {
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
        DJANGO_FILES,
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
            "main.go": GO_MAIN
            + 'addr := flag.String("addr", ":8090", "")\nhttp.ListenAndServe(*addr, nil)',
        },
        ("exec PATH/bin/shop", 8090, ""),
    ),
    "Go with a flag whose default is computed": (
        {
            "go.mod": "module acme.org/shop\n",
            "Dockerfile": 'EXPOSE 80\nENTRYPOINT ["/shop"]\n',
            "main.go": GO_MAIN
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
            "main.go": GO_MAIN
            + 'addr := flag.String("listen", settings.Listen, "")\nhttp.ListenAndServe(*addr, nil)',
        },
        ("exec PATH/bin/shop", 8083, ""),
    ),
    "Go with a flag whose default is an address": (
        {
            "go.mod": "module acme.org/shop\n",
            "main.go": GO_MAIN
            + 'on := flag.String("l", ":8085", "Address")\nhttp.ListenAndServe(*on, nil)',
        },
        ("exec PATH/bin/shop", 8085, ""),
    ),
    "Go with cobra": (
        {
            "go.mod": "module acme.org/shop\n",
            "main.go": GO_MAIN
            + 'rootCmd.Flags().IntP("port", "p", 8081, "")\nhttp.ListenAndServe(addr, nil)',
        },
        ("exec PATH/bin/shop", None, ""),
    ),
    "Node with a tool in Go": (
        {
            "package.json": '{"scripts": {"start": "node a.js"}}',
            "a.js": EXPRESS,
            "extra/check.go": GO_MAIN + "http.ListenAndServe(addr, nil)",
        },
        ("exec node a.js", 3000, ""),
    ),
    "Go with several programs, one named like the module": (
        {
            "go.mod": "module acme.org/shop/v2\n",
            "cmd/shop/main.go": GO_MAIN + 'http.ListenAndServe(":8088", nil)',
            "cmd/import/main.go": GO_MAIN,
        },
        ("exec PATH/bin/shop", 8088, ""),
    ),
    "Rust with an address in a variable": (
        {
            "Cargo.toml": '[package]\nname = "shopd"\nversion = "1.0.0"\n',
            "src/main.rs": RUST_MAIN + '(env::var("LISTEN_ADDR").unwrap_or("0.0.0.0:3001".into()))',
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
            "src/main/java/org/acme/Main.java": JAVA_MAIN
            + "HttpServer.create(new InetSocketAddress(8001), 0);",
        },
        ("exec java -cp PATH/lib/'*' org.acme.Main", 8001, ""),
    ),
    "plain Java below com.example, with options in a Procfile": (
        {
            "pom.xml": "<project><version>1.1</version></project>",
            "Procfile": "web: java -Xmx64m -cp target/classes com.example.Main $PORT\n",
            "src/main/java/com/example/Main.java": JAVA_MAIN
            + "HttpServer.create(new InetSocketAddress(8001), 0);",
        },
        ("exec java -Xmx64m -cp PATH/lib/'*' com.example.Main $PORT", 8001, ""),
    ),
    "Java below com.example": (
        {
            "pom.xml": "<project><version>1.1</version></project>",
            "src/main/java/com/example/Main.java": JAVA_MAIN.replace("org.acme", "com.example")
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
            "examples/base/main.go": GO_MAIN,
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
            "main.c": C_MAIN + "int port = argc > 1 ? atoi(argv[1]) : 8070;",
        },
        ("exec PATH/bin/shop", None, ""),
    ),
    "C with a short option for the port": (
        {
            "Makefile": "shopd: main.c\n",
            "main.c": C_MAIN + 'int port = 8060;\nwhile ((c = getopt(argc, argv, "hp:")) != -1) {}',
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


@pytest.mark.parametrize("name", START_CASES)
def test_start_command_port_and_readiness_path_are_detected(name: str) -> None:
    """These are the values before the trial run, which discovers any port option."""
    files, expected = START_CASES[name]
    assert summarize_plan(files) == expected


def test_removed_development_option_is_reported() -> None:
    """The finding also explains where to move the variables from the env file."""
    generated = generate_plan_for(
        {"package.json": '{"scripts": {"start": "node --env-file=.env a.js"}}', "a.js": EXPRESS}
    )
    assert "exec node a.js" in generated.files["plan.toml"]
    assert "omits --env-file=.env (development only); move the variables" in str(generated.findings)


def test_a_streamlit_application_may_import_other_modules_first() -> None:
    files = {"requirements.txt": "streamlit\n", "board.py": "import os\nimport streamlit as st\n"}
    assert "streamlit run board.py" in "".join(generate_plan_for(files).files.values())


def make_package_json(tool: str, start: str = "") -> dict[str, str]:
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
        (make_package_json("@sveltejs/adapter-node"), "exec node build/index.js"),
        (make_package_json("nuxt"), "exec node .output/server/index.mjs"),
        (make_package_json("@11ty/eleventy", "npx @11ty/eleventy --serve"), "_site"),
        (make_package_json("sass") | {"app.py": FLASK, "Procfile": "web: sh a.sh"}, "conda:python"),
        (DJANGO_IN_SUBDIRECTORY, "exec gunicorn shop.wsgi"),
        (DJANGO_IN_SUBDIRECTORY, "$prefix/app/web:"),
        ({"app.py": FLASK, "Pipfile": "", "Pipfile.lock": ""}, 'lock = "Pipfile.lock"'),
        ({"index.php": ""}, "PHP_CLI_SERVER_WORKERS"),
    ],
)
def test_a_common_layout_gets_a_plan(files: dict[str, str], expected: str) -> None:
    assert expected in generate_plan_for(files).files["plan.toml"]


# --- Procfiles with several processes


FLASK_WITH_WORKER = {
    "requirements.txt": "flask\ngunicorn\n",
    "app.py": FLASK + 'PORT = os.environ["PORT"]',
    "jobs.py": "while True: pass",
    "Procfile": (
        "release: python jobs.py --migrate\nweb: gunicorn app:app\nworker: python jobs.py\n"
    ),
}


def test_omitted_procfile_processes_are_reported() -> None:
    """An omitted process needs a separate plan, but `release` becomes a hook."""
    generated = generate_plan_for(FLASK_WITH_WORKER)
    assert (
        "process worker is not part of this plan; to create a separate plan: "
        "stead plan init --process worker" in str(generated.findings)
    )
    assert generated.files["hooks/release"].endswith("exec python3 jobs.py --migrate\n")


def test_selected_worker_process_gets_no_readiness_check() -> None:
    """The port in the source code belongs to the web process."""
    worker = replace(make_application(FLASK_WITH_WORKER), process="worker")
    detection = detect(worker)
    assert detection is not None
    text = render_plan(worker, detection, name="shop-worker", origin=None).files["plan.toml"]
    assert 'run = "exec python3 jobs.py"' in text
    assert "[service.ready]" not in text
    with pytest.raises(PlanError, match="has no process 'clock'"):
        detect(replace(worker, process="clock"))


# --- Directories without a supported service


UNSUPPORTED_LAYOUTS = {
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
        {"go.mod": "module shop\n", "cmd/a/main.go": GO_MAIN, "cmd/b/main.go": GO_MAIN},
        "2 programs.*cmd/a, cmd/b",
    ),
    "no server for the framework": (
        {"requirements.txt": "fastapi\n", "main.py": FASTAPI},
        "no ASGI server",
    ),
    "a broken manifest": ({"package.json": "{"}, "is not JSON"),
}


@pytest.mark.parametrize("name", UNSUPPORTED_LAYOUTS)
def test_unsupported_layout_is_rejected_with_a_reason_and_a_next_step(name: str) -> None:
    files, message = UNSUPPORTED_LAYOUTS[name]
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
