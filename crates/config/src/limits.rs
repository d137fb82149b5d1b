//! Fixed server limits and their rationale. Admission control rejects excess load before it reaches the state
//! machine.

use tollgate_sys::{crash::SOCKETS_MAX, memory_pool::REQUEST_MEMORY_BYTES_MIN};

/// Maximum size of a VoltDB login request or response.
pub const VOLT_LOGIN_BYTES_MAX: usize = 4096;

/// Maximum frame size on the VoltDB port.
pub use tollgate_schema::codec::frame::FRAME_BYTES_MAX;

/// Time limit for a large frame to arrive once memory is reserved for it.
pub const LARGE_FRAME_MAX_MS: u64 = 30_000;

/// Size of one socket read. The calls in a read form one batch for the executor.
pub const READ_BYTES: usize = 64 << 10;

/// Maximum number of consecutive socket reads that may fill the read buffer while the socket's calls still
/// run on the network thread. More full reads indicate a sustained backlog, so the executor threads take
/// over. For a short backlog, running the calls in place is cheaper than handing them to another core.
pub const FULL_READS_MAX: u32 = 2;

/// Number of waiting calls per running job at which another executor thread is woken.
pub const EXECUTOR_WAKE_CALLS: usize = 24;

/// Maximum in-flight calls per connection. At the limit, the server stops reading the socket to apply
/// backpressure. The value lets one pipelined connection keep the WAL busy during a slow sync.
pub const CONNECTION_CALLS_MAX: u32 = 64 << 10;

/// Maximum unsent response bytes per connection. At the limit, the server stops reading the socket.
pub const CONNECTION_REPLY_BYTES_MAX: usize = 32 << 20;

/// Time after which a client that does not read its responses is disconnected.
pub const REPLY_STALL_MAX_MS: u64 = 30_000;

/// Time limit for a new connection to log in or send its first HTTP request. It allows for a few
/// retransmissions on a slow link.
pub const LOGIN_MAX_MS: u64 = 10_000;

/// Default connection limit per port.
pub const CONNECTIONS_MAX: usize = 4_096;

/// Additional connections per port reserved for operators, health probes and metric scrapes. When all are in
/// use, the longest-idle reserved connection is closed to admit a new connection.
pub const OPERATOR_CONNECTIONS: usize = 16;

/// Maximum connections that are being sent a reject message. Further ones are closed without a message.
pub const REJECTING_CONNECTIONS_MAX: usize = 64;

/// Connections that a port may have open beyond `limits.connections`.
pub const EXTRA_CONNECTIONS: usize = OPERATOR_CONNECTIONS + REJECTING_CONNECTIONS_MAX;

/// Time limit for sending a reject message.
pub const REJECT_MESSAGE_MAX_MS: u64 = 1_000;

/// Idle time after which a VoltDB or Kafka connection can be evicted from a full port. It matches Kafka's
/// idle timeout, and the VoltDB Java client pings much more often.
pub const CLIENT_EVICTION_IDLE_MS: u64 = 600_000;

/// Idle time after which an HTTP connection can be evicted from a full port. HTTP clients expect idle
/// connections to be closed, so this time only has to exceed the gap between a busy client's requests.
pub const HTTP_EVICTION_IDLE_MS: u64 = 1_000;

/// Minimum interval between similar log messages about unauthenticated clients, to prevent log flooding.
pub const NOTICE_EVERY_MS: u64 = 10_000;

/// Maximum rows in a batch call. Each row is executed as a separate call.
pub const BATCH_CALLS_MAX: usize = 16 << 10;

/// Maximum batches in the executors' mailbox. A batch is at most [`READ_BYTES`] unless a request is larger.
pub const EXECUTOR_BATCHES_MAX: usize = 256;

/// Time for which a busy leader lets further jobs join a round before it sends the round to the log.
pub const BATCHING_DELAY_US: u64 = 300;

/// Number of threads that read rows from disk for parked calls.
pub const READ_AHEAD_THREADS: usize = 4;

/// Maximum size of unapplied entries at which a follower counts as caught up. A follower that is still
/// catching up stops reading from the leader above this size.
pub const FOLLOWER_BACKLOG_BYTES: usize = 8 << 20;

/// Maximum size of unapplied entries on a follower that is needed for the quorum. The limit is large because
/// applying a column change may rewrite an entire table, and entries accumulate in the meantime.
pub const FOLLOWER_BACKLOG_BYTES_MAX: usize = 1 << 30;

