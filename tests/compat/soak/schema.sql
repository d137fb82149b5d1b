-- The soak test replaces $TTL.

CREATE TABLE pays (
  id               BIGINT      NOT NULL,
  account_id       BIGINT      NOT NULL,
  device_id        BIGINT      NOT NULL,
  merchant_id      BIGINT      NOT NULL,
  cents            BIGINT      NOT NULL,
  at               TIMESTAMP   NOT NULL,
  revision         BIGINT,
  merchant_rank    BIGINT,
  account_cents    BIGINT,
  device_accounts  BIGINT,
  device_frauds    BIGINT,
  action           VARCHAR(8)  NOT NULL,
  label            VARCHAR(8)
) USING TTL $TTL SECONDS ON COLUMN at;
PARTITION TABLE pays ON COLUMN account_id;
CREATE INDEX pays_of_account ON pays (account_id, at);
CREATE INDEX pays_of_device ON pays (device_id, at);
CREATE INDEX pays_of_merchant ON pays (merchant_id, at);

CREATE STREAM decided PARTITION ON COLUMN account_id (
  id               BIGINT      NOT NULL,
  account_id       BIGINT      NOT NULL,
  revision         BIGINT,
  merchant_rank    BIGINT,
  account_cents    BIGINT,
  device_accounts  BIGINT,
  device_frauds    BIGINT,
  action           VARCHAR(8)  NOT NULL
);

CREATE STREAM findings PARTITION ON COLUMN account_id (
  id               BIGINT      NOT NULL,
  account_id       BIGINT      NOT NULL,
  account_pays     BIGINT
);
