-- System tables. They have no partition column: a row stays in the partition where it was written.
-- Add new tables at the end, because code depends on the IDs of the existing ones.
-- Decisions and labels have separate tables for each event table: see src/decision_tables.rs.

-- Stored responses to calls that carried a request identity, used to deduplicate retries.
CREATE TABLE TOLLGATE_SESSIONS (
  IDENTITY       VARBINARY(640)      NOT NULL,
  AT             TIMESTAMP           NOT NULL,
  PARAMETERS     BIGINT              NOT NULL,
  REPLY          VARBINARY(1048576)  NOT NULL,
  PRIMARY KEY (IDENTITY)
);
CREATE INDEX TOLLGATE_SESSIONS_AT ON TOLLGATE_SESSIONS (AT);

-- Topics created at run time. Stored in partition 0.
CREATE TABLE TOLLGATE_TOPICS (
  NAME           VARCHAR(249 BYTES)  NOT NULL,
  ID             VARBINARY(16)       NOT NULL,
  PARTITIONS     INTEGER             NOT NULL,
  CONFIGS        VARCHAR(65536 BYTES) NOT NULL,  -- a JSON object
  AT             TIMESTAMP           NOT NULL,
  PRIMARY KEY (NAME)
);

-- The offset range and size of each topic partition whose records are in TOLLGATE_BATCHES.
CREATE TABLE TOLLGATE_LOGS (
  TOPIC          BIGINT              NOT NULL,
  PART           INTEGER             NOT NULL,
  FIRST_OFFSET   BIGINT              NOT NULL,
  NEXT_OFFSET    BIGINT              NOT NULL,
  BYTES          BIGINT              NOT NULL,
  PRIMARY KEY (TOPIC, PART)
);

-- Kafka record batches. The offset and time columns are authoritative; the encoded batch may still contain
-- the values that the producer sent.
CREATE TABLE TOLLGATE_BATCHES (
  TOPIC          BIGINT              NOT NULL,
  PART           INTEGER             NOT NULL,
  NEXT_OFFSET    BIGINT              NOT NULL,  -- offset of the last record plus 1
  BASE_OFFSET    BIGINT              NOT NULL,
  MAX_TIME       TIMESTAMP           NOT NULL,
  BATCH          VARBINARY(1048576)  NOT NULL,
  PRIMARY KEY (TOPIC, PART, NEXT_OFFSET)
);
CREATE INDEX TOLLGATE_BATCHES_IN_ORDER ON TOLLGATE_BATCHES (TOPIC, PART, NEXT_OFFSET);

-- Idempotent producer state: the most recent batches of each producer in each topic partition.
CREATE TABLE TOLLGATE_PRODUCERS (
  TOPIC          BIGINT              NOT NULL,
  PART           INTEGER             NOT NULL,
  PRODUCER       BIGINT              NOT NULL,
  EPOCH          SMALLINT            NOT NULL,
  AT             TIMESTAMP           NOT NULL,
  BATCHES        VARBINARY(100)      NOT NULL,
  DELEGATED_AT   TIMESTAMP,                     -- if set, only the row in the home partition is current
  PRIMARY KEY (TOPIC, PART, PRODUCER)
) USING TTL 24 HOURS ON COLUMN AT;

-- Consumer groups, partitioned by group ID.
CREATE TABLE TOLLGATE_GROUPS (
  GROUP_ID       VARCHAR(249 BYTES)  NOT NULL,
  STATE          VARBINARY(1048576)  NOT NULL,
  PRIMARY KEY (GROUP_ID)
);

CREATE TABLE TOLLGATE_OFFSETS (
  GROUP_ID       VARCHAR(249 BYTES)  NOT NULL,
  TOPIC          VARCHAR(249 BYTES)  NOT NULL,
  PART           INTEGER             NOT NULL,
  NEXT_OFFSET    BIGINT              NOT NULL,
  LEADER_EPOCH   INTEGER             NOT NULL,
  METADATA       VARCHAR(4096 BYTES) NOT NULL,
  AT             TIMESTAMP           NOT NULL,
  PRIMARY KEY (GROUP_ID, TOPIC, PART)
);
CREATE INDEX TOLLGATE_OFFSETS_OF_GROUP ON TOLLGATE_OFFSETS (GROUP_ID, TOPIC, PART);

-- The position of each export in this partition's streams. A Parquet export also stores NAME/picture (the
-- start of the period of the last full table export).
CREATE TABLE TOLLGATE_EXPORTS (
  NAME           VARCHAR(128 BYTES)  NOT NULL,
  STREAM         VARCHAR(249 BYTES)  NOT NULL,
  NEXT_OFFSET    BIGINT              NOT NULL,
  AT             TIMESTAMP           NOT NULL,
  PRIMARY KEY (NAME, STREAM)
);

-- Counters that allocate unique producer IDs and schema IDs. Stored in partition 0.
CREATE TABLE TOLLGATE_COUNTERS (
  NAME           VARCHAR(64 BYTES)   NOT NULL,
  NEXT_NUMBER    BIGINT              NOT NULL,
  PRIMARY KEY (NAME)
);

