//! Every bound of the server, with its reason. Overload is refused at the door, never inside the state
//! machine.

pub use tollgate_engine::limits::*;
use tollgate_sys::{crash::SOCKETS_MAX, memory_pool::REQUEST_MEMORY_BYTES_MIN};

/// Maximum size of a VoltDB login request or response.
pub const VOLT_LOGIN_BYTES_MAX: usize = 4096;

/// Bytes of a frame of the Volt port.
pub use tollgate_schema::codec::frame::FRAME_BYTES_MAX;

/// Time limit for a large frame to arrive once memory is reserved for it.
pub const LARGE_FRAME_MAX_MS: u64 = 30_000;

/// Read from a socket in one go; what one read holds becomes one batch for the executor.
pub const READ_BYTES: usize = 64 << 10;

/// Reads from one socket in a row that fill the buffer and still run on the net thread. After that there is
/// more than it gets done: the executors' own threads take over. Handing calls to another core costs more
/// than a short backlog.
pub const FULL_READS_MAX: u32 = 2;

/// Calls that wait for an executor and are worth a wake-up of its own thread: fewer are done by whoever
/// brought them.
pub const CALLS_WORTH_A_WAKE: usize = 24;

/// Calls of one connection that wait for their reply. Then its socket is not read any more: the peer feels
/// TCP push back. Large enough that one pipelined connection keeps the log busy through a slow sync.
pub const CONNECTION_CALLS_MAX: u32 = 64 << 10;

/// Reply bytes of one connection that its peer has not taken yet. Then its socket is not read any more.
pub const CONNECTION_REPLY_BYTES_MAX: usize = 32 << 20;

/// A peer that takes no reply byte for this long is disconnected.
pub const REPLY_STALL_MAX_MS: u64 = 30_000;

/// A connection that has not logged in by then is closed, and so is one whose first request over HTTP is not
/// there: long enough for a slow line that loses a packet or two, and all that a silent peer gets.
pub const LOGIN_MAX_MS: u64 = 10_000;

/// Connections over each port, unless the config says otherwise.
pub const CONNECTIONS_MAX: usize = 4_096;

/// Connections over each port beyond those: for operators, who have to get in when nobody else does. A few
/// people, probes and scrapes at a time; the next one takes the place of the one that was silent longest.
pub const OPERATOR_CONNECTIONS: usize = 16;

/// Connections that are being told that there is no place for them; beyond these, nobody is told.
pub const FAREWELLS_MAX: usize = 64;

/// Connections that a port may have open beyond `limits.connections`.
pub const EXTRA_CONNECTIONS: usize = OPERATOR_CONNECTIONS + FAREWELLS_MAX;

/// How long that may take.
pub const FAREWELL_MAX_MS: u64 = 1_000;

/// A caller over the Volt or the Kafka port that was silent for so long gives way when all places are taken:
/// Kafka's own brokers hang up then, and VoltDB's Java client asks for a sign of life much sooner.
pub const CALLER_SILENCE_MS: u64 = 600_000;

/// The same over HTTP, where clients expect it: long enough for the next request of a busy one.
pub const HTTP_SILENCE_MS: u64 = 1_000;

/// Lines of the log about strangers: one of a kind in this time, for they can cause as many as they like.
pub const NOTICE_EVERY_MS: u64 = 10_000;

/// Rows of a batch call, each a call of its own.
pub const BATCH_CALLS_MAX: usize = 16 << 10;

/// Batches waiting for an executor. A batch is at most [`READ_BYTES`] unless a single request is larger.
pub const EXECUTOR_BATCHES_MAX: usize = 256;

/// Inputs an executor takes before it cuts blocks: bounds the time a reply waits for its neighbours.
pub const INPUTS_PER_LOOP_MAX: usize = 64;

/// Calls an executor runs before it cuts blocks, but for the batch at hand: the same bound, for many small
/// batches.
pub const CALLS_PER_LOOP_MAX: usize = 768;

/// News of the log that an executor takes before it looks at its inputs.
pub const NEWS_PER_LOOP_MAX: usize = 16;

/// A follower has caught up while no more entries than this wait for its executors. One that catches up reads
/// no more from its leader meanwhile.
pub const FOLLOWER_BACKLOG_BYTES: usize = 8 << 20;

/// A follower that commits depend on reads on up to this: it may be writing a whole table anew for a column.
pub const FOLLOWER_BACKLOG_BYTES_MAX: usize = 1 << 30;

/// A follower's executors are woken for so many bytes of entries; less waits for their next tick.
pub const FOLLOWER_BYTES_WORTH_A_WAKE: usize = 256 << 10;