/// Size of queued entries at which a follower wakes its executors. Smaller amounts wait for the next tick.
pub const FOLLOWER_WAKE_BYTES: usize = 256 << 10;

/// Time that calls wait for a leader. After that, calls are rejected until one is elected.
pub const LEADER_WAIT_MAX_MS: u64 = 3_000;

/// Maximum frame size between nodes, enough for any WAL record. Memory is allocated as the bytes arrive.
pub const PEER_FRAME_BYTES_MAX: usize = (1 << 30) + (1 << 20);

/// Maximum bytes that a peer may send before it has identified itself.
pub const PEER_GREETING_BYTES_MAX: usize = 256 << 10;

/// Maximum size of a peer's response. Node statistics have one entry per table and partition.
pub const PEER_RESPONSE_BYTES_MAX: usize = 64 << 20;

/// Maximum authenticated connections on the peer port, excluding forwarded clients. Each peer opens a few.
pub const PEER_CONNECTIONS_MAX: usize = 256;

/// Maximum unauthenticated connections on the peer port. Each buffers at most a TLS handshake and a greeting.
pub const PEER_HANDSHAKES_MAX: usize = 128;

/// Maximum concurrent handshakes from one node to the leader. Without this limit, a node could exceed
/// `PEER_HANDSHAKES_MAX` on the leader, and its new handshakes would evict its earlier ones.
pub const PEER_DIALS_MAX: usize = 16;

/// Maximum bytes of forwarded calls that a follower retains per connection before it stops reading.
pub const FORWARDED_BYTES_MAX: usize = 8 << 20;

/// Time that a follower with a known leader waits for a forwarded request's outcome to appear in its log.
pub const RECEIPTS_WAIT_MAX_MS: u64 = 30_000;

/// Longest time that a request may have run on a lost leader and still be resubmitted to the new leader. The
/// limit applies to requests whose amount of work is not bounded in advance. If such a request ran longer, it
/// may have hung the old leader or exhausted its memory.
pub const RESUBMITTED_RUNTIME_MAX_MS: u64 = 1_000;

/// Maximum frames queued per peer connection. Further frames are dropped, and Raft retransmits them.
pub const PEER_FRAMES_WAITING_MAX: usize = 1024;

/// Maximum uncommitted rounds per node. A round is one log entry of transaction effects. All pending
/// rounds are made durable by the next WAL sync. At the limit, new calls miss that sync and wait for the one
/// after it.
pub const ROUNDS_IN_FLIGHT_MAX: usize = 24;

/// Maximum size of a Kafka request, including a producer's batches for all partitions.
pub const KAFKA_FRAME_BYTES_MAX: usize = 32 << 20;

/// Decompressed size of a Produce request after which its remaining batches are rejected.
pub const KAFKA_REQUEST_PLAIN_BYTES_MAX: usize = KAFKA_FRAME_BYTES_MAX;

/// The approximate memory of a partition without rows.
pub const EMPTY_PARTITION_BYTES: u64 = 2 << 20;

/// Memory limit for the calls and dead letters of one Produce request, regardless of the pool size.
pub const KAFKA_REQUEST_DECODED_BYTES_MAX: usize = 1 << 30;

/// Largest batch that the network thread decompresses itself. It equals the limit for uncompressed batches.
pub const KAFKA_INLINE_PLAIN_BYTES_MAX: usize = 1 << 20;

/// Maximum topics, partitions and groups in a request that the network thread handles itself.
pub const KAFKA_INLINE_ELEMENTS_MAX: usize = 512;

/// Maximum decompressed size of one record batch.
pub const KAFKA_PLAIN_BYTES_MAX: usize = 16 << 20;

/// Number of records that the network thread decodes before it yields to other sockets and timers. Requests
/// with more records are normally handed to the executor threads.
pub const KAFKA_RECORDS_PER_YIELD: u32 = 256;

/// Maximum in-flight requests per Kafka connection. At the limit, the server stops reading the socket.
pub const KAFKA_REQUESTS_MAX: usize = 64;

/// Range of throttle times sent to Kafka producers. A shorter pause is not worth requesting, and during a
/// longer pause the server's queue would run empty.
pub const KAFKA_THROTTLE_MS: std::ops::RangeInclusive<u64> = 10..=1_000;

/// Soft limit on the record bytes in one Fetch response. A batch is never truncated.
pub const KAFKA_FETCH_BYTES_MAX: usize = 8 << 20;

