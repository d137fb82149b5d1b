-- Card payments in the format of the Fraud Detection Handbook: customers, terminals and delayed labels.

CREATE TABLE payments (
  customer_id     INTEGER            NOT NULL,
  at              TIMESTAMP          NOT NULL,
  payment_id      BIGINT             NOT NULL,
  terminal_id     INTEGER            NOT NULL,
  cents           INTEGER            NOT NULL,
  action          VARCHAR(8 BYTES)   NOT NULL,
  label           VARCHAR(16 BYTES)            -- fraud, genuine; null: not known yet
);
PARTITION TABLE payments ON COLUMN customer_id;
CREATE INDEX payments_of_customer ON payments (customer_id, at);
CREATE INDEX payments_of_terminal ON payments (terminal_id, at);