-- The change log of the schema registry. Stored in partition 0.
CREATE TABLE TOLLGATE_SCHEMAS (
  CHANGE_NUMBER  BIGINT              NOT NULL,
  CHANGE         VARBINARY(1048576)  NOT NULL,
  PRIMARY KEY (CHANGE_NUMBER)
);
CREATE INDEX TOLLGATE_SCHEMAS_IN_ORDER ON TOLLGATE_SCHEMAS (CHANGE_NUMBER);

-- The objects that the compiled-in and configured schemas declared when they were last applied to this
-- database. Replicated to every partition.
CREATE TABLE TOLLGATE_DECLARATIONS (
  NAME           VARCHAR(256 BYTES)  NOT NULL,  -- object kind and name
  DDL            VARCHAR(1048576 BYTES) NOT NULL,
  PRIMARY KEY (NAME)
);

-- Entries of the lists used by rules, in a replicated table. The entry '' records that a list exists.
-- An entry that expires is also written to TOLLGATE_FORMER_ENTRIES, so that it can leave memory.
CREATE TABLE TOLLGATE_LISTS (
  LIST           VARCHAR(128 BYTES)  NOT NULL,
  ENTRY          VARCHAR(1024 BYTES) NOT NULL,
  UNTIL          TIMESTAMP,                     -- NULL means no expiration
  REASON         VARCHAR(1024 BYTES),
  AUTHOR         VARCHAR(128 BYTES),
  AT             TIMESTAMP           NOT NULL,
  RETAINED_UNTIL TIMESTAMP,                     -- as in TOLLGATE_LEDGERS
  PRIMARY KEY (LIST, ENTRY)
) USING TTL 1 SECONDS ON COLUMN RETAINED_UNTIL;
CREATE INDEX TOLLGATE_LISTS_IN_ORDER ON TOLLGATE_LISTS (LIST, ENTRY);

-- Deployed rule sets, with the table definitions they were written for. Stored in partition 0.
CREATE TABLE TOLLGATE_RULESETS (
  PACK           VARCHAR(128 BYTES)  NOT NULL,
  RULESET        BIGINT              NOT NULL,
  AT             TIMESTAMP           NOT NULL,  -- when it was first deployed
  DDL            VARCHAR(1048576 BYTES) NOT NULL,
  PRIMARY KEY (PACK, RULESET)
);

-- The deployment history of each pack. Stored in partition 0.
CREATE TABLE TOLLGATE_DEPLOYMENTS (
  PACK           VARCHAR(128 BYTES)  NOT NULL,
  SERIAL         BIGINT              NOT NULL,  -- starts at 1
  AT             TIMESTAMP           NOT NULL,
  KIND           VARCHAR(16 BYTES)   NOT NULL,
  RULESET        BIGINT              NOT NULL,
  AUTHOR         VARCHAR(128 BYTES),
  NOTE           VARCHAR(1024 BYTES),
  GUARDS         VARCHAR(1048576 BYTES),        -- JSON
  PRIMARY KEY (PACK, SERIAL)
);
CREATE INDEX TOLLGATE_DEPLOYMENTS_IN_ORDER ON TOLLGATE_DEPLOYMENTS (PACK, SERIAL);

-- List entries that were removed or replaced, or that have an expiry time, retained for backtests. Stored in
-- partition 0. The key starts with the time, so that adding an entry reads no data file.
CREATE TABLE TOLLGATE_FORMER_ENTRIES (
  LIST           VARCHAR(128 BYTES)  NOT NULL,
  ENTRY          VARCHAR(1024 BYTES) NOT NULL,
  AT             TIMESTAMP           NOT NULL,
  UNTIL          TIMESTAMP,
  AUTHOR         VARCHAR(128 BYTES),
  ENDED_AT       TIMESTAMP           NOT NULL,
  WAS_REMOVED    TINYINT             NOT NULL,  -- 0 if the entry expires or was replaced
  SINCE          TIMESTAMP,                     -- NULL unless a rule added the entry
  PRIMARY KEY (AT, LIST, ENTRY)
) TIERED USING TTL 400 DAYS ON COLUMN ENDED_AT;
CREATE INDEX TOLLGATE_FORMER_ENTRIES_IN_ORDER ON TOLLGATE_FORMER_ENTRIES (AT);
CREATE INDEX TOLLGATE_FORMER_ENTRIES_BY_ENTRY ON TOLLGATE_FORMER_ENTRIES (ENTRY, LIST);

