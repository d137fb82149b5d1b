-- The server's own tables. Each row belongs to the partition it is in, whatever its values. New ones
-- come at the end; code knows the numbers of those that were there first.

-- Replies of calls that had an identity.
CREATE TABLE TOLLGATE_SESSIONS (
  IDENTITY       VARBINARY(640)      NOT NULL,
  AT             TIMESTAMP           NOT NULL,
  PARAMETERS     BIGINT              NOT NULL,
  REPLY          VARBINARY(1048576)  NOT NULL,
  PRIMARY KEY (IDENTITY)
);
CREATE INDEX TOLLGATE_SESSIONS_AT ON TOLLGATE_SESSIONS (AT);

-- Topics that were made while the server ran; in partition 0.
CREATE TABLE TOLLGATE_TOPICS (
  NAME           VARCHAR(249 BYTES)  NOT NULL,
  ID             VARBINARY(16)       NOT NULL,
  PARTITIONS     INTEGER             NOT NULL,
  CONFIGS        VARCHAR(65536 BYTES) NOT NULL,  -- a JSON object
  AT             TIMESTAMP           NOT NULL,
  PRIMARY KEY (NAME)
);

-- One partition of a topic whose records are kept as batches.
CREATE TABLE TOLLGATE_LOGS (
  TOPIC          BIGINT              NOT NULL,
  PART           INTEGER             NOT NULL,
  FIRST_OFFSET   BIGINT              NOT NULL,
  NEXT_OFFSET    BIGINT              NOT NULL,
  BYTES          BIGINT              NOT NULL,
  PRIMARY KEY (TOPIC, PART)
);

-- Its batches. Offsets and times are the log's; inside the bytes they may be the producer's.
CREATE TABLE TOLLGATE_BATCHES (
  TOPIC          BIGINT              NOT NULL,
  PART           INTEGER             NOT NULL,
  NEXT_OFFSET    BIGINT              NOT NULL,  -- behind the batch's last record
  BASE_OFFSET    BIGINT              NOT NULL,
  MAX_TIME       TIMESTAMP           NOT NULL,
  BATCH          VARBINARY(1048576)  NOT NULL,
  PRIMARY KEY (TOPIC, PART, NEXT_OFFSET)
);
CREATE INDEX TOLLGATE_BATCHES_IN_ORDER ON TOLLGATE_BATCHES (TOPIC, PART, NEXT_OFFSET);

-- What is known here of idempotent producers: the last batches of each, in each partition of a topic.
CREATE TABLE TOLLGATE_PRODUCERS (
  TOPIC          BIGINT              NOT NULL,
  PART           INTEGER             NOT NULL,
  PRODUCER       BIGINT              NOT NULL,
  EPOCH          SMALLINT            NOT NULL,
  AT             TIMESTAMP           NOT NULL,
  BATCHES        VARBINARY(80)       NOT NULL,
  PRIMARY KEY (TOPIC, PART, PRODUCER)
) USING TTL 24 HOURS ON COLUMN AT;

-- Consumer groups, each in the partition of its name.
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

-- How far each export has come with the stream's rows of this partition. The lake also keeps NAME/claim,
-- the end of the file that it writes, and NAME/picture, when the period of a table's last picture began.
CREATE TABLE TOLLGATE_EXPORTS (
  NAME           VARCHAR(128 BYTES)  NOT NULL,
  STREAM         VARCHAR(249 BYTES)  NOT NULL,
  NEXT_OFFSET    BIGINT              NOT NULL,
  AT             TIMESTAMP           NOT NULL,
  PRIMARY KEY (NAME, STREAM)
);

-- Numbers that are given out once: producer ids, schema ids; in partition 0.
CREATE TABLE TOLLGATE_COUNTERS (
  NAME           VARCHAR(64 BYTES)   NOT NULL,
  NEXT_NUMBER    BIGINT              NOT NULL,
  PRIMARY KEY (NAME)
);

-- What the schema registry was told, in order; in partition 0.
CREATE TABLE TOLLGATE_SCHEMAS (
  CHANGE_NUMBER  BIGINT              NOT NULL,
  CHANGE         VARBINARY(1048576)  NOT NULL,
  PRIMARY KEY (CHANGE_NUMBER)
);
CREATE INDEX TOLLGATE_SCHEMAS_IN_ORDER ON TOLLGATE_SCHEMAS (CHANGE_NUMBER);

-- What the schemas of the build and of the configuration declared when that was last brought into this data;
-- the same in every partition.
CREATE TABLE TOLLGATE_DECLARATIONS (
  NAME           VARCHAR(256 BYTES)  NOT NULL,  -- its kind, and its name
  DDL            VARCHAR(1048576 BYTES) NOT NULL,
  PRIMARY KEY (NAME)
);

-- What policies decided, each in the partition of its event: enough to answer a repetition, and to explain it
-- when rules, lists and histories have changed.
CREATE TABLE TOLLGATE_DECISIONS (
  ID             VARBINARY(16)       NOT NULL,  -- of the event's own id, or made up
  AT             TIMESTAMP           NOT NULL,
  EXPIRES        TIMESTAMP           NOT NULL,  -- by the TTL of that time, which may have changed
  DECISION       VARBINARY(1048576)  NOT NULL,
  PRIMARY KEY (ID)
) USING TTL 1 SECONDS ON COLUMN EXPIRES;
CREATE INDEX TOLLGATE_DECISIONS_IN_ORDER ON TOLLGATE_DECISIONS (AT);

