//! Size limits and timeouts of the group coordinator. Requests that exceed a limit are rejected.

/// The maximum number of groups. An empty group uses a few hundred bytes and is retained for a week, so
/// applications that generate a group ID on every start can accumulate thousands.
pub const GROUPS_MAX: usize = 100_000;

/// The maximum number of members per group. It bounds the leader's JoinGroup response, which lists them all.
pub const MEMBERS_MAX: usize = 1_000;

/// The maximum length of a group ID, which is part of the key of every persisted change.
pub const GROUP_ID_BYTES_MAX: usize = 249;

/// The maximum length of a client ID, which becomes the prefix of the member ID sent with every heartbeat.
pub const CLIENT_ID_BYTES_MAX: usize = 512;

/// The maximum length of a client's address or host name, matching the DNS limit.
pub const CLIENT_HOST_BYTES_MAX: usize = 255;

/// The maximum length of an instance ID. Kafka clients enforce the same limit.
pub const INSTANCE_ID_BYTES_MAX: usize = 249;

/// The maximum length of a member ID: a client or instance ID, a dash and 32 hexadecimal digits.
pub const MEMBER_ID_BYTES_MAX: usize = CLIENT_ID_BYTES_MAX + 1 + 32;

/// The maximum length of a protocol type or name, such as "consumer" or "range".
pub const PROTOCOL_NAME_BYTES_MAX: usize = 255;

/// The maximum number of protocols per member. Clients offer one per assignor, and rarely more than four.
pub const PROTOCOLS_MAX: usize = 64;

/// The maximum total size of one member's protocols. Kafka Streams sends task maps of tens of kilobytes.
pub const METADATA_BYTES_MAX: usize = 448 << 10;

/// The maximum size of one member's assignment. Kafka Connect lists every connector and task in it.
pub const ASSIGNMENT_BYTES_MAX: usize = 448 << 10;

/// The limit on a group's total metadata, and separately on its total assignments. A group is persisted as
/// one change, which must be much smaller than the maximum log write.
pub const GROUP_BYTES_MAX: usize = 448 << 10;

/// The minimum session timeout. This and the maximum are Kafka's defaults: shorter timeouts cause spurious
/// rebalances, and longer ones let a dead member block the group.
pub const SESSION_TIMEOUT_MIN_MS: u32 = 6_000;
pub const SESSION_TIMEOUT_MAX_MS: u32 = 1_800_000;

/// The minimum rebalance timeout. Lower values are raised to this minimum, because a member with a shorter
/// timeout would miss every rebalance.
pub const REBALANCE_TIMEOUT_MIN_MS: u32 = 1_000;

/// The time that an empty group waits for more members before its first rebalance. This is Kafka's default.
pub const INITIAL_REBALANCE_DELAY_MS: u32 = 3_000;

/// The timeout of a new member's first join. The member cannot send heartbeats until the join completes, so
/// this is the only way to detect that it has died. A live client simply joins again.
pub const NEW_MEMBER_JOIN_TIMEOUT_MS: u32 = 300_000;

/// The number of generation numbers that are reserved each time a group's state is persisted.
///
/// Members learn of a generation at the end of the join phase, but the generation is persisted only when the
/// group leader sends SyncGroup. After a crash between the two, the same number could be issued again. To
/// prevent that, a restored group resumes numbering after the reserved range. Every persisted assignment
/// renews the reservation, so a separate write is rarely needed.
pub const GENERATIONS_RESERVED: i32 = 1_024;

/// The configurable limits of the coordinator.
#[derive(Clone, Debug)]
pub struct Config {
    pub initial_rebalance_delay_ms: u32,
    pub session_timeout_min_ms: u32,
    pub session_timeout_max_ms: u32,
    pub groups_max: usize,
    pub members_max: usize,
}

impl Default for Config {
    fn default() -> Config {
        Config {
            initial_rebalance_delay_ms: INITIAL_REBALANCE_DELAY_MS,
            session_timeout_min_ms: SESSION_TIMEOUT_MIN_MS,
            session_timeout_max_ms: SESSION_TIMEOUT_MAX_MS,
            groups_max: GROUPS_MAX,
            members_max: MEMBERS_MAX,
        }
    }
}
