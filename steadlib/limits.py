"""Limits and timeouts that several modules share.

Sizes are in bytes. Durations are in seconds and have the suffix `_S`.

The comments use these terms:

- A *metafile* is one of a package's metadata files.
- A ring replicates *records*, which are either *facts*, written by one host about itself, or
  *documents*, which any host can write.
- The *census* lists the members of each service group with their addresses and health.
"""

from __future__ import annotations

from typing import Final

KIB: Final = 1024
MIB: Final = 1024 * KIB
GIB: Final = 1024 * MIB

# --- Files and streams
# The copy buffer size. It is large enough for kernel read-ahead, and small relative to Stead's
# memory budget.
COPY_CHUNK_SIZE: Final = 256 * KIB

# --- Depot client
# The number of concurrent dependency downloads. This keeps the link busy with small packages
# without overloading the server.
DOWNLOAD_PARALLEL: Final = 4
# A download is aborted if it averages fewer bytes per second over DOWNLOAD_WINDOW_S.
DOWNLOAD_RATE_MIN: Final = 1 * KIB
DOWNLOAD_WINDOW_S: Final = 60.0  # This window is longer than any stall that TCP recovers from.
# The size of a JSON response. A package's manifest and configuration fit many times over.
DEPOT_RESPONSE_MAX: Final = 4 * MIB
DEPOT_KEY_MAX: Final = 4 * KIB  # A key's text is under 300 bytes.
DEPOT_PAGES_MAX: Final = 2000  # At 50 rows per page, this allows 100,000 releases of one package.
PIPELINE_RELEASES: Final = 10  # The number of a package's releases that the pipeline view shows.
# The maximum per response, because the depot verifies the attestations of each release.
PIPELINE_RELEASES_MAX: Final = 20
# How long a report of running releases stays valid. Reports are renewed daily, but a site may be
# offline.
RUNNING_REPORT_S: Final = 7 * 86_400.0
# The combined timeout for DNS, TCP and TLS. A slower host is considered down.
DEPOT_CONNECT_S: Final = 10.0
# The timeout between two reads. A busy depot verifies a large upload in less time.
DEPOT_READ_S: Final = 60.0

# --- Builder
# The size of plan.toml, default.toml or plan.sh. This is hundreds of times the size of a long plan.
PLAN_MAX: Final = 256 * KIB
# The number of files in a plan directory, so that `pkg build /` fails quickly with a message.
PLAN_FILES_MAX: Final = 100_000
LOCK_FILE_MAX: Final = 32 * MIB  # The largest real lock files are about 2 MB.
# The timeout for one build step. Compiling a browser takes about two hours on eight cores.
STEP_DEADLINE_S: Final = 6 * 3600.0
# The delay between SIGTERM and SIGKILL for an interrupted step, during which do_after_failure runs.
STEP_KILL_S: Final = 10.0
# The timeout for reading the variables of a plan.sh, which executes its top-level code.
PLAN_SH_EVAL_S: Final = 30.0

# --- Packages: keys, signature headers, TOML and network messages
# A key file is under 400 bytes. The rest allows for comments that other tools add after the fourth
# line.
KEY_TEXT_MAX: Final = 4 * KIB
# With the revision and `.box.key`, a key name must fit in a file name of 255 characters.
KEY_NAME_MAX: Final = 231
# The size of a signature header line. The key name takes up to 246 bytes, and the signature 172.
HEADER_LINE_MAX: Final = 512
# The size of a signed file. Anything larger is assumed to be an endless stream.
PAYLOAD_MAX: Final = 16 * GIB
# The size of a TOML document. The largest default.toml in Habitat's core plans is under 40 KiB.
TOML_MAX: Final = 256 * KIB
# The size of a host backup, which holds keys and all ring documents (RING_DOCUMENTS_BYTES) in
# base64.
HOST_FILE_MAX: Final = 128 * MIB
# The size of a message. This fits a full state exchange for 10,000 members.
WIRE_MAX: Final = 4 * MIB