-- Penalties, rewards, tags and suppressions, each in the partition of its holder.
CREATE TABLE TOLLGATE_LEDGERS (
  ID             VARBINARY(16)       NOT NULL,
  LEDGER         VARCHAR(512 BYTES)  NOT NULL,  -- pack.name
  HOLDER         VARCHAR(1024 BYTES) NOT NULL,
  AT             TIMESTAMP           NOT NULL,
  UNTIL          TIMESTAMP           NOT NULL,
  POINTS         BIGINT              NOT NULL,
  DECISION       VARBINARY(16),
  RULE_NAME      VARCHAR(1024 BYTES),
  COUNTERPART    VARCHAR(1024 BYTES),
  REASON         VARCHAR(1024 BYTES),
  AUTHOR         VARCHAR(128 BYTES),
  STATE          TINYINT             NOT NULL,
  APPEAL         VARCHAR(1024 BYTES),
  RULING         VARCHAR(1024 BYTES),
  RULED_BY       VARCHAR(128 BYTES),
  REVOKED_AT     TIMESTAMP,
  RETAINED_UNTIL TIMESTAMP           NOT NULL,  -- AT plus the lifetime; later than UNTIL in an import backlog
  PRIMARY KEY (ID)
) TIERED USING TTL 400 DAYS ON COLUMN RETAINED_UNTIL;
CREATE INDEX TOLLGATE_LEDGERS_OF_HOLDER ON TOLLGATE_LEDGERS (LEDGER, HOLDER, UNTIL);
CREATE INDEX TOLLGATE_LEDGERS_BY_STATE ON TOLLGATE_LEDGERS (LEDGER, STATE, AT);
-- These two indexes serve erasures.
CREATE INDEX TOLLGATE_LEDGERS_BY_KEY ON TOLLGATE_LEDGERS (HOLDER);
CREATE INDEX TOLLGATE_LEDGERS_OF_DECISION ON TOLLGATE_LEDGERS (DECISION);

-- Timers for rules that run after a decision, stored in the partition of that decision. The TTL period is
-- never reached: firing the timers advances the cutoff.
CREATE TABLE TOLLGATE_TIMERS (
  ID             VARBINARY(16)       NOT NULL,
  DELAY_US       BIGINT              NOT NULL,
  PACK           VARCHAR(256 BYTES)  NOT NULL,
  DUE            TIMESTAMP           NOT NULL,
  PRIMARY KEY (ID, DELAY_US)
) TIERED USING TTL 36500 DAYS ON COLUMN DUE;
CREATE INDEX TOLLGATE_TIMERS_IN_ORDER ON TOLLGATE_TIMERS (PACK, DUE);

-- The packs that have timers in this partition. None of a pack's timers is due before START_AT.
CREATE TABLE TOLLGATE_TIMER_QUEUES (
  PACK           VARCHAR(256 BYTES)  NOT NULL,
  START_AT       TIMESTAMP           NOT NULL,
  PRIMARY KEY (PACK)
);

-- The last completed period of each scheduled policy, and the reference time of each task's schedule. An
-- unfinished run has a second row that records its progress. Stored in partition 0.
CREATE TABLE TOLLGATE_RUNS (
  POLICY         VARCHAR(512 BYTES)  NOT NULL,  -- 'pack.name every …', 'pack.name so far' or 'task NAME'
  PERIOD_START   TIMESTAMP           NOT NULL,  -- local time if the period is longer than an hour
  PRIMARY KEY (POLICY)
);

-- Manual reviews, each stored in the partition of its decision. A review is deleted when its row in a table
-- of review times expires.
CREATE TABLE TOLLGATE_REVIEWS (
  ID             VARBINARY(16)       NOT NULL,
  POLICY         VARCHAR(512 BYTES)  NOT NULL,
  STATE          TINYINT             NOT NULL,
  AT             TIMESTAMP           NOT NULL,
  REVIEWER       VARCHAR(128 BYTES),
  CLAIMED_AT     TIMESTAMP,
  CLOSED_AT      TIMESTAMP,
  VERDICT        VARCHAR(1024 BYTES),
  NOTE           VARCHAR(1024 BYTES),
  PRIMARY KEY (ID)
) TIERED;
CREATE INDEX TOLLGATE_REVIEWS_IN_ORDER ON TOLLGATE_REVIEWS (POLICY, STATE, AT);

-- Users, roles and browser sessions. Stored in partition 0. The row named '' holds the version of this data.
CREATE TABLE TOLLGATE_ACCOUNTS (
  NAME           VARCHAR(512 BYTES)  NOT NULL,  -- kind/name
  ENTRY          VARCHAR(65536 BYTES) NOT NULL, -- JSON
  PRIMARY KEY (NAME)
);
CREATE INDEX TOLLGATE_ACCOUNTS_IN_ORDER ON TOLLGATE_ACCOUNTS (NAME);

-- The audit log: logins, rejected requests, changes and reads of personal data. Stored in partition 0.
CREATE STREAM TOLLGATE_AUDIT (
  SERIAL         BIGINT              NOT NULL,  -- stream offset of the row
  AT_US          BIGINT              NOT NULL,
  KIND           VARCHAR(1024 BYTES) NOT NULL,
  USER_NAME      VARCHAR(1024 BYTES) NOT NULL,
  ORIGIN         VARCHAR(1024 BYTES) NOT NULL,
  SUBJECT        VARCHAR(1024 BYTES) NOT NULL,
  PREVIOUS       VARCHAR(64 BYTES)   NOT NULL,
  HASH           VARCHAR(64 BYTES)   NOT NULL
);

-- The model files that packs reference by content hash. Stored in partition 0.
CREATE TABLE TOLLGATE_MODELS (
  SHA256         VARCHAR(64 BYTES)   NOT NULL,
  BYTES          BIGINT              NOT NULL,  -- size of the complete file
  CHUNKS         BIGINT              NOT NULL,  -- number of chunks received
  IS_VERIFIED    TINYINT             NOT NULL,
  WAS_DEPLOYED   TINYINT             NOT NULL,  -- also set by a shadow or a proposal
  USED_AT        TIMESTAMP           NOT NULL,  -- when it was last uploaded, deployed or replaced
  PRIMARY KEY (SHA256)
);