/// Calls wait so long for a cluster to have a leader again; then they are refused until it has one.
pub const LEADER_WAIT_MAX_MS: u64 = 3_000;

/// A frame between nodes: a record of the log fits. Memory is taken as its bytes arrive.
pub const PEER_FRAME_BYTES_MAX: usize = (1 << 30) + (1 << 20);

/// What a peer may send before it has shown who it is.
pub const PEER_GREETING_BYTES_MAX: usize = 256 << 10;

/// Of a node's statistics, which have a line for each table in each partition.
pub const PEER_ANSWER_BYTES_MAX: usize = 64 << 20;

/// Authenticated connections at the peer port, without forwarded clients: each other node has a few.
pub const PEER_CONNECTIONS_MAX: usize = 256;

/// Unauthenticated connections at the peer port. Each holds at most a TLS handshake and a greeting.
pub const PEER_HANDSHAKES_MAX: usize = 128;

/// Concurrent handshakes of one node with the leader, so that its connections do not evict each other.
pub const PEER_DIALS_MAX: usize = 16;

/// Bytes of forwarded calls that a follower retains for one connection. Then it stops reading the socket.
pub const FORWARDED_BYTES_MAX: usize = 8 << 20;

/// How long a follower that has a leader waits for its log to show the outcome of a forwarded request.
pub const RECEIPTS_WAIT_MAX_MS: u64 = 30_000;

/// An unbounded request that ran longer on a leader that was then lost may have exhausted its memory or hung
/// it, and is not resubmitted.
pub const RESUBMITTED_RUNTIME_MAX_MS: u64 = 1_000;

/// Frames that wait for one connection to a peer; further ones are lost, and raft sends them again.
pub const PEER_FRAMES_WAITING_MAX: usize = 1024;

/// Rounds of one executor that are not committed yet. All that wait share the next sync; calls that find
/// none left wait for the sync after that.
pub const ROUNDS_IN_FLIGHT_MAX: usize = 12;

/// A request over the Kafka port: a producer's batches for all partitions together.
pub const KAFKA_FRAME_BYTES_MAX: usize = 32 << 20;

/// Decompressed size of a Produce request after which its remaining batches are rejected.
pub const KAFKA_REQUEST_PLAIN_BYTES_MAX: usize = KAFKA_FRAME_BYTES_MAX;

/// Memory for the calls and dead letters of one Produce request, however large the pool is.
pub const KAFKA_REQUEST_DECODED_BYTES_MAX: usize = 1 << 30;

/// Largest batch that the network thread decompresses itself: the size limit of an uncompressed one.
pub const KAFKA_INLINE_PLAIN_BYTES_MAX: usize = 1 << 20;

/// Topics, partitions and groups in a request that the network thread handles itself.
pub const KAFKA_INLINE_ELEMENTS_MAX: usize = 512;

/// What the records of one batch become when they are decompressed: a few times what a batch may be that is
/// not compressed.
pub const KAFKA_PLAIN_BYTES_MAX: usize = 16 << 20;

/// Records that the net thread reads before other sockets and callers' deadlines have their turn. A request
/// with more of them goes to the executors' own threads, unless the net thread finds it waiting there first.
pub const KAFKA_RECORDS_A_TURN: u32 = 256;

/// Requests of one Kafka connection that wait for their response. Then its socket is not read any more.
pub const KAFKA_REQUESTS_MAX: usize = 64;

/// The throttle times that a Kafka producer is told: what is shorter is no reason to do anything, what is
/// longer has an empty queue wait for its producers.
pub const KAFKA_THROTTLE_MS: std::ops::RangeInclusive<u64> = 10..=1_000;

/// Records in one answer to a Kafka consumer, in bytes; the batch that is begun is not cut.
pub const KAFKA_FETCH_BYTES_MAX: usize = 8 << 20;

/// Facts of the Kafka port in one answer with metrics: what groups have read, then groups, then topics' ends.
/// The others are counted.
pub const KAFKA_LAGS_MAX: usize = 10_000;

/// How long the members of a Kafka group may take to join it, one waiting for the other.
pub const GROUP_JOIN_MAX_MS: u64 = 600_000;

/// How long an answer with metrics waits for them.
pub const KAFKA_LAGS_MAX_MS: u64 = 1_000;

/// How long a call may run among others, about. One that takes longer is undone and begins again alone, so
/// that the others go on: what was done of it by then is done twice.
pub const SHORT_CALL_MAX_MS: u64 = 10;

/// A procedure whose last call alone took no longer runs among others from then on.
pub const SHORT_PROCEDURE_MAX_MS: u64 = 2;

