"""The list of benchmarks, in the order in which they appear on the results page."""

from __future__ import annotations

from typing import Final, NamedTuple


class Program(NamedTuple):
    """A benchmark. It is `long` if it takes ten minutes or more, or needs root and a release."""

    title: str
    command: str
    long: bool = False


PROGRAMS: Final = {
    "commands": Program("CLI commands", "benchmarks/commands.py --runs 41"),
    "packages": Program(
        "A 100 MB package on tmpfs",
        "benchmarks/packages.py build default changed install --pairs 11",
    ),
    "packages-large": Program(
        "A 1 GB package on tmpfs", "benchmarks/packages.py build install --pairs 5 --megabytes 1000"
    ),
    "packages-disk": Program(
        "A 100 MB package on a disk",
        "benchmarks/packages.py build install --pairs 11 --directory /var/tmp --disk",
    ),
    "early-install": Program("Installation from a depot", "benchmarks/early_install.py"),
    "package-memory": Program(
        "Memory usage for a 1 GB package", "benchmarks/package_memory.py stead --megabytes 1000"
    ),
    "habitat-memory": Program(
        "Memory usage for a 60 MB package in Habitat's format",
        "benchmarks/package_memory.py habitat --megabytes 60",
    ),
    "updates": Program("Download size of updates", "benchmarks/updates.py"),
    "environment-update": Program(
        "Update of a conda-forge environment", "benchmarks/large/environment_update.py"
    ),
    "image-update": Program("Update of a 300 MB image", "benchmarks/large/image_update.py"),
    "image-conversion": Program(
        "One changed file in a 300 MB image", "benchmarks/large/image_conversion.py"
    ),
    "component-search": Program("Search for a component", "benchmarks/large/component_search.py"),
    "compose": Program("A plan from Compose files", "benchmarks/compose_plan.py"),
    "redis": Program("Durable Redis", "benchmarks/redis_durability.py"),
    "idle-deployment": Program("A change to an idle service", "benchmarks/idle_deployment.py"),
    "change": Program("Time from a code change to the new response", "benchmarks/change.py"),
    "workspace": Program("Parallel workspace builds", "benchmarks/workspace.py --plans 40"),
    "template": Program("Templates", "benchmarks/template.py"),
    "supervisors": Program("Supervision", "benchmarks/supervisors.py --periods 3"),
    "nomad": Program("One service under Stead and Nomad", "benchmarks/nomad.py", long=True),
    "promotions": Program(
        "Rollout of a promoted release to three hosts", "benchmarks/rollouts.py --promotions 3"
    ),
    "depot": Program("Depot throughput", "benchmarks/depot.py --seconds 1"),
    "ring": Program(
        "Ring of real supervisors",
        "benchmarks/ring_real.py spread crash idle --crashes 3 --seconds 20",
    ),
    "census": Program("Processing one changed fact in a large ring", "benchmarks/census.py"),
    "pages": Program("Web UI with 1,000 hosts", "benchmarks/fleet_pages.py"),
    "large-pages": Program("Web UI with 5,000 hosts", "benchmarks/fleet_pages.py --members 5000"),
    "all-hosts": Program("Running a command on 200 hosts", "benchmarks/large/all_hosts.py"),
    "declaration": Program(
        "A declaration of 50 services on 1,000 simulated hosts", "benchmarks/large/declaration.py"
    ),
    "real-fleet": Program(
        "Ten services on 100 real supervisors", "benchmarks/large/real_fleet.py", long=True
    ),
    "large-depot": Program(
        "Depot throughput with 100,000 packages",
        "benchmarks/depot.py --packages 100000",
        long=True,
    ),
    "web-servers": Program("Reverse proxy", "benchmarks/web_servers.py", long=True),
    "isolation": Program(
        "Isolation and the private network", "benchmarks/isolation/cost.py", long=True
    ),
    "image": Program("Running an image", "benchmarks/isolation/image.py", long=True),
    "up": Program("`stead up`", "benchmarks/up.py greeter", long=True),
    "idle-host": Program("An idle host", "benchmarks/idle_host.py", long=True),
    "set": Program("`stead set --from`", "benchmarks/set_variables.py", long=True),
    "apply": Program("`stead apply`", "benchmarks/fleet_apply.py", long=True),
    "fleet-sites": Program("Sites in a fleet", "benchmarks/fleet_sites.py", long=True),
    "fleet-data": Program("Data in a fleet", "benchmarks/fleet_data.py", long=True),
    "bundle": Program("Host bundle with cold caches", "benchmarks/bundle.py", long=True),
    "log-archive": Program(
        "Log archive of PostgreSQL", "benchmarks/restore/log_archive.py", long=True
    ),
    "failover": Program("Failover of PostgreSQL", "benchmarks/failover.py", long=True),
    "lease-under-load": Program("Leases under load", "benchmarks/lease_under_load.py", long=True),
    # These stress tests add nothing to the results page. They fail if an invariant is violated.
    "kill-loops": Program("Recovery from killed processes", "benchmarks/kill_loops.py", long=True),
    "interruptions": Program("Changes under load", "benchmarks/interruptions.py", long=True),
    "rollouts": Program("Rollouts with faults", "benchmarks/rollouts.py", long=True),
    "large-rollout": Program(
        "Simulated rollouts of 1,000 members", "benchmarks/large/rollout.py", long=True
    ),
    "restore": Program("Restore on real hosts", "benchmarks/restore/real.py", long=True),
    "moments": Program(
        "Restore of simulated histories", "benchmarks/restore/simulated.py", long=True
    ),
    "depot-load": Program("Depot under load", "benchmarks/depot_load.py", long=True),
    "ring-simulated": Program("Simulated ring", "benchmarks/ring_sim.py", long=True),
    "ring-records": Program("Replicated records", "benchmarks/ring_records.py", long=True),
    "ring-flood": Program("Forged packets", "benchmarks/ring_flood.py", long=True),
    "ring-fuzz": Program("Invalid packets", "benchmarks/ring_fuzz.py", long=True),
}
