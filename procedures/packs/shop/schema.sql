-- The checkouts of an online marketplace, indexed by each entity that analysts investigate.

CREATE TABLE shop_checkouts (
  account_id    VARCHAR(32 BYTES)  NOT NULL,
  at            TIMESTAMP          NOT NULL,
  checkout_id   VARCHAR(32 BYTES)  NOT NULL,
  card_id       VARCHAR(32 BYTES)  NOT NULL,
  device_id     VARCHAR(32 BYTES),
  merchant_id   VARCHAR(32 BYTES)  NOT NULL,
  cents         BIGINT             NOT NULL,
  card_country  VARCHAR(2 BYTES),
  ip_country    VARCHAR(2 BYTES),
  action        VARCHAR(16 BYTES)  NOT NULL,
  label         VARCHAR(16 BYTES)            -- fraud, chargeback or genuine
) USING TTL 400 DAYS ON COLUMN at;
PARTITION TABLE shop_checkouts ON COLUMN account_id;
CREATE INDEX shop_checkouts_by_account ON shop_checkouts (account_id, at);
CREATE INDEX shop_checkouts_by_card ON shop_checkouts (card_id, at);
CREATE INDEX shop_checkouts_by_device ON shop_checkouts (device_id, at);
CREATE INDEX shop_checkouts_by_merchant ON shop_checkouts (merchant_id, at);
