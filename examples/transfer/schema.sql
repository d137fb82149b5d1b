CREATE TABLE accounts (
  account_id   BIGINT       NOT NULL PRIMARY KEY,
  balance      BIGINT       NOT NULL CHECK (balance >= 0)
);
PARTITION TABLE accounts ON COLUMN account_id;

CREATE TABLE transfers (
  transfer_id  VARCHAR(64)  NOT NULL,
  payer        BIGINT       NOT NULL,
  payee        BIGINT       NOT NULL,
  cents        BIGINT       NOT NULL,
  at           TIMESTAMP    DEFAULT NOW NOT NULL,
  action       VARCHAR(16)  NOT NULL,
  label        VARCHAR(16)
) USING TTL 30 DAYS ON COLUMN at;
PARTITION TABLE transfers ON COLUMN payer;
CREATE INDEX transfers_by_payer ON transfers (payer, at);