/// While something has waited so long for all partitions, no long call begins in a single one: some partition
/// might always be away. After that, a call that can't be ended is likely the reason, and it must not stop
/// the other partitions, too.
pub const LONG_CALLS_HELD_MS: std::ops::Range<u64> = 250..20_000;

/// How often an executor looks after what no call asks for, such as expiry.
pub const EXECUTOR_TICK_MS: u64 = 50;

/// A body over HTTP.
pub const HTTP_BODY_BYTES_MAX: usize = 2 << 20;

/// Numbers whose tokens one request asks for: they are made on a thread that has other connections.
pub const TOKEN_NUMBERS_MAX: usize = 1000;

/// So much more of a body that is too large is taken, so that its sender gets the answer.
pub const HTTP_BODY_DROPPED_BYTES_MAX: usize = 16 << 20;

/// How long a body over HTTP may take to arrive.
pub const HTTP_BODY_MAX_MS: u64 = 10_000;

/// How long a request's head over HTTP may take from its first byte.
pub const HTTP_HEAD_MAX_MS: u64 = 10_000;

/// How long a connection over HTTP may be idle between requests: clients keep theirs for about as long.
pub const HTTP_IDLE_MAX_MS: u64 = 60_000;

/// A request's line and headers over HTTP.
pub const HTTP_HEAD_BYTES_MAX: usize = 64 << 10;

/// Connections over HTTP while the node recovers and only says how far it is.
pub const RECOVERING_CONNECTIONS_MAX: usize = 64;
/// A file's part that a backup reads and the net thread writes at once: calls have their turn between two.
pub const BACKUP_CHUNK_BYTES: usize = 128 << 10;

/// Parts that were read and wait for the net thread.
pub const BACKUP_CHUNKS_WAITING_MAX: usize = 4;

/// Spans that wait for the collector, some 400 bytes each; more are dropped, so that no call waits.
pub const SPANS_WAITING_MAX: usize = 8192;
/// A producer says which of its records are sampled, and a span is larger than most records.
pub const SPANS_OF_A_BATCH_MAX: usize = 256;

/// How long an HTTP call waits for room in the executor's queue before it is told that the server is busy.
pub const HTTP_ADMISSION_MAX_MS: u64 = 200;

/// An idempotency key.
pub const IDENTITY_BYTES_MAX: usize = 128;

/// Ad hoc queries and other slow system procedures that run at once, each on a thread of its own: they share
/// the processors with the executors.
pub const QUERIES_AT_ONCE_MAX: usize = 2;

/// Those that run or wait for their turn; the next is told that the server is busy.
pub const QUERIES_WAITING_MAX: usize = 256;

/// An ad hoc query reads this long at most, not counting the time in which it makes way for calls and for
/// other queries. A caller may ask for less.
pub const QUERY_MAX_MS: u64 = 10_000;

/// How long `@Quiesce` waits for the log.
pub const QUIESCE_MAX_MS: u64 = 30_000;

/// About how much a query over frozen views may hold to sort, group, join and answer.
pub const QUERY_BYTES_MAX: usize = 512 << 20;

/// The same for one that runs in the partitions. One that needs more begins again on frozen views.
pub const LOOKUP_BYTES_MAX: usize = 8 << 20;

/// A text of SQL is tried so often while others change the schema or its rows under it, unless it has
/// written.
pub const SQL_ATTEMPTS_MAX: usize = 3;

/// Grace period for a statement whose client has stopped sending. The client may still be reading, but
/// usually it has left, and other statements are waiting.
pub const QUERY_AFTER_HANG_UP_MAX_MS: u64 = 1_000;

/// A dashboard's query freezes about so many rows of a history at a time: some milliseconds of its work, and
/// so few of all pages that calls hardly have to copy any.
pub const QUERY_SLICE_ROWS: u64 = 200_000;

/// Queries that freeze one partition after the other take turns, so that calls copy the pages of only one.
/// One that has waited so long for another goes ahead.
pub const QUERY_TURN_WAIT_MAX_MS: u64 = 1_000;

/// Frozen views are shared by queries that allow it for this long.
pub const VIEW_AGE_MAX_MS: u64 = 1_000;

/// Rows that ad hoc SQL looks at in the partitions without a thought, a millisecond or two. A query that
/// needs more begins again on frozen views; a change whose rows are on more pages that others have written
/// looks for them once more before it begins.
pub const STATEMENT_LOOKS_MAX: usize = 20_000;

/// The work, in rows, that a query without tables may do in a planning slot. A longer one restarts in the
/// queue for table scans, so that it cannot keep other statements from being planned.
pub const TABLELESS_QUERY_LOOKS_MAX: usize = 500_000;