/// Maximum Kafka entries in one metrics response. Committed offsets come first, then groups, then topic end
/// offsets. Omitted entries are counted.
pub const KAFKA_LAGS_MAX: usize = 10_000;

/// Time limit for all members of a consumer group to join during a rebalance.
pub const GROUP_JOIN_MAX_MS: u64 = 600_000;

/// Time that a metrics request waits for the Kafka offsets and groups.
pub const KAFKA_LAGS_MAX_MS: u64 = 1_000;

/// Approximate time limit for a call that shares its thread with other calls. A longer call is rolled back
/// and restarted separately so that it does not block them.
pub const SHORT_CALL_MAX_MS: u64 = 10;

/// Runtime up to which a separately executed procedure is reclassified as short.
pub const SHORT_PROCEDURE_MAX_MS: u64 = 2;

/// Interval of an executor's background work, such as row expiry.
pub const EXECUTOR_TICK_MS: u64 = 50;

/// Maximum size of an HTTP request body.
pub const HTTP_BODY_BYTES_MAX: usize = 2 << 20;

/// Maximum events in one batch for a policy endpoint. A batch delays the later calls for its keys.
pub const HTTP_BATCH_EVENTS_MAX: usize = 1000;

/// Maximum values to tokenize in one request. The work runs on a thread that serves other connections.
pub const TOKEN_NUMBERS_MAX: usize = 1000;

/// Maximum bytes read and discarded from an oversized body so that the client receives the error response.
pub const HTTP_BODY_DROPPED_BYTES_MAX: usize = 16 << 20;

/// Time limit for receiving an HTTP request body.
pub const HTTP_BODY_MAX_MS: u64 = 10_000;

/// Time limit for receiving an HTTP request line and headers, measured from the first byte.
pub const HTTP_HEAD_MAX_MS: u64 = 10_000;

/// HTTP keep-alive timeout, similar to that of common clients.
pub const HTTP_IDLE_MAX_MS: u64 = 60_000;

/// Maximum size of an HTTP request line and headers.
pub const HTTP_HEAD_BYTES_MAX: usize = 64 << 10;

/// Maximum HTTP connections during recovery, when the node only reports its progress.
pub const RECOVERING_CONNECTIONS_MAX: usize = 64;
/// Chunk size for streaming a backup. The network thread serves calls between chunks.
pub const BACKUP_CHUNK_BYTES: usize = 128 << 10;

/// Maximum backup chunks queued for the network thread.
pub const BACKUP_CHUNKS_WAITING_MAX: usize = 4;

/// Maximum spans queued for the collector, about 400 bytes each. Excess spans are dropped to avoid blocking.
pub const SPANS_WAITING_MAX: usize = 8192;
/// Maximum spans per Kafka batch. Producers control sampling, and a span is larger than most records.
pub const SPANS_PER_BATCH_MAX: usize = 256;

/// The predicted wait above which a call is rejected as busy. The actual wait stays below one second even if
/// the prediction is off by half.
pub const QUEUE_WAIT_MAX_MS: u64 = 500;

/// The predicted wait above which a protocol with backpressure stops reading. It keeps the executors busy,
/// and lets other calls meet their deadlines during a bulk load.
pub const PACED_WAIT_MAX_MS: u64 = 20;

/// Time that a bulk request over HTTP waits for its turn before it is rejected as busy.
pub const BULK_WAIT_MAX_MS: u64 = 5_000;

/// Time that an HTTP call waits while the queue is at its memory limit before it is rejected as busy.
pub const QUEUE_MEMORY_WAIT_MAX_MS: u64 = 200;

/// Maximum length of an idempotency key.
pub const IDENTITY_BYTES_MAX: usize = 128;

/// Number of ad hoc queries that run at a time, unless they belong to different users. Each has its own
/// thread and competes with the executors for CPU. Planning has as many slots again.
pub const CONCURRENT_QUERIES_MAX: usize = 2;

/// Number of running queries up to which a user who has none may start one.
pub const CONCURRENT_USERS_MAX: usize = 16;

/// Maximum queued queries per user. Further ones are rejected as busy.
pub const QUERIES_WAITING_MAX: usize = 256;

/// Maximum queued queries of all users.
pub const ALL_QUERIES_WAITING_MAX: usize = 2_048;

/// Time limit for an ad hoc query whose caller sets no timeout, excluding the time it yields to other work.
pub const QUERY_MAX_MS: u64 = 10_000;

