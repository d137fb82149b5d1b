CREATE TABLE sales (
  id VARCHAR(32) NOT NULL,
  account VARCHAR(32) NOT NULL,
  pan VARCHAR(36 BYTES) NOT NULL,
  shop VARCHAR(32) NOT NULL,
  at TIMESTAMP NOT NULL,
  cents INTEGER NOT NULL,
  action VARCHAR(8) NOT NULL,
  label VARCHAR(16)
);
PARTITION TABLE sales ON COLUMN account;
CREATE INDEX sales_of_account ON sales (account, at);
CREATE INDEX sales_of_card ON sales (pan, at);
CREATE INDEX sales_of_shop ON sales (shop, at);