/// Rows that an ad hoc change with a query in it looks at inside its transaction: other calls wait meanwhile,
/// up to a fifth of a second.
pub const TRANSACTION_LOOKS_MAX: usize = 2_000_000;

/// Rows of a query that an assistant is shown, and about their bytes: it can take in no more.
pub const MCP_RESULT_ROWS_MAX: usize = 1_000;
pub const MCP_RESULT_BYTES_MAX: usize = 256 << 10;

/// Rows that `@AdHoc` or a stream read answers with.
pub const RESULT_ROWS_MAX: usize = 100_000;

/// A message of a PostgreSQL client: a text of statements, or the values of one.
pub const POSTGRES_MESSAGE_BYTES_MAX: usize = 4 << 20;

/// The same before it has logged in, as PostgreSQL has it.
pub const POSTGRES_STARTUP_BYTES_MAX: usize = 10_000;

/// The name of a prepared statement, a cursor or a savepoint, and the value of a setting.
pub const POSTGRES_NAME_BYTES_MAX: usize = 256;

/// Statements in one message; the net thread tells them apart.
pub const POSTGRES_STATEMENTS_MAX: usize = 1_000;

/// Prepared statements of a connection. Drivers keep 100 to 256.
pub const POSTGRES_PREPARED_MAX: usize = 1_000;

/// Cursors and portals of a connection.
pub const POSTGRES_PORTALS_MAX: usize = 64;

/// The texts and values of a connection's prepared statements and portals together.
pub const POSTGRES_SESSION_BYTES_MAX: usize = 16 << 20;

/// Rows that a connection's cursors may hold unread when another one is opened.
pub const POSTGRES_UNREAD_ROWS_MAX: usize = 1_000_000;

/// Savepoints of a transaction block; each has a copy of the session's settings.
pub const POSTGRES_SAVEPOINTS_MAX: usize = 100;

/// A user's or a role's name, in bytes: it fits where rules keep who changed them.
pub const ACCOUNT_NAME_BYTES_MAX: usize = 128;

/// Characters of a password, as PCI DSS 4, 8.3.6, asks.
pub const PASSWORD_CHARS_MIN: usize = 12;

/// A password in bytes; it is hashed on a thread that has other connections.
pub const PASSWORD_BYTES_MAX: usize = 1024;

/// Users and roles together: every node reads all of them again at each change.
pub const ACCOUNTS_MAX: usize = 2_000;

/// Roles of a user, and grants of a role.
pub const GRANTS_MAX: usize = 200;

/// Browsers' sessions; the one that would end first makes room.
pub const BROWSER_SESSIONS_MAX: usize = 2_000;

/// Those of one user, so that nobody ends the sessions of others.
pub const BROWSER_SESSIONS_PER_USER_MAX: usize = 20;

/// Rulesets that a pack's folder remembers having been deployed as or pulled from.
pub const PACK_BASES_MAX: usize = 500;

/// Names whose wrong passwords are counted. Beyond these, names that nobody has are forgotten.
pub const LOGIN_NAMES_MAX: usize = 10_000;

/// Addresses that are remembered of a user who has logged in from them.
pub const LOGIN_ADDRESSES_MAX: usize = 256;

/// A refused login takes so long, so that guessing is slow and the time tells nothing.
pub const LOGIN_REFUSAL_MS: u64 = 200;

/// Events that wait for the audit trail while there is no leader. Further ones are counted.
pub const AUDIT_EVENTS_WAITING_MAX: usize = 10_000;

/// Different events of one kind and user within a minute. Further ones are counted without their details, so
/// that nobody pushes older rows out of the trail at will.
pub const AUDIT_VARIETY_MAX: usize = 1_000;

const _: () = assert!(READ_BYTES <= FRAME_BYTES_MAX);
// A web page can have its browser send a request over HTTP to any port. Its first letters, read as the length
// of a frame, must be beyond every frame: a TLS handshake begins with 22, and a method with a larger letter.
const _: () = assert!(FRAME_BYTES_MAX < 22 << 24 && KAFKA_FRAME_BYTES_MAX <= FRAME_BYTES_MAX);
const _: () = assert!(HTTP_BODY_BYTES_MAX <= FRAME_BYTES_MAX);
const _: () = assert!(CONNECTION_REPLY_BYTES_MAX < FRAME_BYTES_MAX);
const _: () = assert!(FRAME_BYTES_MAX <= REQUEST_MEMORY_BYTES_MIN, "or the largest never fits");
const _: () = assert!(PEER_CONNECTIONS_MAX <= SOCKETS_MAX);
const _: () = assert!(ROUNDS_IN_FLIGHT_MAX >= 2, "or the executor idles while the disk syncs");
