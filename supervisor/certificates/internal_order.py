"""Issue a certificate from a group's internal certificate authority (CA).

The internal CA is meant for private networks. This module runs as a subprocess and uses the same
protocol as acme_order.py. The order's `account` holds the CA's key and certificate. Domains are not
validated, because operators decide which domains exist.
"""

from __future__ import annotations

import json
import sys

from steadlib.messages import from_plain, to_plain
from supervisor.certificates.core.order_messages import OrderEvent, OrderRequest
from supervisor.certificates.pem import (
    issue_server_certificate,
    new_key,
    parse_chain_and_key,
)


def main() -> None:
    order = from_plain(json.loads(sys.stdin.readline()), OrderRequest, thing="certificate order")
    account = order.account
    name = order.name
    key = new_key()
    chain = issue_server_certificate(
        name, key, account.certificate.encode(), account.key.encode(), order.now
    )
    print(
        json.dumps(to_plain(OrderEvent(certificate=parse_chain_and_key(chain, key, name)))),
        flush=True,
    )


if __name__ == "__main__":
    main()