# The total size of a package's attestations. An application with 5,000 dependencies needs 4 MiB.
ATTESTATIONS_MAX: Final = 32 * MIB

# --- Packages: archives and the installed tree
# The compression ratio is checked only above this unpacked size, because a small package may
# consist entirely of spaces.
ARCHIVE_RATIO_THRESHOLD: Final = 16 * MIB
# The size of a member name or link target. It stays below PATH_MAX with any root.
ARCHIVE_PATH_MAX: Final = 1024
# The size of a path component that ext4, XFS and Btrfs can store.
ARCHIVE_COMPONENT_MAX: Final = 255
# The number of path components. Each holds a directory open during extraction. node_modules reaches
# 40.
ARCHIVE_DEPTH_MAX: Final = 64
# The size of a pax header, with room for a path and a link of 1 KiB each and for unknown keys.
ARCHIVE_PAX_MAX: Final = 64 * KIB
# The size of one metafile. TDEPS takes 100 KiB for 2,000 packages, and MANIFEST includes the whole
# plan.
METAFILE_MAX: Final = 1 * MIB
# The total size of a package's metafiles, which are read into memory.
METAFILES_MAX: Final = 8 * MIB
# The size of the signed list of file hashes, which has up to ARCHIVE_MEMBERS_MAX lines of 320
# bytes.
FILES_LIST_MAX: Final = 64 * MIB

# --- Holder
# sockaddr_un holds 108 bytes including the NUL. Longer paths are accessed through /proc/self/fd.
UNIX_SOCKET_PATH_MAX: Final = 107
# This exceeds the slowest legitimate reply, which is an exec and an fsync on a disk that has to
# spin up.
HOLDER_REPLY_S: Final = 30.0
# The descriptor of the first socket passed to a service, as in sd_listen_fds(3).
FIRST_LISTEN_FD: Final = 3
LISTEN_MAX: Final = 7  # The number of passed sockets, which use descriptors 3 to 9.
# Each service needs three descriptors, and a fourth until it reports readiness. The usual soft
# limit is 1,024.
HOLDER_SERVICES_MAX: Final = 300
# The default limit on a service's processes and threads. It stops a fork bomb but allows large
# services.
SERVICE_PIDS_MAX: Final = 8192
# A supervisor that has lost its holder or requested shutdown is killed unless it exits within this
# time.
SUPERVISOR_EXIT_TIMEOUT_S: Final = 5.0
LOG_KEEP: Final = 50 * MIB  # The total size of a log and its rotated files.
LOG_KEEP_MIN: Final = 1 * MIB  # The smallest configurable log size. Each file gets a quarter of it.
# The average log rate of one service in bytes per second, or about 40,000 lines.
LOG_RATE: Final = 4 * MIB
# The highest descriptor number for readiness notification. Services choose 3, and the usual limit
# is 1,024.
READY_FD_MAX: Final = 255
LOG_LINE_MAX: Final = 16 * KIB  # Longer lines are split, because log readers buffer whole lines.
# The output that the kernel buffers while no holder is running. It is smaller for many services
# without root (see holder/log_writer.py).
LOG_PIPE_SIZE: Final = 1 * MIB

