"""Package files for an application (`shop`) and the Redis service that it can bind to.

Each package renders its connection settings to `config/needs.json`, where tests read them.
"""

from __future__ import annotations

from tests.support.supervisor.real_supervisor import DEFAULT_TOML

REDIS, SHOP = "me/redis/7.0/20260101000000", "me/shop/1.0/20260101000000"
URL = "{{#if bind.redis}}{{cfg.redis.password}}@{{bind.redis.first.cfg.port}}{{/if}}"
SHOP_FILES = {
    "BINDS_OPTIONAL": "redis=port\n",
    "default.toml": DEFAULT_TOML + '[redis]\npassword = ""\n[env]\n',
    "config/needs.json": f'{{"url": "{URL}", "env": {{{{toJson cfg.env}}}}}}',
}
REDIS_FILES = {
    "EXPORTS": "port=port\n",
    "default.toml": f'bind = "127.0.0.1"\nport = 6379\npassword = ""\n{DEFAULT_TOML}',
    "config/needs.json": '{"password": "{{cfg.password}}"}',
}
