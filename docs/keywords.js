// The index terms of the manual: words that readers search for, which a section's heading lacks.
// search.js weighs them like the heading. A line names a page, or an anchor of that page and its terms.

const KEYWORDS = `
comparison
  when-to-choose-something-else: production ready, stable, use cases, alternatives, Windows support
  scaling-sharding-and-erasure-coding: expand capacity, replication factor, scale out, throughput
  replication-between-clusters: standby, site replication, federation, active-active
  other-raft-libraries: multi-raft groups, custom log storage, transport, gRPC, runtime
standalone
  a-single-s3-server: single node, local development, CI, MinIO alternative
  credentials: root user, root password
  create-buckets-at-startup: default buckets, init container
learning
  the-laboratory: visualization, animation, demo, playground
raft
  terms-and-elections: prevote, RequestVote, candidate, multiple leaders, old leader steps down, stale log wins, restriction
  log-replication-and-commit: consensus algorithm, acknowledge, wait for all followers, committed entry lost, respond to client
  commit-index-and-last-applied: commitIndex, lastApplied, nextIndex, matchIndex, difference, follower knows
  how-a-follower-catches-up: lagging, slow, offline, rejoin, prevLogIndex, batching, pipelining
  entries-from-previous-terms: noop, empty entry, figure 8, old term, current term, majority but not committed
  conflicting-logs-and-uncommitted-entries: leader crashes before commit, overwrite, truncate, diverge, roll back
  split-votes-and-random-timeouts: tie, simultaneous candidates, election fails, livelock
  persistent-state: stable storage, votedFor, currentTerm, volatile commit index, fsync, restart
  snapshots: purpose, InstallSnapshot, log grows forever
  membership-changes-and-joint-consensus: disjoint majorities, reconfiguration
guarantees
  durability-and-fsync: data loss, power outage, disable sync, partial upload
  read-consistency: linearizability, stale follower reads, ReadIndex, eventual, serializable, read-only query
  network-partitions-and-split-brain: CAP theorem, availability, isolated minority leader
  exactly-once-writes: duplicate requests, applied twice, idempotent, timeout, unknown outcome
  transactions: atomic batch, multiple keys, txn
  clock-skew: time drift, NTP, synchronization
first-cluster
  start-a-local-cluster: quick start, getting started, development, same machine, laptop, multiple servers on one host
  stop-or-reset-the-cluster: wipe, start from scratch
setup
  cluster-size-and-fault-tolerance: how many servers, odd or even number, quorum, high availability, HA
  why-three-servers-and-not-two: minimum, single standalone server, arbiter, witness, one down
  disk-and-memory-requirements: hardware, sizing, high RAM usage, OOM, leak, slow startup
  file-systems-and-multiple-disks: network volume, shared storage
  deploy-on-several-hosts: distributed setup, multiple machines
  run-as-a-systemd-service: daemon, background, boot
  move-the-data-directory: change storage location, path
  addresses-and-peer-discovery: bind, listen, advertise, NAT, DNS, hostname, IPv6, find other servers
  bootstrap: initial cluster, join flag, restart
  ports-and-firewall-rules: set or change IP and port
operations
  graceful-shutdown-and-rolling-restart: shut down or stop the whole cluster, reboot, maintenance
  add-or-replace-a-server: join existing cluster, new member, grow, scale up, failed, migrate
  remove-a-server: dead member, decommission, leave, shrink
  change-the-ip-address-of-a-server: hostname, peer URL, port
  transfer-leadership: force, choose or change the leader, preferred, priority, step down
  failover-and-election-timeouts: cross region, data center, datacenter, WAN, geo, latency, heartbeat tuning
  check-disk-usage: bucket or folder size, count files
  reclaim-disk-space: GC, garbage collection, defrag, compact, database size growing or increasing, delete, free
monitoring
  check-the-status-and-find-the-leader: which server is the current leader, log index, list members, replication lag
  health-checks: readiness and liveness probe, endpoint, partitioned follower
  prometheus-and-grafana: metrics, alerts, dashboard
  logs-and-log-levels: debug, verbose, JSON, rotation, syslog, structured format
  access-logs-and-client-ip-addresses: request logs, trace
security
  renew-certificates: expired, rotate, reload
  https: enable TLS, own certificate, Let's Encrypt, SAN, wildcard, switch from HTTP
  tokens: enable authentication, auth, login, users
  roles-and-permissions: RBAC, ACL, authorization, read-only user, namespaces, multiple databases
  limit-a-token-to-a-prefix: scope, multi-tenancy, isolate applications
  reset-a-lost-admin-token: forgot root password, locked out
  the-token-file: default credentials, require authentication
  removed-servers: rejoin, stolen disk
backups
  create-and-verify-a-backup: dump, export, online, copy the data directory, volume snapshot
  restore-a-backup: migrate or move data to another cluster, clone
archive
  enable-continuous-backups: automatic, periodic, scheduled, incremental, off-site
  recover-deleted-files: undelete, undo, accidentally, trash, extract a single key from a backup
recovery
  recover-from-quorum-loss: majority lost or down, force new single server cluster, rebuild, outage
  the-cluster-was-bootstrapped-twice: two separate clusters, merge
failures
  a-disk-is-full: no space left on device, ENOSPC, space exceeded
  repair-a-corrupted-log: recover server, WAL, CRC or checksum mismatch
  replace-a-lost-disk: failed drive, wiped or deleted data directory, rejoin
troubleshooting
  a-server-does-not-start-or-exits: startup fails, crash loop, power failure, address in use
  the-cluster-has-no-leader: election stuck, unavailable
  servers-cannot-connect-to-each-other: cluster ID mismatch, join fails, handshake, unreachable
  the-leader-changes-frequently: repeated elections, flapping, unstable, lost leadership, heartbeat
  writes-are-slow-or-time-out: performance tuning, latency, timeout, deadline exceeded
  a-client-gets-connection-refused: remote or external access, localhost
  a-client-does-not-trust-the-certificate: x509, unknown authority, self-signed
  an-s3-request-fails: access denied, signature does not match, mismatch, 403
limits
  the-file-store: maximum value or file size, number of keys, too large, minimum TTL
  http: maximum watches, connections
  cluster-limits: maximum cluster size, server ID
  s3: bucket name length, part size
  custom-state-machines: maximum command or entry size
client
  connect-to-a-cluster: multiple endpoints, client timeout, failover, server down, HTTPS_PROXY, reconnect
  read-a-range-or-an-earlier-version: previous value, old revision, history, partial download, resume
  copy-rename-or-delete-a-folder: move, recursive
  sync-a-directory: mirror, rsync
  import-existing-files: access directly on disk, migrate
  file-metadata: modification timestamp
http
  read-and-write-files-with-curl: REST, key value, append, check if exists, rename
  file-names: special characters, Unicode, slash, non-ASCII key
  content-type-and-other-attributes: custom metadata, MIME
  list-by-prefix-copy-and-bulk-delete: get all keys, objects in a bucket, range, pagination, sort order
  conditional-writes-compare-and-swap: CAS, create if not exists, optimistic, prevent concurrent overwrite
  watch-for-changes: subscribe, notification, events, prefix, key expires, WebSocket, long polling, SSE
  resume-a-watch: missed or lost events, reconnect
  detect-a-broken-watch: hangs, stuck, disconnect, keepalive
  when-the-history-is-gone: watch revision compacted
locks
  distributed-locks-and-leader-election: key TTL, lease, ephemeral, session, mutex, holder dies
  lock-guarantees: fairness, FIFO, force release, expires early or late
  fencing-tokens: lock held by two clients, pause, safety
  locks-over-http: acquire, trylock, non-blocking, timeout, renew, refresh, keepalive, unlock
s3
  access-keys: user, credentials, restrict to one bucket, IAM policy, multi-tenant
  regions-and-addressing: path style, virtual host, domain
  javascript-and-presigned-urls: temporary link
  mount-a-bucket-as-a-file-system: FUSE, s3fs
  unsupported-features: versioning, object lock, static website, SSE, KMS
  create-a-folder-in-a-bucket: check if exists
buckets
  make-a-bucket-public: anonymous download, permanent URL
  lifecycle-rules-expire-old-files-automatically: auto delete after days, TTL
  quotas: limit bucket size
programs
  choose-a-client: SDK, language, bindings
  async-rust: reuse client, thread safe, connection pool
embedding
  write-the-service: full example, key-value store, library, bootstrap in code
state-machines
  write-a-custom-state-machine: FSM, implement
  determinism: random numbers
  when-apply-fails: return error, validate, reject
  replay-after-a-restart: reapplied, applied again, side effects
  large-state: disk-based FSM, on-disk or persistent state machine, database, RocksDB, SQLite
  send-commands-and-queries: propose, forward to leader, read data, result, response, commit callback
  slow-apply-and-slow-snapshots: block writes
  ordering-and-results-of-proposals: wait until applied
nodes
  change-members-from-rust: dynamic membership, leader change notification or event
benchmarks
  a-large-store: memory per file
exploration
  exhaustive-exploration-model-checking: TLA+, formal verification
testing
  how-jangada-is-tested: Jepsen, correctness
kubernetes
  gitops-and-helm-template: cert-manager
glossary
  storage-terms: revision, version
`;

/** The terms by the URL of their section. */
window.keywords = new Map(
  KEYWORDS.split(/\n(?! )/).flatMap((block) => {
    const [page, ...lines] = block.split("\n  ");
    return lines.map((line) => `${page}.html#${line}`.split(": "));
  }),
);