# --- Supervisor
# The number of consecutive failures that count as a crash loop. One or two can be chance.
CRASH_LOOP_FAILURES: Final = 3
# The uptime after which the failure count is reset. Habitat uses the same value.
BACKOFF_COOLDOWN_S: Final = 300.0
# The time a new process has to become ready. A slower service can raise it in service.toml.
READY_DEADLINE_S: Final = 60.0
READY_INTERVAL_S: Final = 0.5  # The interval between readiness probes.
# The shortest probe interval. A shorter one would keep a CPU core busy.
PROBE_INTERVAL_MIN_S: Final = 0.05
# The timeout of an HTTP or TCP check. A timeout gives the result "unknown", which counts as a
# failure.
HEALTH_TIMEOUT_S: Final = 5.0
# The number of consecutive failures that make a service unhealthy, so that one lost packet is not
# an outage.
HEALTH_FAILURES: Final = 3
# The number of consecutive successes that make it healthy again. A flapping service can require
# more in its plan.
HEALTH_SUCCESSES: Final = 1
# How often the clock is read while waiting for a deadline, to detect a stall (a period in which the
# supervisor did not run). At most this much of a stall counts against the deadline.
STALL_POLL_S: Final = 1.0
# The minimum time left before a deadline after a stall, which is enough for one probe.
STALL_GRACE_S: Final = HEALTH_TIMEOUT_S
# The delay between the shutdown signal and SIGKILL. It fits ordinary requests and background tasks,
# and servers such as Gunicorn, Puma and Sidekiq give up their work within it.
SHUTDOWN_TIMEOUT_S: Final = 30.0
# How long a planned stop waits for running jobs. The command then fails, and stops nothing.
JOB_WAIT_S: Final = 300.0
# The default limit on the time between leaving the census and the shutdown signal. It matches the
# timeout of the pre-stop hook.
DRAIN_TIMEOUT_S: Final = 60.0
DRAIN_MAX_S: Final = 86_400.0  # A larger value is assumed to be a typo.
BALANCER_TIMEOUT_S: Final = 30.0  # The timeout of one request to a load balancer.
KILL_RETRY_S: Final = 5.0  # The interval between SIGKILLs to a process that is stuck in the kernel.
# How long each hook may run before its process group is killed.
HOOK_TIMEOUTS_S: Final[dict[str, float]] = {
    "install": 600.0,  # This hook may compile or download.
    "post-run": 60.0,
    "ready": 10.0,
    "health-check": 10.0,
    "reconfigure": 60.0,
    "file-updated": 60.0,
    "suitability": 10.0,
    "lb-in": 30.0,  # Enough for one or two API calls, like BALANCER_TIMEOUT_S.
    "lb-out": 30.0,
    "pre-stop": 60.0,  # This hook may drain connections.
    "drained": 10.0,  # This hook is polled repeatedly.
    "post-stop": 60.0,
}
HOOK_LOG_KEEP: Final = 8 * MIB  # The total size of a hook's log and its rotated files.
# A job interval of more than a year is assumed to be a typo.
JOB_EVERY_MAX_S: Final = 366 * 86_400.0
# The tolerated clock skew. A stored time further in the future came from a faulty clock.
CLOCK_SKEW_S: Final = 60.0
# The exit codes of `run-once`, which match those of docker, env and timeout.
JOB_NOT_RUN = 126
JOB_NO_RESULT = 125
JOB_TIMED_OUT = 124
# The number of services per host. The files of each service are polled every second.
SERVICES_MAX: Final = 256
SPEC_MAX: Final = 64 * KIB  # The size of a spec file.
TEMPLATES_MAX: Final = 1000  # The number of templates per package.
# The interval for polling the depot, as in Habitat. A network preset can override it.
UPDATE_PERIOD_S: Final = 60.0
UPDATE_PERIOD_MIN_S: Final = 1.0  # A shorter interval would overload the depot.
# The jitter as a fraction of the interval, so that a hundred hosts do not poll at once.
UPDATE_JITTER: Final = 0.2
# The initial and maximum delay before a failed channel request is retried. Only one host per group
# sends these requests.
CHANNEL_RETRY_S: Final = (1.0, 30.0)
# The size of a group's configuration. This is Habitat's limit, and gossip can carry it.
GROUP_CONFIG_MAX: Final = 64 * KIB
# The size of a control request, which must fit a group file and its envelope.
CONTROL_FRAME_MAX: Final = 192 * KIB
# The size of a control reply, which must fit the status and decisions of every service.
CONTROL_REPLY_MAX: Final = 4 * MIB
CONTROL_REQUEST_S: Final = 5.0  # The timeout for receiving a complete request.
# How long a command waits for its result. This covers a start deadline followed by a stop.
COMMAND_WAIT_S: Final = 120.0
FLEET_WAIT_S: Final = 600.0  # A fleet's hosts download packages, and then restart in turns.
# The size at which the decision journal is rotated. One older file is kept.
JOURNAL_MAX: Final = 4 * MIB
# The timeout for stopping all services at shutdown. It is below the holder's HOLDER_STOP_S.
STOP_ALL_TIMEOUT_S: Final = 90.0
# How much of the end of a log is searched for the reason for a failure.
LOG_TAIL_BYTES: Final = 16 * KIB
LOG_QUOTE_CHARS: Final = 160  # The number of characters quoted from each log line.
LOG_QUOTE_LINES: Final = 3  # The number of log lines quoted, which must fit in a status line.

