"""Presets of gossip timeouts and limits for different kinds of network.

Times are in seconds. Only the update period can also be configured individually. The values are
based on memberlist's published defaults, and the comments explain each deviation. formulas.py
derives further values from them.
"""

from __future__ import annotations

from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from steadlib.limits import LEASE_S, UPDATE_PERIOD_S

HOUR_S: Final = 3600.0


class Preset(Struct, frozen=True, kw_only=True):
    """The parameters for one kind of network."""

    name: str
    period_s: float  # The protocol period, in which one member is probed.
    ack_timeout_s: float  # The timeout for a direct ping, after which indirect pings start.
    indirect_ping_count: int  # The number of members asked to relay an indirect ping.
    gossip_interval_s: float  # The interval between gossip rounds while broadcasts are pending.
    gossip_fanout: int  # The number of receivers per round.
    # The minimum suspicion timeout is period_s * (suspicion_base + suspicion_log * log10(members)).
    suspicion_base: float
    suspicion_log: float
    suspicion_max_factor: float  # The ratio of the maximum suspicion timeout to the minimum.
    confirmations: int  # The number of additional accusers that reduces the timeout to the minimum.
    # Each member transmits an item this many times ceil(log10(members + 1)).
    retransmit_multiplier: int
    # The base interval between syncs with a random member. It is scaled up in larger rings.
    push_pull_interval_s: float
    retry_dead_s: float  # The interval between pings to a random dead member.
    # How long a dead member keeps receiving gossip, so that it can refute the claim.
    gossip_to_dead_s: float
    forget_s: float  # How long a dead member and its facts are retained.
    forget_departed_s: float  # How long a departed member and its facts are retained.
    local_health_score_max: int  # The upper limit of the local health score.
    lease_s: float  # The duration of a leader's lease, for elections first set up on this host.
    update_period_s: float  # The interval at which the depot is polled.
    lifeguard: bool = True  # Only benchmarks disable Lifeguard.


LAN: Final = Preset(
    name="lan",
    # A crashed member is probed within a second, at a cost of two packets per second.
    period_s=1.0,
    # This exceeds any round trip within a data center and most scheduling delays, and leaves half
    # the period for indirect pings.
    ack_timeout_s=0.5,
    indirect_ping_count=3,  # At 5% packet loss, one probe in 1,600 causes a false suspicion.
    gossip_interval_s=0.2,  # A broadcast reaches 1,024 members in five rounds.
    gossip_fanout=3,
    # It takes one period to notify the suspect and another for its refutation to spread.
    suspicion_base=2.0,
    # memberlist uses 4 * log10(members), or 12 s for 1,000 members. Stead actively seeks
    # confirmations, so 3.8 s is enough.
    suspicion_log=0.6,
    suspicion_max_factor=6.0,  # An unconfirmed suspicion outlasts most stalls.
    confirmations=3,
    # This gives 32 transmissions with 1,000 members and 16 with 25 members. At 25% packet loss, a
    # broadcast misses a member once in thousands of times instead of once in sixteen.
    retransmit_multiplier=8,
    push_pull_interval_s=30.0,
    # A healed partition reconnects within 10 s divided by the number of members. Each member pays
    # one packet per ten periods.
    retry_dead_s=10.0,
    gossip_to_dead_s=30.0,
    # Three days, as in Habitat, so that a host repaired over a weekend is still known.
    forget_s=72 * HOUR_S,
    # This is longer than the time during which an outdated peer could reintroduce the member.
    forget_departed_s=HOUR_S,
    local_health_score_max=8,  # The period and timeouts grow at most ninefold.
    lease_s=LEASE_S,
    update_period_s=UPDATE_PERIOD_S,
)

WAN: Final = replace(
    LAN,
    name="wan",
    period_s=5.0,
    # This allows for 300 ms round trips plus wireless retransmissions and full queues.
    ack_timeout_s=3.0,
    gossip_interval_s=0.5,
    gossip_fanout=4,
    suspicion_base=3.0,  # A WAN link stalls for longer than a host does.
    push_pull_interval_s=60.0,
    retry_dead_s=30.0,
    gossip_to_dead_s=60.0,
)

LOCAL: Final = replace(
    LAN,
    name="local",
    # Loopback responds in microseconds, or in tens of milliseconds on a busy machine.
    ack_timeout_s=0.2,
    indirect_ping_count=1,  # All members share the same network path.
    gossip_interval_s=0.1,
    push_pull_interval_s=15.0,
    retry_dead_s=5.0,
    gossip_to_dead_s=15.0,
    # Leases are renewed after 4 s. Scheduling delays on a busy machine are shorter than that.
    lease_s=8.0,
    update_period_s=5.0,  # The depot has few clients.
)

PRESETS: Final = {preset.name: preset for preset in (LAN, WAN, LOCAL)}
