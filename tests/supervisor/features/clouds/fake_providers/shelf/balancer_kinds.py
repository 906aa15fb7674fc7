"""The load balancer types that the fake `shelf` cloud provider supports."""

from supervisor.model.spec.load_balancer import BalancerKind

KINDS = {
    "shelf-balancer": BalancerKind(
        option_keys=frozenset({"drain", "port"}),
        example="shelf-balancer:web",
        drain_s=5.0,
        lists_all_targets=True,
    )
}
