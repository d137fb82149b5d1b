CREATE TABLE pays (
  id VARCHAR(32) NOT NULL,
  account VARCHAR(32) NOT NULL,
  at TIMESTAMP NOT NULL,
  cents INTEGER NOT NULL,
  action VARCHAR(8) NOT NULL,
  label VARCHAR(16)
);
PARTITION TABLE pays ON COLUMN account;
CREATE INDEX pays_of_account ON pays (account, at);

CREATE TABLE scores (account VARCHAR(32) NOT NULL, risk INTEGER DEFAULT 0 NOT NULL, PRIMARY KEY (account));
PARTITION TABLE scores ON COLUMN account;
