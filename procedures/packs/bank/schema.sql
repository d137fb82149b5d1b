-- Banking messages: ISO 8583 card authorizations, and ISO 20022 credit transfers and status reports.

CREATE TABLE authorizations (
  pan             VARCHAR(36 BYTES)  NOT NULL, -- a token
  at              TIMESTAMP          NOT NULL,
  message_id      VARCHAR(96 BYTES)  NOT NULL,
  mti             VARCHAR(4 BYTES)   NOT NULL,
  cents           BIGINT             NOT NULL,
  issuer          VARCHAR(6 BYTES),
  terminal        VARCHAR(8),
  reverses        VARCHAR(96 BYTES),
  action          VARCHAR(8 BYTES)   NOT NULL,
  currency        VARCHAR(3 BYTES),            -- the numeric code
  euros           DECIMAL                      -- NULL without an exchange rate
) USING TTL 90 DAYS ON COLUMN at;
PARTITION TABLE authorizations ON COLUMN pan;
CREATE INDEX authorizations_of_card ON authorizations (pan, at);

CREATE TABLE transfers (
  debtor_iban     VARCHAR(36 BYTES)  NOT NULL, -- a token of the IBAN, or of the bank and account number
  at              TIMESTAMP          NOT NULL,
  transfer_id     VARCHAR(200)       NOT NULL,
  end_to_end_id   VARCHAR(35)        NOT NULL,
  amount          DECIMAL            NOT NULL,
  currency        VARCHAR(3 BYTES)   NOT NULL,
  creditor_iban   VARCHAR(36 BYTES),           -- likewise; tax payments and checks have no account
  phone           VARCHAR(36 BYTES),           -- a token
  action          VARCHAR(8 BYTES)   NOT NULL,
  euros           DECIMAL                      -- NULL without an exchange rate
) USING TTL 90 DAYS ON COLUMN at;
PARTITION TABLE transfers ON COLUMN debtor_iban;
CREATE INDEX transfers_of_debtor ON transfers (debtor_iban, at);

CREATE TABLE statuses (
  end_to_end_id   VARCHAR(36)        NOT NULL, -- or another reference to the transfer
  at              TIMESTAMP          NOT NULL,
  status_id       VARCHAR(200)       NOT NULL,
  status          VARCHAR(4 BYTES)   NOT NULL,
  reason          VARCHAR(4 BYTES),
  action          VARCHAR(8 BYTES)   NOT NULL
) USING TTL 90 DAYS ON COLUMN at;
PARTITION TABLE statuses ON COLUMN end_to_end_id;
CREATE INDEX statuses_of_transfer ON statuses (end_to_end_id, at);

CREATE STREAM transfer_decisions PARTITION ON COLUMN debtor_iban (
  debtor_iban     VARCHAR(36 BYTES)  NOT NULL,
  transfer_id     VARCHAR(200)       NOT NULL,
  end_to_end_id   VARCHAR(35)        NOT NULL,
  action          VARCHAR(8 BYTES)   NOT NULL
);
CREATE TOPIC USING STREAM TRANSFER_DECISIONS PROPERTIES (topic.format=json, consumer.keys=TRANSFER_ID);