# --- Ring
# The size of an encrypted datagram. It avoids fragmentation on Ethernet, VPN and cloud networks.
DATAGRAM_MAX: Final = 1400
# The size of a stream frame, which must fit the largest file and its envelope.
RING_FRAME_MAX: Final = 256 * KIB
# The number of ring keys on a host. One key encrypts and four more still decrypt. This allows for a
# rotation in progress and another that was never finished.
RING_KEYS_MAX: Final = 5
RING_NAME_MAX: Final = 253  # The number of characters of a host name in an announcement.
# The limit for the ring's counters, such as document revisions and incarnations, which order the
# reports about a member. It fits easily in 64 bits and cannot be reached by counting.
RING_GENERATION_MAX: Final = 1 << 62
# The body size of a fact, which is what a member publishes about one service, including exports.
RING_FACT_MAX: Final = 8 * KIB
# The number of live facts per member, covering its services, its part in their rollouts, its host
# and its keys.
RING_FACTS: Final = 2 * HOLDER_SERVICES_MAX + 2
# The number of fact keys per member, including withdrawn ones. A member discards its withdrawn keys
# before they reach half of this limit (see fact_tombstones.py).
RING_FACT_KEYS: Final = 1000
# The total size of a ring's facts. In a ring of RING_DESIGN_HOSTS, each host gets 52 KiB, enough
# for about 35 services and their rollouts.
RING_FACTS_BYTES: Final = 256 * MIB
# The body size of a group's configuration, which is GROUP_CONFIG_MAX plus author, time and reason.
RING_CONFIG_MAX: Final = 66 * KIB
# The certificates that verify the server of a CA. This holds several, and fits in a ring document.
TRUST_MAX: Final = 32 * KIB
# The current configuration version and ten earlier ones are kept for rollbacks.
RING_CONFIG_KEPT: Final = 11
# The body size of a group file, which is GROUP_FILE_MAX plus author and time. It fits in one frame.
RING_FILE_MAX: Final = 130 * KIB
# The body size of a document that records who removed a member and why.
RING_NOTE_MAX: Final = 1 * KIB
RING_PROOF_MAX: Final = 6 * KIB  # A document's proof holds up to two signatures by RSA keys.
RING_DOCUMENTS_BYTES: Final = 64 * MIB  # The total size of all documents and their histories.
# The largest allowed jump in a document's revision, so that reaching the maximum takes a billion
# steps.
RING_REVISION_STEP: Final = 1 << 32
# The number of records fetched over one stream. Their keys fit in one frame.
RING_FETCH_KEYS: Final = 256
# The number of characters in a record's key, which holds a group, a file name and fixed labels.
RING_KEY_TEXT_MAX: Final = 512
# A warning is issued after this long without any response. DNS lookups and two periods of the wan
# preset take less.
RING_ISOLATION_WARNING_S: Final = 10.0
RING_BACKLOG: Final = 64  # The number of connections that may wait to be accepted.
RING_CONNECT_S: Final = 3.0  # The connection timeout, which assumes a working network.
DISCOVERY_INTERVAL_S: Final = (
    30.0  # The interval between DNS queries. DNS records have longer TTLs.
)
# The timeout for one name, which allows two attempts by a typical resolver.
DISCOVERY_NAME_S: Final = 10.0
DISCOVERY_NAMES_AT_ONCE: Final = 8  # The number of concurrent lookups. Each uses a thread.
# The timeout for all names of one source. The next round starts with the unresolved names.
DISCOVERY_ROUND_S: Final = 30.0
# The number of addresses used per name. This allows a record that lists all hosts of a ring, and
# limits the effect of a forged one.
DISCOVERY_NAME_ADDRESSES: Final = 64
# The number of peers per watched file, SRV record or network. One responding peer is enough.
DISCOVERY_PEERS_MAX: Final = 1024

