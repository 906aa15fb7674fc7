"""The output of an application that crashes in an old Node.js, which npm has started."""

NODE_14_ERROR = "SyntaxError: Unexpected token '??='"
NODE_14_UNDER_NPM = [
    "> shop@1.0.0 start /app",
    "/app/node_modules/pg/lib/client.js:5",
    NODE_14_ERROR,
    *["    at Module._compile (internal/modules/cjs/loader.js:1049:27)"] * 14,
    "    at internal/main/run_main_module.js:17:47",
    "npm ERR! code ELIFECYCLE",
    "npm ERR! errno 1",
    "npm ERR! Exit status 1",
    "npm ERR! ",
    "npm ERR! Failed at the shop@1.0.0 start script.",
    "npm ERR!     /root/.npm/_logs/debug.log",
]
