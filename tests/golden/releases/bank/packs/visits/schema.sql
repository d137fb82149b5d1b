CREATE TABLE visits (
  account  INTEGER    NOT NULL,
  at       TIMESTAMP  NOT NULL,
  shop     INTEGER    NOT NULL
) USING TTL 30 DAYS ON COLUMN at;
PARTITION TABLE visits ON COLUMN account;
CREATE INDEX visits_of_account ON visits (account, at);
CREATE INDEX visits_of_shop ON visits (shop, at);