# --- Ring: members
# The number of entries in the member table, including dead members. Each takes a few kilobytes, and
# full membership views do not scale further.
RING_MEMBERS_MAX: Final = 10_000
# The number of pending join requests that are tracked. This covers a watched file that lists every
# host of a small ring.
RING_JOINS_MAX: Final = 64
RING_STREAMS_MAX: Final = 8  # The number of concurrent streams in each direction.
# The inactivity timeout of a stream, which allows for a few retransmissions.
RING_STREAM_IDLE_TIMEOUT_S: Final = 10.0

# --- Ring: admission of new hosts
# The size of a message, which must fit a signed instance identity document or a signed request with
# a session token.
JOIN_FRAME_MAX: Final = 24 * KIB
# The timeout of the exchange, which includes a call to AWS and two gossip rounds.
JOIN_EXCHANGE_TIMEOUT_S: Final = 30.0
# The size of the join rules file. The AWS certificate for each region takes 1.5 KB.
JOIN_RULES_BYTES: Final = 60 * KIB
JOIN_TOKEN_MAX_S: Final = 90 * 86_400.0

# --- Gateway
OPERATOR_TOKEN_MAX_S: Final = 366 * 86_400.0

# The number of concurrent connections, including handshakes. This suffices for a few scrapers and
# users, each of which may hold a response of several MiB.
GATEWAY_CONNECTIONS: Final = 64
# The number of characters in a departure reason, which is one line in every member's journal.
DEPARTURE_REASON_MAX: Final = 200

# --- Service groups: shared configuration, files and service status
# The size of a file for a group's services. Habitat allows 64 KiB.
GROUP_FILE_MAX: Final = 128 * KIB
# The number of characters in a document's author, which is a login name and a host name.
GROUP_AUTHOR_MAX: Final = 256
# The number of characters in a document's reason, which is a line or two in its history.
GROUP_REASON_MAX: Final = 500
# The duration of a lease, which is renewed halfway through. A lost leader is replaced within half a
# minute.
LEASE_S: Final = 20.0
# This tolerates seven missing electors. More electors only make a majority slower to reach.
LEASE_ELECTORS_MAX: Final = 15
# The number of alarms in a rollout policy. One API call reads them, and one ring fact holds their
# states.
ROLLOUT_ALARMS_MAX: Final = 10
# The number of characters in a CloudWatch alarm's name, and in the reason for its state.
ROLLOUT_ALARM_TEXT_MAX: Final = 255
# The number of reachable members in a group that uses rollouts. Every host in the ring receives
# each step of each member.
ROLLOUT_MEMBERS_MAX: Final = 1024
# The same limit including unreachable members. Their IDs take half of RING_CONFIG_MAX.
ROLLOUT_ROSTER_MAX: Final = 2 * ROLLOUT_MEMBERS_MAX
# The number of members up to which a rollout's document is not compressed. It is also the largest
# count in a policy.
ROLLOUT_UNPACKED_MEMBERS_MAX: Final = 256
# The size of a reason in a report or a command, which is a sentence and the last line of a log.
ROLLOUT_REASON_MAX: Final = 300
# The number of members whose full reasons are kept in the document of a finished rollout.
ROLLOUT_REASONS_KEPT: Final = 16
ROLLOUT_MEMBERS_SHOWN: Final = 10  # The number of members named in one message about a rollout.
ROLLOUT_ID_MAX: Final = 32  # The number of characters in a rollout ID.
# The polling intervals while a member's part in a rollout is active and inactive. Incoming updates
# are handled immediately.
ROLLOUT_POLL_S: Final = (0.1, 1.0)
# The minimum number of passed health checks before a member is done. A single pass may be chance.
ROLLOUT_MIN_PASSED_CHECKS: Final = 3
# The polling interval for rollouts of groups that have no member on this host.
ROLLOUT_OBSERVER_POLL_S: Final = 10.0
# The number of rollouts that a new rollout remembers having superseded, one after another. Failures
# that members reported for them also count against the new rollout.
ROLLOUT_SUPERSEDED_MAX: Final = 8
# The interval between a member's attempts to write a shared document.
ROLLOUT_WRITE_RETRY_S: Final = 2.0
ROLLOUT_QUARANTINE_MAX: Final = 16  # The number of bad releases remembered per group.
# The window for rollout restores. A fault may take a week to be noticed.
HISTORY_RETENTION_S: Final = 7 * 86_400.0
# The number of groups with a stored history, which is a quarter of RING_DOCUMENTS.
HISTORY_GROUPS: Final = 500
# The interval for polling for changes. It is much shorter than the time that it takes to write
# the ROLLOUT_REVISIONS_KEPT revisions that the ring keeps of a rollout.
HISTORY_POLL_S: Final = 2.0
RESTORE_POLL_S: Final = 0.25  # The polling interval during a restore.
# The number of characters in a reason that a member publishes. A fact has only 8 KiB, and exports
# take priority.
FACT_REASON_MAX: Final = 300
FACT_NAME_MAX: Final = 253  # The number of characters in a host name, an address or an export name.
# How long to wait for other members after startup. Joining and syncing take less than a second.
INITIAL_SYNC_WAIT_S: Final = 5.0
# How long a service that has never run on this host waits for the ring. A throttled AWS call takes
# half of this.
FIRST_JOIN_WAIT_S: Final = 60.0