CREATE TABLE TOLLGATE_MODEL_CHUNKS (
  SHA256         VARCHAR(64 BYTES)   NOT NULL,
  CHUNK          BIGINT              NOT NULL,  -- starts at 0
  CONTENT        VARBINARY(1048576)  NOT NULL,
  PRIMARY KEY (SHA256, CHUNK)
);

-- Undeployed changes to packs. Stored in partition 0.
CREATE TABLE TOLLGATE_DRAFTS (
  PACK           VARCHAR(128 BYTES)  NOT NULL,
  NAME           VARCHAR(128 BYTES)  NOT NULL,
  UPDATED_AT     TIMESTAMP           NOT NULL,  -- also serves as the revision
  AUTHOR         VARCHAR(128 BYTES),
  BASE           BIGINT              NOT NULL,  -- the ruleset that the changes apply to
  RULESET        BIGINT              NOT NULL,  -- the ruleset that results from them
  CHANGES        VARCHAR(1048576 BYTES) NOT NULL, -- JSON: the new text by file name, or null if deleted
  PRIMARY KEY (PACK, NAME)
) USING TTL 90 DAYS ON COLUMN UPDATED_AT;

-- Cases, which group one customer's reviews in one queue. Each is stored in the partition of its reviews,
-- and is deleted with the last of them. Ranks ascend in queue order.
CREATE TABLE TOLLGATE_CASES (
  ID             VARBINARY(16)       NOT NULL,
  POLICY         VARCHAR(512 BYTES)  NOT NULL,
  CUSTOMER       VARCHAR(1024 BYTES) NOT NULL,
  CURRENCY       VARCHAR(1024 BYTES) NOT NULL,  -- '' unless the currency varies by event
  ASSIGNEE       VARCHAR(128 BYTES)  NOT NULL,  -- '' if unassigned
  STATUS         TINYINT             NOT NULL,  -- 0: open, 1: closed
  IS_FULL        TINYINT             NOT NULL,
  REVISION       SMALLINT            NOT NULL,  -- number of reviews that have joined
  OPENED_AT      TIMESTAMP           NOT NULL,
  CLOSED_AT      TIMESTAMP,
  AMOUNT_RANK    BIGINT              NOT NULL,
  SCORE_RANK     BIGINT              NOT NULL,
  RECENCY_RANK   BIGINT              NOT NULL,
  VERDICT        VARCHAR(1024 BYTES),           -- '' if the verdicts differ
  RULE_NAMES     VARCHAR(1024 BYTES) NOT NULL,  -- one per line
  MEMBERS        VARBINARY(65536)    NOT NULL,
  PRIMARY KEY (ID)
) TIERED;
CREATE INDEX TOLLGATE_CASES_OF_CUSTOMER ON TOLLGATE_CASES (POLICY, CUSTOMER, STATUS, IS_FULL, CURRENCY, ID);
CREATE INDEX TOLLGATE_CASES_BY_AMOUNT
  ON TOLLGATE_CASES (POLICY, STATUS, ASSIGNEE, AMOUNT_RANK, OPENED_AT, ID);
CREATE INDEX TOLLGATE_CASES_BY_SCORE ON TOLLGATE_CASES (POLICY, STATUS, ASSIGNEE, SCORE_RANK, OPENED_AT, ID);
CREATE INDEX TOLLGATE_CASES_BY_RECENCY
  ON TOLLGATE_CASES (POLICY, STATUS, ASSIGNEE, RECENCY_RANK, OPENED_AT, ID);
CREATE INDEX TOLLGATE_CASES_BY_AGE ON TOLLGATE_CASES (POLICY, STATUS, ASSIGNEE, OPENED_AT, ID);

-- The case of each review. A row is deleted with its review.
CREATE TABLE TOLLGATE_CASE_REVIEWS (
  ID             VARBINARY(16)       NOT NULL,
  CASE_ID        VARBINARY(16)       NOT NULL,
  PRIMARY KEY (ID)
) TIERED;

-- The number of cases in this partition. A row is deleted when it reaches zero.
CREATE TABLE TOLLGATE_CASE_COUNTS (
  POLICY         VARCHAR(512 BYTES)  NOT NULL,
  STATUS         TINYINT             NOT NULL,
  ASSIGNEE       VARCHAR(128 BYTES)  NOT NULL,
  CASES          BIGINT              NOT NULL,
  PRIMARY KEY (POLICY, STATUS, ASSIGNEE)
);

-- Comments and activity. Those of a case are stored and deleted with it. Those of an entity are stored in
-- partition 0.
CREATE TABLE TOLLGATE_COMMENTS (
  SUBJECT        VARCHAR(2048 BYTES) NOT NULL,  -- case/ID or entity/TYPE/KEY
  SERIAL         BIGINT              NOT NULL,
  PACK           VARCHAR(128 BYTES)  NOT NULL,
  AT             TIMESTAMP           NOT NULL,
  KIND           TINYINT             NOT NULL,
  AUTHOR         VARCHAR(128 BYTES)  NOT NULL,
  IS_PUBLIC      TINYINT             NOT NULL,  -- 1 if the text cannot quote masked values
  BODY           VARCHAR(4096 BYTES) NOT NULL,
  EXPIRES        TIMESTAMP           NOT NULL,
  PRIMARY KEY (SUBJECT, SERIAL)
) TIERED USING TTL 1 SECONDS ON COLUMN EXPIRES;
CREATE INDEX TOLLGATE_COMMENTS_IN_ORDER ON TOLLGATE_COMMENTS (SUBJECT, SERIAL);
CREATE INDEX TOLLGATE_COMMENTS_BY_TIME ON TOLLGATE_COMMENTS (KIND, AT);

