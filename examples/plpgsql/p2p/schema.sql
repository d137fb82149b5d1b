CREATE TABLE p2p_accounts (
  account_id  BIGINT  NOT NULL PRIMARY KEY,
  balance     BIGINT  NOT NULL CHECK (balance >= 0)
);
PARTITION TABLE p2p_accounts ON COLUMN account_id;

CREATE TABLE p2p_transfers (
  payer   BIGINT       NOT NULL,
  payee   BIGINT       NOT NULL,
  cents   BIGINT       NOT NULL,
  at      TIMESTAMP    DEFAULT NOW NOT NULL,
  action  VARCHAR(16)  NOT NULL
) USING TTL 30 DAYS ON COLUMN at;
PARTITION TABLE p2p_transfers ON COLUMN payer;
CREATE INDEX p2p_transfers_by_payer ON p2p_transfers (payer, at);
