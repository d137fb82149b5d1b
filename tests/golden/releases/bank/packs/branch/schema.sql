CREATE TABLE withdrawals (
  account  BIGINT       NOT NULL,
  id       VARCHAR(32)  NOT NULL,
  at       TIMESTAMP    NOT NULL,
  cents    BIGINT       NOT NULL,
  action   VARCHAR(16)  NOT NULL
) USING TTL 30 DAYS ON COLUMN at;
PARTITION TABLE withdrawals ON COLUMN account;
CREATE INDEX withdrawals_of_account ON withdrawals (account, at);