/// Time that `@Quiesce` waits for the WAL.
pub const QUIESCE_MAX_MS: u64 = 30_000;

/// Approximate memory limit for the sorts, groups, joins and result of a query on read snapshots.
pub const QUERY_BYTES_MAX: usize = 512 << 20;

/// Memory limit for a query that runs inside the partitions. A larger query restarts on read snapshots.
pub const LOOKUP_BYTES_MAX: usize = 8 << 20;

/// Maximum attempts for a SQL batch that conflicts with concurrent schema or row changes. A batch that has
/// already written data is not retried.
pub const SQL_ATTEMPTS_MAX: usize = 3;

/// Time for which a statement keeps running after its client has closed the sending side of the connection.
/// The client may still be waiting for the result. The time is short because usually the client has
/// disconnected, and other statements are waiting to run.
pub const QUERY_AFTER_HANG_UP_MAX_MS: u64 = 1_000;

/// Approximate number of history rows that a dashboard query snapshots at a time. Scanning such a slice takes
/// a few milliseconds and pins few pages, so calls rarely have to copy a pinned page before writing to it.
pub const QUERY_SLICE_ROWS: u64 = 200_000;

/// Maximum time that a query waits for its turn. Queries that snapshot one partition at a time take turns,
/// which limits copy-on-write overhead.
pub const QUERY_TURN_WAIT_MAX_MS: u64 = 1_000;

/// Maximum age of a read snapshot that is shared by queries that tolerate stale data.
pub const VIEW_AGE_MAX_MS: u64 = 1_000;

/// Maximum rows that ad hoc SQL scans inside the partitions (1 to 2 ms). A larger query restarts on read
/// snapshots. A write that searched a snapshot must recheck the rows that have changed since. If there are
/// more of those than this limit, the write repeats its search first.
pub const STATEMENT_SCAN_ROWS_MAX: usize = 20_000;

/// Maximum work, measured in rows, that a query without tables or the arguments of a CALL may do in a slot
/// for short work. A statement that needs more restarts in the queue for table scans.
pub const TABLELESS_QUERY_ROWS_MAX: usize = 500_000;

/// Maximum work, measured in rows, that an ad hoc write does inside its transaction, including its CHECK
/// constraints. This blocks other calls for up to 200 ms.
pub const TRANSACTION_SCAN_ROWS_MAX: usize = 2_000_000;

/// Maximum rows in an MCP query result, chosen to fit an AI assistant's context.
pub const MCP_RESULT_ROWS_MAX: usize = 1_000;
/// Approximate maximum size of an MCP query result.
pub const MCP_RESULT_BYTES_MAX: usize = 256 << 10;

/// Maximum rows returned by `@AdHoc` or a stream read.
pub const RESULT_ROWS_MAX: usize = 100_000;

/// Maximum size of a PostgreSQL client message, such as a query string or parameter values.
pub const POSTGRES_MESSAGE_BYTES_MAX: usize = 4 << 20;

/// Maximum size of a PostgreSQL message before authentication. PostgreSQL has the same limit.
pub const POSTGRES_STARTUP_BYTES_MAX: usize = 10_000;

/// Maximum length of a setting's value or of the name of a prepared statement, cursor or savepoint.
pub const POSTGRES_NAME_BYTES_MAX: usize = 256;

/// Maximum statements per message. They are split on the network thread.
pub const POSTGRES_STATEMENTS_MAX: usize = 1_000;

/// Maximum statements in an atomic batch of the extended query protocol.
pub const POSTGRES_BATCH_STATEMENTS_MAX: usize = 100_000;

/// Maximum memory for the buffered statements of a batch or the buffered rows of a COPY.
pub const POSTGRES_BATCH_BYTES_MAX: usize = 512 << 20;

/// Maximum total statements in the trial runs of one batch. Each run starts from the first statement.
pub const POSTGRES_TRIED_STATEMENTS_MAX: usize = 500_000;

/// Maximum size of one row of COPY data, enough for the largest row in hexadecimal.
pub const POSTGRES_COPY_ROW_BYTES_MAX: usize = 8 << 20;

/// Maximum total size of the rows that a bulk load stores in one transaction, across all partitions.
pub const BULK_LOAD_BYTES_MAX: usize = 256 << 20;

/// The same limit in a cluster, where replicating a larger log record could outlast the election timeout.
pub const CLUSTER_BULK_LOAD_BYTES_MAX: usize = 32 << 20;