-- The word index of this partition's comments.
CREATE TABLE TOLLGATE_COMMENT_WORDS (
  WORD           BIGINT              NOT NULL,  -- a fingerprint
  AT             TIMESTAMP           NOT NULL,  -- the time of the comment
  PRIMARY KEY (WORD, AT)
) TIERED USING TTL 401 DAYS ON COLUMN AT;
CREATE INDEX TOLLGATE_COMMENT_WORDS_IN_ORDER ON TOLLGATE_COMMENT_WORDS (WORD, AT);

-- The progress of the decision indexer in this partition. It has one row, and all times are decision times.
CREATE TABLE TOLLGATE_INDEXER (
  ID             INTEGER             NOT NULL,
  STARTED_US     BIGINT              NOT NULL,  -- label changes are tracked from this time on
  WATERMARK_US   BIGINT              NOT NULL,  -- earlier decisions are counted and indexed
  STALE_FROM_US  BIGINT              NOT NULL,  -- the range that must be indexed again
  STALE_TO_US    BIGINT              NOT NULL,
  PRIMARY KEY (ID)
);

-- Decisions whose label has changed since the indexer last ran.
CREATE TABLE TOLLGATE_RELABELED (
  ID             VARBINARY(16)       NOT NULL,
  AT             TIMESTAMP           NOT NULL,  -- the decision time
  WAS_FRAUD      TINYINT,                       -- NULL if the decision had no label
  PRIMARY KEY (ID, AT)
);
CREATE INDEX TOLLGATE_RELABELED_IN_ORDER ON TOLLGATE_RELABELED (AT);

-- The search index. Each row summarizes this partition's decisions in a time range. Schema changes set the
-- TTL period to the longest among the decision tables.
CREATE TABLE TOLLGATE_SEARCH_BLOCKS (
  HEIGHT         BIGINT              NOT NULL,  -- 0 for the smallest blocks
  FROM_US        BIGINT              NOT NULL,
  TO_US          BIGINT              NOT NULL,  -- exclusive
  DECISIONS      BIGINT              NOT NULL,
  TTL_BASE       TIMESTAMP           NOT NULL,  -- the latest among the decisions
  TERMS          VARBINARY(1048576)  NOT NULL,
  PRIMARY KEY (HEIGHT, FROM_US)
) TIERED USING TTL 400 DAYS ON COLUMN TTL_BASE;
CREATE INDEX TOLLGATE_SEARCH_BLOCKS_IN_ORDER ON TOLLGATE_SEARCH_BLOCKS (HEIGHT, FROM_US);

-- The key index: fingerprints of the entity keys in this partition's decisions. It has the same TTL period.
CREATE TABLE TOLLGATE_KEY_BLOCKS (
  SHARD          BIGINT              NOT NULL,  -- -1 for the header of a block
  FROM_US        BIGINT              NOT NULL,
  TO_US          BIGINT              NOT NULL,  -- exclusive
  TTL_BASE       TIMESTAMP           NOT NULL,  -- the latest among the decisions
  CONTENT        VARBINARY(1048576)  NOT NULL,
  PRIMARY KEY (SHARD, FROM_US)
) TIERED USING TTL 400 DAYS ON COLUMN TTL_BASE;
CREATE INDEX TOLLGATE_KEY_BLOCKS_IN_ORDER ON TOLLGATE_KEY_BLOCKS (SHARD, FROM_US);

-- The key block that this partition is filling. It has one row.
CREATE TABLE TOLLGATE_KEY_INDEXER (
  ID             INTEGER             NOT NULL,
  COLUMNS_HASH   BIGINT              NOT NULL,  -- identifies the set of entity columns
  FROM_US        BIGINT              NOT NULL,
  TO_US          BIGINT              NOT NULL,
  TTL_BASE       TIMESTAMP           NOT NULL,
  HEADER         VARBINARY(1048576)  NOT NULL,
  ENTRIES        VARBINARY(1048576)  NOT NULL,
  PRIMARY KEY (ID)
);

-- Decision totals per minute. The rows of all parts and partitions add up.
CREATE TABLE TOLLGATE_TOTALS (
  WIDTH_US       BIGINT              NOT NULL,
  AT             TIMESTAMP           NOT NULL,  -- the start of the period
  POLICY         VARCHAR(512 BYTES)  NOT NULL,  -- pack.name
  PART           INTEGER             NOT NULL,  -- above 0 only if the cells outgrow one row
  CELLS          VARBINARY(1048576)  NOT NULL,
  PRIMARY KEY (WIDTH_US, AT, POLICY, PART)
) TIERED USING TTL 402 DAYS ON COLUMN AT;
CREATE INDEX TOLLGATE_TOTALS_IN_ORDER ON TOLLGATE_TOTALS (WIDTH_US, AT);

