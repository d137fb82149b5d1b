CREATE TABLE payments (
  account  VARCHAR(32)  NOT NULL,
  id       VARCHAR(32)  NOT NULL,
  at       TIMESTAMP    NOT NULL,
  card     VARCHAR(64)  NOT NULL,
  cents    BIGINT       NOT NULL,
  action   VARCHAR(16)  NOT NULL,
  label    VARCHAR(16)
) USING TTL 30 DAYS ON COLUMN at;
PARTITION TABLE payments ON COLUMN account;
CREATE INDEX payments_of_account ON payments (account, at);
CREATE INDEX payments_of_card ON payments (card, at);

CREATE TABLE logins (
  account           VARCHAR(32)  NOT NULL,
  at                TIMESTAMP    NOT NULL,
  action            VARCHAR(16)  NOT NULL,
  tollgate_arrival  TIMESTAMP    DEFAULT NOW HIDDEN,
  tollgate_result   INTEGER      HIDDEN
) USING TTL 30 DAYS ON COLUMN at;
PARTITION TABLE logins ON COLUMN account;
CREATE INDEX logins_of_account ON logins (account, at);