/// Time that a bulk load gets in addition to [`QUERY_MAX_MS`]. Its size limit bounds its work.
pub const BULK_LOAD_EXTRA_MS: u64 = 50_000;

/// Maximum prepared statements per connection. Drivers typically cache 100 to 256.
pub const POSTGRES_PREPARED_MAX: usize = 1_000;

/// Maximum cursors and portals per connection.
pub const POSTGRES_PORTALS_MAX: usize = 64;

/// Maximum total size of the SQL and parameters in a connection's prepared statements and portals.
pub const POSTGRES_SESSION_BYTES_MAX: usize = 16 << 20;

/// Maximum unread rows in a connection's cursors when it opens another one.
pub const POSTGRES_UNREAD_ROWS_MAX: usize = 1_000_000;

/// Maximum savepoints per transaction block. Each holds a copy of the session's settings.
pub const POSTGRES_SAVEPOINTS_MAX: usize = 100;

/// Maximum length of a user or role name. It must fit the column that records who changed a rule.
pub const ACCOUNT_NAME_BYTES_MAX: usize = 128;

/// Minimum password length (PCI DSS 4, requirement 8.3.6).
pub const PASSWORD_CHARS_MIN: usize = 12;

/// Maximum password length. Hashing runs on a thread that serves other connections.
pub const PASSWORD_BYTES_MAX: usize = 1024;

/// Maximum number of users, roles and API keys combined. Every node reloads all of them on each change.
pub const ACCOUNTS_MAX: usize = 2_000;

/// Maximum roles per user, and maximum grants per role.
pub const GRANTS_MAX: usize = 200;

/// Maximum browser sessions. The session closest to expiry is evicted first.
pub const BROWSER_SESSIONS_MAX: usize = 2_000;

/// Maximum browser sessions per user, so that one user cannot evict the sessions of others.
pub const BROWSER_SESSIONS_PER_USER_MAX: usize = 20;

/// Maximum deployed or pulled rulesets recorded in a pack directory.
pub const PACK_BASES_MAX: usize = 500;

/// Maximum model files that one request loads for a pack: 16 for the active version and 16 for its shadow.
pub const PACK_MODEL_REFERENCES_MAX: usize = 32;

/// Maximum inactive pack versions whose parsed models are cached.
pub const RECENT_MODEL_SETS_MAX: usize = 4;

/// CPU time limit for the test cases of a deployment. Other deployments with tests wait for them.
pub const PACK_TESTS_MAX_MS: u64 = 20_000;

/// Maximum events and rows in the test cases of a deployment, which are held in the server's memory.
pub const PACK_TEST_STEPS_MAX: u64 = 100_000;

/// Maximum user names tracked for failed logins. Beyond it, the names of nonexistent users are dropped.
pub const LOGIN_NAMES_MAX: usize = 10_000;

/// Maximum addresses of successful logins remembered per user.
pub const LOGIN_ADDRESSES_MAX: usize = 256;

/// Duration of a failed login. It slows down password guessing and hides timing differences.
pub const LOGIN_FAILURE_DELAY_MS: u64 = 200;

/// Maximum audit events buffered while there is no leader. Further events are only counted.
pub const AUDIT_EVENTS_WAITING_MAX: usize = 10_000;

/// Maximum distinct audit events per kind, user and minute. Further events are only counted, so that an
/// attacker cannot flush older rows out of the audit log.
pub const AUDIT_DISTINCT_EVENTS_MAX: usize = 1_000;

const _: () = assert!(READ_BYTES <= FRAME_BYTES_MAX);
// A web page can make a browser send an HTTP or HTTPS request to any port. To reject such a request, its
// first four bytes must exceed the limit when they are read as a frame length. The first byte is 22 for a TLS
// handshake, and higher for an HTTP method.
const _: () = assert!(FRAME_BYTES_MAX < 22 << 24 && KAFKA_FRAME_BYTES_MAX <= FRAME_BYTES_MAX);
const _: () = assert!(HTTP_BODY_BYTES_MAX <= FRAME_BYTES_MAX);
const _: () = assert!(CONNECTION_REPLY_BYTES_MAX < FRAME_BYTES_MAX);
const _: () = assert!(FRAME_BYTES_MAX <= REQUEST_MEMORY_BYTES_MIN, "the largest frame must fit in memory");
const _: () = assert!(PEER_CONNECTIONS_MAX <= SOCKETS_MAX);
const _: () = assert!(ROUNDS_IN_FLIGHT_MAX >= 2, "the executor must be able to work during a WAL sync");