-- Entries of the lists that rules ask; the same in every partition. The entry '' says that the list was made.
CREATE TABLE TOLLGATE_LISTS (
  LIST           VARCHAR(128 BYTES)  NOT NULL,
  ENTRY          VARCHAR(1024 BYTES) NOT NULL,
  UNTIL          TIMESTAMP,                     -- null: for good
  REASON         VARCHAR(1024 BYTES),
  AUTHOR         VARCHAR(128 BYTES),
  AT             TIMESTAMP           NOT NULL,
  PRIMARY KEY (LIST, ENTRY)
);
CREATE INDEX TOLLGATE_LISTS_IN_ORDER ON TOLLGATE_LISTS (LIST, ENTRY);

-- The rules that were in force, with the tables they were written for; in partition 0.
CREATE TABLE TOLLGATE_RULESETS (
  PACK           VARCHAR(128 BYTES)  NOT NULL,
  RULESET        BIGINT              NOT NULL,
  AT             TIMESTAMP           NOT NULL,  -- when it was first deployed
  DDL            VARCHAR(1048576 BYTES) NOT NULL,
  PRIMARY KEY (PACK, RULESET)
);

-- Who did what with the rules of a pack; in partition 0.
CREATE TABLE TOLLGATE_DEPLOYMENTS (
  PACK           VARCHAR(128 BYTES)  NOT NULL,
  SERIAL         BIGINT              NOT NULL,  -- from 1
  AT             TIMESTAMP           NOT NULL,
  KIND           VARCHAR(16 BYTES)   NOT NULL,
  RULESET        BIGINT              NOT NULL,
  AUTHOR         VARCHAR(128 BYTES),
  NOTE           VARCHAR(1024 BYTES),
  GUARDS         VARCHAR(1048576 BYTES),        -- JSON
  PRIMARY KEY (PACK, SERIAL)
);
CREATE INDEX TOLLGATE_DEPLOYMENTS_IN_ORDER ON TOLLGATE_DEPLOYMENTS (PACK, SERIAL);

-- Entries that lists had, for back-tests; in partition 0.
CREATE TABLE TOLLGATE_FORMER_ENTRIES (
  LIST           VARCHAR(128 BYTES)  NOT NULL,
  ENTRY          VARCHAR(1024 BYTES) NOT NULL,
  AT             TIMESTAMP           NOT NULL,
  UNTIL          TIMESTAMP,
  AUTHOR         VARCHAR(128 BYTES),
  ENDED_AT       TIMESTAMP           NOT NULL,
  WAS_REMOVED    TINYINT             NOT NULL,  -- 0: another entry took its place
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

-- When an event got which label, beside its decision. The event's row has only the latest.
CREATE TABLE TOLLGATE_LABELS (
  ID             VARBINARY(16)       NOT NULL,
  AT             TIMESTAMP           NOT NULL,
  COLUMN_NAME    VARCHAR(1024 BYTES) NOT NULL,
  LABEL          VARCHAR(1024 BYTES),
  EXPIRES        TIMESTAMP           NOT NULL,
  PRIMARY KEY (ID, AT, COLUMN_NAME)
) USING TTL 1 SECONDS ON COLUMN EXPIRES;

-- Rules that have yet to run after a decision, beside it.
CREATE TABLE TOLLGATE_TIMERS (
  ID             VARBINARY(16)       NOT NULL,
  DELAY_US       BIGINT              NOT NULL,
  DUE            TIMESTAMP           NOT NULL,
  PRIMARY KEY (ID, DELAY_US)
);
CREATE INDEX TOLLGATE_TIMERS_IN_ORDER ON TOLLGATE_TIMERS (DUE);

-- The last period in which each scheduled policy ran to its end, and the time that the schedule of each task
-- counts from; in partition 0. A run that has not ended has a second row, with its last turn.
CREATE TABLE TOLLGATE_RUNS (
  POLICY         VARCHAR(512 BYTES)  NOT NULL,  -- pack.name every …, pack.name so far, or task NAME
  PERIOD_START   TIMESTAMP           NOT NULL,  -- of more than an hour: as clocks in its zone show it
  PRIMARY KEY (POLICY)
);

-- Decisions that a person has to look at, beside them.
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

-- Users, roles and browsers' sessions; in partition 0. The entry '' has the version of them all.
CREATE TABLE TOLLGATE_ACCOUNTS (
  NAME           VARCHAR(512 BYTES)  NOT NULL,  -- its kind, a slash, and its name
  ENTRY          VARCHAR(65536 BYTES) NOT NULL, -- JSON
  PRIMARY KEY (NAME)
);
CREATE INDEX TOLLGATE_ACCOUNTS_IN_ORDER ON TOLLGATE_ACCOUNTS (NAME);

-- Who logged in, was refused, changed something or read personal data; in partition 0.
CREATE STREAM TOLLGATE_AUDIT (
  SERIAL         BIGINT              NOT NULL,  -- its offset
  AT_US          BIGINT              NOT NULL,
  KIND           VARCHAR(1024 BYTES) NOT NULL,
  USER_NAME      VARCHAR(1024 BYTES) NOT NULL,
  ORIGIN         VARCHAR(1024 BYTES) NOT NULL,
  SUBJECT        VARCHAR(1024 BYTES) NOT NULL,
  PREVIOUS       VARCHAR(64 BYTES)   NOT NULL,
  HASH           VARCHAR(64 BYTES)   NOT NULL
);
