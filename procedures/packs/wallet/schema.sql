-- An example of stateful rules for a wallet: penalties, rewards, tags and asynchronous findings.

CREATE TABLE wallets (
  wallet_id       VARCHAR(64 BYTES)  NOT NULL,
  tier            TINYINT            DEFAULT 1 NOT NULL, -- 0: frozen
  PRIMARY KEY (wallet_id)
);
PARTITION TABLE wallets ON COLUMN wallet_id;

CREATE TABLE spends (
  wallet_id       VARCHAR(64 BYTES)  NOT NULL,
  spend_id        VARCHAR(64 BYTES)  NOT NULL,
  cents           BIGINT             NOT NULL,
  payee_id        VARCHAR(64 BYTES),
  device_id       VARCHAR(64 BYTES),
  at              TIMESTAMP          NOT NULL,
  address         VARCHAR(45 BYTES),
  action          VARCHAR(8 BYTES)   NOT NULL,
  label           VARCHAR(16 BYTES),
  challenge       VARCHAR(8 BYTES)                       -- passed, failed
);
PARTITION TABLE spends ON COLUMN wallet_id;
CREATE INDEX spends_of_wallet ON spends (wallet_id, at);
CREATE INDEX spends_of_device ON spends (device_id, at);

CREATE STREAM wallet_alerts PARTITION ON COLUMN wallet_id (
  wallet_id       VARCHAR(64 BYTES)  NOT NULL,
  spend_id        VARCHAR(64 BYTES),
  rules           VARCHAR(256)       NOT NULL,
  reasons         VARCHAR(1024)      NOT NULL
);