# --- Servers: depot and gateway
# The TLS handshake timeout. It allows several intercontinental round trips and a lost packet.
TLS_HANDSHAKE_TIMEOUT_S: Final = 10.0
# The size of the request line or of one header field, as in common web servers.
HTTP_HEADER_LINE_MAX: Final = 8190
# The time from connecting until the request headers are complete. This defends against Slowloris
# attacks.
HEADER_TIMEOUT_S: Final = 15.0
# The idle connection timeout. By default, nginx and AWS keep their side open for 60 s, and Google's
# load balancer for 600 s.
KEEPALIVE_S: Final = 620.0
# The idle time guaranteed to every connection, however many there are. It exceeds the pauses during
# an installation.
IDLE_GUARANTEED_S: Final = 15.0
# The number of connections that may stay idle for longer. This is a quarter of the default 1,024
# descriptors.
IDLE_CONNECTIONS_MAX: Final = 256
# The kernel closes a connection whose client reads nothing for this long. A proxy with a slow
# client still reads some data.
CLIENT_READ_TIMEOUT_S: Final = 120.0
DOWNLOAD_GRACE_S: Final = 60.0  # The time allowed in addition to a transfer at the minimum rate.
SERVER_DOWNLOAD_RATE_MIN: Final = 4 * KIB  # The minimum average rate in bytes per second.

