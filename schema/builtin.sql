-- System tables. They have no partition column: a row stays in the partition where it was written.
-- Add new tables at the end, because code depends on the IDs of the existing ones.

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
  BATCHES        VARBINARY(80)       NOT NULL,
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

-- The position of each export in this partition's streams. A Parquet export also stores NAME/claim (the end
-- offset of the file being written) and NAME/picture (the start of the period of the last full table export).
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

-- Policy decisions, each stored in the partition of its event. A row holds enough to respond to a retry, and
-- to explain the decision after rules, lists and history tables have changed.
CREATE TABLE TOLLGATE_DECISIONS (
  ID             VARBINARY(16)       NOT NULL,  -- derived from the event ID, or generated
  AT             TIMESTAMP           NOT NULL,
  EXPIRES        TIMESTAMP           NOT NULL,  -- based on the TTL at decision time
  DECISION       VARBINARY(1048576)  NOT NULL,
  PRIMARY KEY (ID)
) USING TTL 1 SECONDS ON COLUMN EXPIRES;
CREATE INDEX TOLLGATE_DECISIONS_IN_ORDER ON TOLLGATE_DECISIONS (AT);

-- Entries of the lists used by rules. Stored in partition 0. The entry '' records that a list exists.
CREATE TABLE TOLLGATE_LISTS (
  LIST           VARCHAR(128 BYTES)  NOT NULL,
  ENTRY          VARCHAR(1024 BYTES) NOT NULL,
  UNTIL          TIMESTAMP,                     -- NULL means no expiration
  REASON         VARCHAR(1024 BYTES),
  AUTHOR         VARCHAR(128 BYTES),
  AT             TIMESTAMP           NOT NULL,
  PRIMARY KEY (LIST, ENTRY)
);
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

-- Removed and replaced list entries, retained for backtests. Stored in partition 0.
CREATE TABLE TOLLGATE_FORMER_ENTRIES (
  LIST           VARCHAR(128 BYTES)  NOT NULL,
  ENTRY          VARCHAR(1024 BYTES) NOT NULL,
  AT             TIMESTAMP           NOT NULL,
  UNTIL          TIMESTAMP,
  AUTHOR         VARCHAR(128 BYTES),
  ENDED_AT       TIMESTAMP           NOT NULL,
  WAS_REMOVED    TINYINT             NOT NULL,  -- 0 if the entry was replaced
  PRIMARY KEY (LIST, ENTRY, AT)
) USING TTL 400 DAYS ON COLUMN ENDED_AT;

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
  PRIMARY KEY (ID)
) USING TTL 400 DAYS ON COLUMN UNTIL;
CREATE INDEX TOLLGATE_LEDGERS_OF_HOLDER ON TOLLGATE_LEDGERS (LEDGER, HOLDER, UNTIL);
CREATE INDEX TOLLGATE_LEDGERS_BY_STATE ON TOLLGATE_LEDGERS (LEDGER, STATE, AT);

-- The label history of each event, stored in the partition of its decision. The event row holds only the
-- latest label.
CREATE TABLE TOLLGATE_LABELS (
  ID             VARBINARY(16)       NOT NULL,
  AT             TIMESTAMP           NOT NULL,
  COLUMN_NAME    VARCHAR(1024 BYTES) NOT NULL,
  LABEL          VARCHAR(1024 BYTES),
  EXPIRES        TIMESTAMP           NOT NULL,
  PRIMARY KEY (ID, AT, COLUMN_NAME)
) USING TTL 1 SECONDS ON COLUMN EXPIRES;

-- Timers for rules that run after a decision, stored in the partition of that decision.
CREATE TABLE TOLLGATE_TIMERS (
  ID             VARBINARY(16)       NOT NULL,
  DELAY_US       BIGINT              NOT NULL,
  DUE            TIMESTAMP           NOT NULL,
  PRIMARY KEY (ID, DELAY_US)
);
CREATE INDEX TOLLGATE_TIMERS_IN_ORDER ON TOLLGATE_TIMERS (DUE);

-- The last completed period of each scheduled policy, and the reference time of each task's schedule. An
-- unfinished run has a second row that records its progress. Stored in partition 0.
CREATE TABLE TOLLGATE_RUNS (
  POLICY         VARCHAR(512 BYTES)  NOT NULL,  -- 'pack.name every …', 'pack.name so far' or 'task NAME'
  PERIOD_START   TIMESTAMP           NOT NULL,  -- local time if the period is longer than an hour
  PRIMARY KEY (POLICY)
);

-- Manual reviews, each stored in the partition of its decision.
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
  EXPIRES        TIMESTAMP           NOT NULL,
  PRIMARY KEY (ID)
) USING TTL 1 SECONDS ON COLUMN EXPIRES;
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