-- One row for each closed review, in the partition of its decision. Clients can read this stream.
CREATE STREAM TOLLGATE_VERDICTS (
  MESSAGE_ID     VARCHAR(64 BYTES)   NOT NULL,
  DECISION_ID    VARCHAR(32 BYTES),
  EVENT_ID       VARCHAR(1024 BYTES),
  PACK           VARCHAR(1024 BYTES) NOT NULL,
  POLICY         VARCHAR(1024 BYTES) NOT NULL,
  ENTITY         VARCHAR(1024 BYTES),
  ENTITY_KEY     VARCHAR(1024 BYTES),
  ACTION         VARCHAR(1024 BYTES),
  VERDICT        VARCHAR(1024 BYTES) NOT NULL,
  IS_FRAUD       BOOLEAN             NOT NULL,
  REVIEWER       VARCHAR(1024 BYTES),
  CASE_ID        VARCHAR(1024 BYTES)
);

-- One row for each finding, in the partition of its entity. Clients can read this stream. The columns up to
-- ACTION are those of TOLLGATE_VERDICTS.
CREATE STREAM TOLLGATE_FINDINGS (
  MESSAGE_ID     VARCHAR(64 BYTES)   NOT NULL,
  DECISION_ID    VARCHAR(32 BYTES),
  EVENT_ID       VARCHAR(1024 BYTES),
  PACK           VARCHAR(1024 BYTES) NOT NULL,
  POLICY         VARCHAR(1024 BYTES) NOT NULL,
  ENTITY         VARCHAR(1024 BYTES),
  ENTITY_KEY     VARCHAR(1024 BYTES),
  ACTION         VARCHAR(1024 BYTES),
  KIND           VARCHAR(16 BYTES)   NOT NULL,
  SEVERITY       VARCHAR(1024 BYTES),
  RULES          VARCHAR(1048576 BYTES) NOT NULL, -- separated by commas
  REASONS        VARCHAR(1024 BYTES) NOT NULL
);

-- Webhook endpoints with their signing secrets. Stored in partition 0. Their stream positions are in
-- TOLLGATE_EXPORTS.
CREATE TABLE TOLLGATE_WEBHOOKS (
  NAME           VARCHAR(64 BYTES)   NOT NULL,
  WEBHOOK        VARCHAR(65536 BYTES) NOT NULL, -- JSON
  PRIMARY KEY (NAME)
);

-- Webhook messages that were attempted but not delivered. Stored in partition 0.
CREATE TABLE TOLLGATE_DELIVERIES (
  WEBHOOK        VARCHAR(64 BYTES)   NOT NULL,
  MESSAGE_ID     VARCHAR(64 BYTES)   NOT NULL,
  STATE          TINYINT             NOT NULL,
  DUE            TIMESTAMP           NOT NULL,  -- the next attempt, or the last one if retries have ended
  FIRST_ATTEMPT  TIMESTAMP           NOT NULL,
  ATTEMPTS       INTEGER             NOT NULL,
  LAST_ERROR     VARCHAR(1024 BYTES) NOT NULL,
  PAYLOAD        VARCHAR(1048576 BYTES) NOT NULL,
  PRIMARY KEY (WEBHOOK, MESSAGE_ID)
);
CREATE INDEX TOLLGATE_DELIVERIES_IN_ORDER ON TOLLGATE_DELIVERIES (WEBHOOK, STATE, DUE);

-- Copies of the rows of TOLLGATE_LEDGERS that have not expired. They stay in memory, and rules read only
-- these, except in an import backlog. The columns of both tables must be identical.
CREATE TABLE TOLLGATE_ACTIVE_LEDGERS (
  ID             VARBINARY(16)       NOT NULL,
  LEDGER         VARCHAR(512 BYTES)  NOT NULL,
  HOLDER         VARCHAR(1024 BYTES) NOT NULL,
  AT             TIMESTAMP           NOT NULL,
  UNTIL          TIMESTAMP           NOT NULL,
  POINTS         BIGINT              NOT NULL,
  DECISION       VARBINARY(16),
  RULE_NAME      VARCHAR(1024 BYTES),
  COUNTERPART    VARCHAR(1024 BYTES),
  REASON         VARCHAR(1024 BYTES),
  AUTHOR         VARCHAR(128 BYTES),
  STATE          TINYINT             NOT NULL,
  APPEAL         VARCHAR(1024 BYTES),
  RULING         VARCHAR(1024 BYTES),
  RULED_BY       VARCHAR(128 BYTES),
  REVOKED_AT     TIMESTAMP,
  RETAINED_UNTIL TIMESTAMP           NOT NULL,
  PRIMARY KEY (ID)
) USING TTL 10 MINUTES ON COLUMN UNTIL;
CREATE INDEX TOLLGATE_ACTIVE_LEDGERS_OF_HOLDER ON TOLLGATE_ACTIVE_LEDGERS (LEDGER, HOLDER, UNTIL);

-- The decision tables whose base times this partition is recomputing, after a TTL moved to another column.
CREATE TABLE TOLLGATE_REBASES (
  DECISIONS      INTEGER             NOT NULL,  -- the table ID
  FROM_US        BIGINT,                        -- the decision time at which to resume, or NULL at the start
  PRIMARY KEY (DECISIONS)
);

