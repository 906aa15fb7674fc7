"""Which paths of an application tell that it is healthy."""

from __future__ import annotations

import pytest

from builder.detect.health import find_health_path
from tests.builder.detect.sample_applications import application

ROUTES = {
    "Flask": ("app.py", '@app.route("/healthz")\n', "/healthz"),
    "Flask, with a slash at the end": ("app.py", '@app.get("/health/")\n', "/health/"),
    "Starlette": ("app.py", 'routes = [Route("/health", health)]\n', "/health"),
    "Tornado": ("app.py", 'app = Application([(r"/ping", PingHandler)])\n', "/ping"),
    "http.server": ("app.py", 'if self.path == "/health":\n', "/health"),
    "Django has no slash in front": (
        "shop/urls.py",
        'urlpatterns = [path("health/", health)]\n',
        None,
    ),
    "Express": (
        "a.js",
        "app.get('/healthz', (request, answer) => answer.send('ok'));\n",
        "/healthz",
    ),
    "Fastify": ("a.js", "app.route({ method: 'GET', url: '/ready', handler });\n", "/ready"),
    "node:http": ("a.js", "if (request.url === '/up') answer.end('ok');\n", "/up"),
    "Bun's table": (
        "a.ts",
        'Bun.serve({ routes: { "/health": new Response("ok") } });\n',
        "/health",
    ),
    "Go": ("main.go", 'mux.HandleFunc("GET /healthz", answer)\n', "/healthz"),
    "axum": ("src/main.rs", 'Router::new().route("/health", get(health))\n', "/health"),
    "actix": ("src/main.rs", '#[get("/health")]\n', "/health"),
    "Rust's match": ("src/main.rs", 'match path { "/health" => ok(), _ => none() }\n', "/health"),
    "Sinatra": ("app.rb", "get '/health' do\n", "/health"),
    "Slim": ("index.php", "$app->get('/health', Health::class);\n", "/health"),
    "a part of an address": ("app.py", 'HOOKS = os.getenv("HOOKS", SITE + "/ping/")\n', None),
    "a setting": ("app.py", 'HOOK = "/ping"\n', None),
    "a file of settings": ("shop/settings.py", 'routes = {"/ping": 1}\n', None),
    "a path with something behind it": ("app.py", 'answer = get("/ping/" + code)\n', None),
}


@pytest.mark.parametrize("name", ROUTES)
def test_only_a_route_is_asked(name: str) -> None:
    """A wrong path restarts a healthy service for ever; without one the port is checked."""
    file, text, path = ROUTES[name]
    found = find_health_path(
        application({file: text}), ".py", ".js", ".ts", ".go", ".rs", ".rb", ".php"
    )
    assert (found and found[0]) == path
