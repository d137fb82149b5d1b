-- Tables for the starter rules (docs/guides/starter-rules.md). All are partitioned by account, so each policy
-- can read the events of the others. Amounts are in cents of a single currency.

-- Reference data that your application inserts directly.

CREATE TABLE account_profiles (
  account_id      VARCHAR(64 BYTES)  NOT NULL,
  opened_at       TIMESTAMP          NOT NULL,
  PRIMARY KEY (account_id)
);
PARTITION TABLE account_profiles ON COLUMN account_id;

CREATE TABLE changes (
  account_id      VARCHAR(64 BYTES)  NOT NULL,
  at              TIMESTAMP          NOT NULL,
  what            VARCHAR(16 BYTES)  NOT NULL  -- password, email, phone, sim
) USING TTL 30 DAYS ON COLUMN at;
PARTITION TABLE changes ON COLUMN account_id;
CREATE INDEX changes_of_account ON changes (account_id, at);

CREATE TABLE credits (
  account_id      VARCHAR(64 BYTES)  NOT NULL,
  at              TIMESTAMP          NOT NULL,
  cents           BIGINT             NOT NULL,
  sender          VARCHAR(64 BYTES),           -- null for cash
  cash            TINYINT            DEFAULT 0 NOT NULL
) USING TTL 180 DAYS ON COLUMN at;
PARTITION TABLE credits ON COLUMN account_id;
CREATE INDEX credits_of_account ON credits (account_id, at);

-- Event tables, one per policy.

CREATE TABLE checkouts (
  account_id      VARCHAR(64 BYTES)  NOT NULL,
  at              TIMESTAMP          NOT NULL,
  checkout_id     VARCHAR(64 BYTES),
  cents           BIGINT             NOT NULL,
  card_token      VARCHAR(64 BYTES)  NOT NULL, -- never the card's number
  card_bin        VARCHAR(8 BYTES),
  card_country    VARCHAR(2 BYTES),
  ship_country    VARCHAR(2 BYTES),
  ip_country      VARCHAR(2 BYTES),
  ip              VARCHAR(45 BYTES),
  device_id       VARCHAR(128 BYTES),
  gift_card       TINYINT            DEFAULT 0 NOT NULL,
  action          VARCHAR(12 BYTES)  NOT NULL,
  label           VARCHAR(16 BYTES)            -- paid, declined, wrong_cvc, chargeback
) USING TTL 180 DAYS ON COLUMN at;
PARTITION TABLE checkouts ON COLUMN account_id;
CREATE INDEX checkouts_of_account ON checkouts (account_id, at);
CREATE INDEX checkouts_of_card ON checkouts (card_token, at);
CREATE INDEX checkouts_of_device ON checkouts (device_id, at);
CREATE INDEX checkouts_of_address ON checkouts (ip, at);

CREATE TABLE logins (
  account_id      VARCHAR(64 BYTES)  NOT NULL,
  at              TIMESTAMP          NOT NULL,
  login_id        VARCHAR(64 BYTES),
  password_ok     TINYINT            NOT NULL,
  ip              VARCHAR(45 BYTES),
  device_id       VARCHAR(128 BYTES),
  emulator        TINYINT            DEFAULT 0 NOT NULL,
  country         VARCHAR(2 BYTES),
  latitude        FLOAT,
  longitude       FLOAT,
  action          VARCHAR(12 BYTES)  NOT NULL,
  label           VARCHAR(16 BYTES)            -- passed or failed (the challenge), takeover
) USING TTL 180 DAYS ON COLUMN at;
PARTITION TABLE logins ON COLUMN account_id;
CREATE INDEX logins_of_account ON logins (account_id, at);
CREATE INDEX logins_of_device ON logins (device_id, at);
CREATE INDEX logins_of_address ON logins (ip, at);

CREATE TABLE transfers (
  account_id      VARCHAR(64 BYTES)  NOT NULL,
  at              TIMESTAMP          NOT NULL,
  transfer_id     VARCHAR(64 BYTES),
  cents           BIGINT             NOT NULL,
  payee_id        VARCHAR(64 BYTES)  NOT NULL,
  payee_country   VARCHAR(2 BYTES),
  balance_cents   BIGINT,                      -- before the transfer
  action          VARCHAR(12 BYTES)  NOT NULL,
  label           VARCHAR(16 BYTES)            -- released or stopped (after review), fraud
) USING TTL 180 DAYS ON COLUMN at;
PARTITION TABLE transfers ON COLUMN account_id;
CREATE INDEX transfers_of_account ON transfers (account_id, at);
CREATE INDEX transfers_of_payee ON transfers (payee_id, at);

CREATE TABLE promotions (
  account_id      VARCHAR(64 BYTES)  NOT NULL,
  at              TIMESTAMP          NOT NULL,
  promotion_id    VARCHAR(64 BYTES),
  offer           VARCHAR(32 BYTES)  NOT NULL,
  email           VARCHAR(254 BYTES),
  card_token      VARCHAR(64 BYTES),
  referrer_id     VARCHAR(64 BYTES),
  ip              VARCHAR(45 BYTES),
  device_id       VARCHAR(128 BYTES),
  action          VARCHAR(12 BYTES)  NOT NULL
) USING TTL 365 DAYS ON COLUMN at;
PARTITION TABLE promotions ON COLUMN account_id;
CREATE INDEX promotions_of_account ON promotions (account_id, at);
CREATE INDEX promotions_of_card ON promotions (card_token, at);
CREATE INDEX promotions_of_device ON promotions (device_id, at);
CREATE INDEX promotions_of_address ON promotions (ip, at);
CREATE INDEX promotions_of_referrer ON promotions (referrer_id, at);
CREATE INDEX promotions_of_mailbox ON promotions (email, at);