-- The names, ruleset and column hashes that this partition's decisions of one policy version have in common,
-- and the results to which the event rows of unflagged decisions refer.
CREATE TABLE TOLLGATE_LAYOUTS (
  ID             BIGINT              NOT NULL,  -- a hash of the content
  CONTENT        VARBINARY(1048576)  NOT NULL,
  PRIMARY KEY (ID)
);

-- The key from which tokens are derived, encrypted with the operator's token key. It has one row, and is
-- stored in partition 0. It must stay in memory, so that no data file retains it after a rotation.
CREATE TABLE TOLLGATE_DATA_KEY (
  ID             INTEGER             NOT NULL,
  FINGERPRINT    VARCHAR(16 BYTES)   NOT NULL,  -- identifies the token key
  CIPHERTEXT     VARBINARY(256)      NOT NULL,
  PRIMARY KEY (ID)
);

-- Counts of the decisions that are not stored, until the indexer adds them to TOLLGATE_TOTALS.
CREATE TABLE TOLLGATE_TALLIES (
  ID             BIGINT              NOT NULL,  -- a hash of the dimensions, which start at AT
  DECISIONS      BIGINT              NOT NULL,
  AMOUNT         DECIMAL             NOT NULL,
  AT             TIMESTAMP           NOT NULL,  -- the start of the minute
  OUTCOME        TINYINT             NOT NULL,
  IS_SHADOWED    TINYINT             NOT NULL,
  POLICY         VARCHAR(512 BYTES)  NOT NULL,  -- pack.name
  ACTION         VARCHAR(1048576 BYTES) NOT NULL,
  CURRENCY       VARCHAR(1048576 BYTES) NOT NULL,
  MISSING        VARCHAR(1048576 BYTES) NOT NULL,  -- the fields that were NULL, one per line
  PRIMARY KEY (ID)
);

-- The draws for control groups: a row for each customer and day, and one that counts a policy's passes.
CREATE TABLE TOLLGATE_CONTROL_DRAWS (
  ID             BIGINT              NOT NULL,  -- a hash of the policy, the day and the customer, if any
  PASSES         INTEGER             NOT NULL,
  AT             TIMESTAMP           NOT NULL,
  PRIMARY KEY (ID)
) USING TTL 24 HOURS ON COLUMN AT;

-- Decision totals per hour and UTC day, with the columns of TOLLGATE_TOTALS. They outlast the minutes.
CREATE TABLE TOLLGATE_ROLLUPS (
  WIDTH_US       BIGINT              NOT NULL,
  AT             TIMESTAMP           NOT NULL,
  POLICY         VARCHAR(512 BYTES)  NOT NULL,
  PART           INTEGER             NOT NULL,
  CELLS          VARBINARY(1048576)  NOT NULL,
  PRIMARY KEY (WIDTH_US, AT, POLICY, PART)
) TIERED USING TTL 36500 DAYS ON COLUMN AT;
CREATE INDEX TOLLGATE_ROLLUPS_IN_ORDER ON TOLLGATE_ROLLUPS (WIDTH_US, AT);

-- The state of each import from an external Kafka cluster. Stored in partition 0.
CREATE TABLE TOLLGATE_IMPORTS (
  NAME           VARCHAR(64 BYTES)   NOT NULL,
  EPOCH          BIGINT              NOT NULL,  -- increases with every change other than a batch
  BATCHES        BIGINT              NOT NULL,  -- the number of batches applied in this epoch
  IS_PAUSED      BOOLEAN             NOT NULL,
  TOPIC          VARCHAR(249 BYTES)  NOT NULL,  -- '' until the import has reached the brokers
  TOPIC_ID       VARBINARY(16)       NOT NULL,
  PRIMARY KEY (NAME)
);

-- The position of each import in the partitions of its topic. Stored in partition 0.
CREATE TABLE TOLLGATE_IMPORT_OFFSETS (
  NAME           VARCHAR(64 BYTES)   NOT NULL,
  PART           INTEGER             NOT NULL,
  NEXT_OFFSET    BIGINT              NOT NULL,
  PRIMARY KEY (NAME, PART)
);

-- The time that each import of events has reached, by which event tables expire. Copied to every partition.
CREATE TABLE TOLLGATE_IMPORT_CLOCKS (
  NAME           VARCHAR(64 BYTES)   NOT NULL,
  CLOCK          TIMESTAMP           NOT NULL,
  AT             TIMESTAMP           NOT NULL,
  PRIMARY KEY (NAME)
) USING TTL 7 DAYS ON COLUMN AT;

-- The keys that this database holds, if it is a cell. It has one row, and is stored in partition 0.
CREATE TABLE TOLLGATE_CELL (
  KEY_COLUMN       VARCHAR(128 BYTES)     NOT NULL,
  PARTITIONER      VARCHAR(16 BYTES)      NOT NULL,
  TOPIC_PARTITIONS INTEGER                NOT NULL,
  PARTITIONS       VARCHAR(1048576 BYTES) NOT NULL,  -- such as 0-2,7
  PRIMARY KEY (KEY_COLUMN)
);

