CREATE TABLE transfers (
  account  VARCHAR(32)  NOT NULL,
  id       VARCHAR(32)  NOT NULL,
  at       TIMESTAMP    NOT NULL,
  device   VARCHAR(32)  NOT NULL,
  cents    BIGINT       NOT NULL,
  action   VARCHAR(16),
  label    VARCHAR(16)
) USING TTL 30 DAYS ON COLUMN at;
PARTITION TABLE transfers ON COLUMN account;
CREATE INDEX transfers_of_account ON transfers (account, at);
CREATE INDEX transfers_of_device ON transfers (device, at);

CREATE TABLE taps (
  account           VARCHAR(32)  NOT NULL,
  at                TIMESTAMP    NOT NULL,
  gate              INTEGER      NOT NULL,
  action            VARCHAR(16)  NOT NULL,
  label             VARCHAR(16),
  tollgate_arrival  TIMESTAMP    DEFAULT NOW HIDDEN,
  tollgate_result   INTEGER      HIDDEN
) USING TTL 30 DAYS ON COLUMN at;
PARTITION TABLE taps ON COLUMN account;
CREATE INDEX taps_of_account ON taps (account, at);

CREATE STREAM decided PARTITION ON COLUMN account (
  account  VARCHAR(32)  NOT NULL,
  id       VARCHAR(32)  NOT NULL,
  action   VARCHAR(16)  NOT NULL
);
