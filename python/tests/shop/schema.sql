CREATE TABLE payments (
  customer_id  BIGINT       NOT NULL,
  payment_id   BIGINT       NOT NULL,
  at           TIMESTAMPTZ  NOT NULL,
  amount       DECIMAL,
  is_online    BOOLEAN,
  label        TEXT
);
PARTITION TABLE payments ON COLUMN customer_id;
CREATE INDEX payments_by_customer ON payments (customer_id, at);

CREATE TABLE visits (customer_id BIGINT NOT NULL, at TIMESTAMPTZ NOT NULL, device_id TEXT);
PARTITION TABLE visits ON COLUMN customer_id;
CREATE INDEX visits_by_customer ON visits (customer_id, at);

CREATE TABLE refunds (
  customer_id  BIGINT       NOT NULL,
  refund_id    BIGINT       NOT NULL,
  at           TIMESTAMPTZ  NOT NULL,
  amount       DECIMAL,
  action       TEXT,
  label        TEXT
);
PARTITION TABLE refunds ON COLUMN customer_id;
CREATE INDEX refunds_by_customer ON refunds (customer_id, at);
