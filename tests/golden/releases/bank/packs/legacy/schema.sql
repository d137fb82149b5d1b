CREATE TABLE orders (
  account  VARCHAR(32)  NOT NULL,
  id       VARCHAR(32)  NOT NULL,
  at       TIMESTAMP    NOT NULL,
  cents    BIGINT       NOT NULL,
  action   VARCHAR(16)  NOT NULL,
  label    VARCHAR(16)
) USING TTL 7 DAYS ON COLUMN at;
PARTITION TABLE orders ON COLUMN account;
CREATE INDEX orders_of_account ON orders (account, at);