# --- Depot server
TOKEN_LIFE_MAX_S: Final = 10 * 31_536_000  # Ten years.
# The number of valid tokens that an account may create over HTTP, so that a runaway program cannot
# fill the catalog.
TOKENS_MAX: Final = 200
SESSION_S: Final = 12 * 3600  # A browser session lasts a working day.
LOGIN_CODE_S: Final = 600.0  # The time a user has to switch to the browser and sign in.
# The number of login codes per address, which allows for an office behind one address.
LOGIN_CODES_PER_ADDRESS: Final = 50
ROLE_TOKEN_S: Final = 3600  # The token lifetime for a host that authenticated with its AWS role.
# The time before the minimum rate is enforced. It allows for slow starts and buffering proxies.
UPLOAD_GRACE_S: Final = 30.0
# The minimum average rate in bytes per second, because each upload occupies a slot.
UPLOAD_RATE_MIN: Final = 4 * KIB
UPLOAD_READ_TIMEOUT_S: Final = 30.0  # The timeout between two reads.
# The number of concurrent uploads. Each uses a file and twice UPLOAD_BATCH_BYTES of memory.
CONCURRENT_UPLOADS_MAX: Final = 100
# The size of a JSON request body. Stead's own requests contain little more than a name.
REQUEST_TEXT_MAX: Final = 64 * KIB
# The number of attestations and channel states over 1 MiB that are received at once. Each is held
# in memory up to three times.
CONCURRENT_LARGE_BODIES_MAX: Final = 2
# The number of rows in an unpaginated list, or about 1.5 MiB of JSON.
UNPAGINATED_ROWS_MAX: Final = 10_000
SEARCH_TERMS_MAX: Final = 8  # The number of words in a search. Each requires an index range scan.
CHANNEL_STATE_MAX: Final = 8 * MIB  # This fits a signed channel state of about 60,000 releases.
# The lifetime of a presigned object store URL. Clients use it immediately, and anyone who has it
# can download.
DOWNLOAD_URL_S: Final = 60.0
# The number of cached blob verifications, at about 300 bytes each.
VERIFIED_BLOBS_MAX: Final = 10_000
# The time until a blob is hashed again, which limits how long bit rot goes undetected.
BLOB_REVERIFY_S: Final = 3600.0
# Downloads up to this size are read and sent in one piece, because they fit in the socket buffer.
SMALL_FILE_MAX: Final = 64 * KIB
# The long-poll timeout for channel changes. Most proxies abort longer requests.
CHANNEL_WAIT_MAX_S: Final = 60.0
# The time spent draining a rejected request's body, so that the client sees the response.
REFUSED_BODY_S: Final = 10.0
SHUTDOWN_S: Final = 30.0  # The time for in-flight requests to finish when the server stops.
# The admin socket timeout, which allows for a server that is starting, stopping or checking its
# catalog.
ADMIN_SOCKET_TIMEOUT_S: Final = 10.0
LOGGED_PATH_MAX: Final = 512  # The number of characters of a request path that are logged.
# The space reserved for the catalog's log and a checkpoint when uploads have filled the disk.
DISK_RESERVE: Final = 16 * MIB
# The age at which a blob without a package counts as orphaned. No upload takes this long between
# linking its blob and committing.
ORPHAN_AGE_S: Final = 24 * 3600.0
# The time after which an object store has either executed or lost a delete request.
OBJECT_DELETE_TIMEOUT_S: Final = 120.0

# --- AWS
AWS_READ_TIMEOUT_S: Final = 20.0
EC2_TICK_S: Final = 2.0  # The interval for checking whether this host has lost all its peers.
NOTIFY_POLL_S: Final = 2.0  # The polling interval for ring events.
# Events with the same name are duplicates within this window, because hosts notice an event at
# different times.
NOTIFY_DEDUP_WINDOW_S: Final = 120.0
HOST_WATCH_S: Final = 15.0  # The interval for checking the disks, the memory and the clock.
EVENTS_SHOWN: Final = 1000  # The number of events in one response.
NOTIFY_KEPT_S: Final = 3600.0  # How long an event waits for a host that can send it.

# --- Templates
# The size of a template's source. The largest in Habitat's core plans is 90 KiB.
TEMPLATE_MAX: Final = 1 * MIB
# The nesting depth of a value that a template serializes. No real configuration is deeper.
TEMPLATE_DATA_DEPTH: Final = 64

# --- Configuration
SECRET_MAX: Final = 64 * KIB  # The limit of AWS Secrets Manager.
CONFIG_DEPTH: Final = 30  # The nesting depth of tables. Habitat uses the same limit when merging.

# --- Metrics
# The size of one sample of all subjects, which are SERVICES_MAX services and 56 groups known only
# to the reverse proxy.
METRICS_ROW_MAX: Final = 16 * KIB

# --- Package checks
CHECK_FILE_MAX: Final = 256 * KIB  # The size of one check file.

# --- Requests to a supervisor
DURATION_MAX_S: Final = 10_000_000  # The longest duration in seconds, which is almost four months.
