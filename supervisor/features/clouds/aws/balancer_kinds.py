"""The supported kinds of AWS load balancers and the options that each accepts.

This module performs no I/O.
"""

from __future__ import annotations

import re
from typing import Final

from supervisor.model.spec.load_balancer import BalancerKind

# The default time to wait for a load balancer to drain a service before it is stopped.
BALANCER_DRAIN_S: Final = 60.0
# The default drain time for DNS-based load balancing. The name servers take up to a minute to
# update, and resolvers then cache the record for its TTL.
DNS_DRAIN_S: Final = 120.0
KINDS: Final = {
    "aws-target-group": BalancerKind(
        option_keys=frozenset({"drain", "role", "address", "region", "port", "zone"}),
        example="aws-target-group:web,port=8080",
        drain_s=BALANCER_DRAIN_S,
        instance_id_prefix="i-",  # The prefix of a target that is an instance ID.
        lists_all_targets=True,
    ),
    "aws-route53": BalancerKind(
        option_keys=frozenset(
            {"drain", "role", "address", "type", "weight", "ttl", "health-check"}
        ),
        example="aws-route53:ZONE_ID/www.example.org,weight=10",
        drain_s=DNS_DRAIN_S,
        name_pattern=re.compile(r"[^/]+/.+"),  # ZONE_ID/DOMAIN
    ),
    "aws-cloud-map": BalancerKind(
        option_keys=frozenset({"drain", "role", "address", "region", "port", "type"}),
        example="aws-cloud-map:srv-0123456789abcdef,port=8080",
        drain_s=DNS_DRAIN_S,
    ),
}