-- The state of each Parquet export. Stored in partition 0.
CREATE TABLE TOLLGATE_LAKES (
  NAME           VARCHAR(64 BYTES)   NOT NULL,
  STATE          VARCHAR(1048576 BYTES) NOT NULL, -- JSON
  PRIMARY KEY (NAME)
);

-- The tables and lists whose changes are recorded in TOLLGATE_JOURNAL. Copied to every partition.
CREATE TABLE TOLLGATE_JOURNALED (
  NAME           VARCHAR(256 BYTES)  NOT NULL,
  HAS_HISTORY    TINYINT             NOT NULL,  -- 1 until the earlier data has been exported
  PRIMARY KEY (NAME)
);

-- The decisions, changes and erasures that await a Parquet export.
CREATE STREAM TOLLGATE_JOURNAL (
  KIND           TINYINT             NOT NULL,
  SUBJECT        VARCHAR(256 BYTES)  NOT NULL,
  EVENT          VARCHAR(64 BYTES),
  ENTITY_KEY     VARCHAR(1048576 BYTES),
  FIELD          VARCHAR(256 BYTES),
  CONTENT        VARCHAR(1048576 BYTES),
  KNOWN_AT       TIMESTAMP,
  UNTIL          TIMESTAMP,
  IS_SUPERSEDED  TINYINT             NOT NULL,
  DECISION       VARBINARY(1048576)  NOT NULL
);

-- The list entries that only an import backlog reads, because they have expired or a later one has taken
-- their place in TOLLGATE_LISTS. Copied to every partition, because replicated tables cannot move to disk.
CREATE TABLE TOLLGATE_BACKLOG_ENTRIES (
  LIST           VARCHAR(128 BYTES)  NOT NULL,
  ENTRY          VARCHAR(1024 BYTES) NOT NULL,
  AT             TIMESTAMP           NOT NULL,
  SINCE          TIMESTAMP           NOT NULL,
  UNTIL          TIMESTAMP           NOT NULL,
  DECISION       VARBINARY(16)       NOT NULL,
  WAS_REPLACED   TINYINT             NOT NULL,  -- 1 if the decision moved it here from TOLLGATE_LISTS
  REMOVED_AT     TIMESTAMP,
  PRIMARY KEY (AT, LIST, ENTRY, UNTIL)
) TIERED USING TTL 400 DAYS ON COLUMN AT;
CREATE INDEX TOLLGATE_BACKLOG_ENTRIES_BY_ENTRY ON TOLLGATE_BACKLOG_ENTRIES (ENTRY, LIST, UNTIL);

-- The replies to calls with an idempotency key, in the partition that the hash selects. The leader replaces
-- the TTL period with sessions.keep_hours.
CREATE TABLE TOLLGATE_REPLIES (
  HASH           VARBINARY(16)       NOT NULL,  -- of the procedure name and the key
  AT             TIMESTAMP           NOT NULL,
  PARAMETERS     BIGINT              NOT NULL,  -- a hash that also depends on the key
  IS_DECLINE     TINYINT             NOT NULL,  -- 1 if REPLY is an encrypted error
  PROCEDURE_NAME VARCHAR(1024 BYTES) NOT NULL,
  REPLY          VARBINARY(1048576)  NOT NULL,
  PRIMARY KEY (HASH)
) TIERED USING TTL 24 HOURS ON COLUMN AT;

-- Like TOLLGATE_REPLIES, but the hashes depend on the data key. The columns of both tables must be identical.
CREATE TABLE TOLLGATE_PROTECTED_REPLIES (
  HASH           VARBINARY(16)       NOT NULL,
  AT             TIMESTAMP           NOT NULL,
  PARAMETERS     BIGINT              NOT NULL,
  IS_DECLINE     TINYINT             NOT NULL,
  PROCEDURE_NAME VARCHAR(1024 BYTES) NOT NULL,
  REPLY          VARBINARY(1048576)  NOT NULL,
  PRIMARY KEY (HASH)
) TIERED USING TTL 24 HOURS ON COLUMN AT;

-- The records that this partition has applied of the split batches in TOLLGATE_PRODUCERS.
CREATE TABLE TOLLGATE_PRODUCER_SHARES (
  TOPIC          BIGINT              NOT NULL,
  PART           INTEGER             NOT NULL,
  PRODUCER       BIGINT              NOT NULL,
  FIRST_SEQUENCE INTEGER             NOT NULL,
  EPOCH          SMALLINT            NOT NULL,
  AT             TIMESTAMP           NOT NULL,
  OFFSETS        VARBINARY(131072)   NOT NULL,  -- within the batch, each in 2 little-endian bytes
  PRIMARY KEY (TOPIC, PART, PRODUCER, FIRST_SEQUENCE)
) USING TTL 24 HOURS ON COLUMN AT;

-- Further details of the rows in TOLLGATE_IMPORT_OFFSETS. Stored in partition 0.
CREATE TABLE TOLLGATE_IMPORT_EPOCHS (
  NAME           VARCHAR(64 BYTES)   NOT NULL,
  PART           INTEGER             NOT NULL,
  LEADER_EPOCH   INTEGER,                       -- in which the log reached the offset
  STARTS_AT      TIMESTAMP,                     -- set until the first offset has been looked up
  PRIMARY KEY (NAME, PART)
);
