CREATE TABLE accounts (
  id BIGINT NOT NULL,
  name VARCHAR(40) DEFAULT 'nobody' NOT NULL,
  tier TINYINT,
  balance DECIMAL,
  score FLOAT,
  opened TIMESTAMPTZ,
  photo VARBINARY(16),
  CONSTRAINT accounts_key PRIMARY KEY (id),
  CONSTRAINT accounts_once UNIQUE (id, name)
);
PARTITION TABLE accounts ON COLUMN id;
CREATE INDEX accounts_by_tier ON accounts (tier, opened);
CREATE VIEW tiers (tier, members) AS SELECT tier, COUNT(*) FROM accounts GROUP BY tier;
CREATE STREAM notices PARTITION ON COLUMN id (id BIGINT NOT NULL, words VARCHAR(100));
CREATE TABLE notes (id INTEGER NOT NULL, words VARCHAR(100), written TIMESTAMPTZ, PRIMARY KEY (id));
