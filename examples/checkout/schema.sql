CREATE TABLE orders (
  customer_id  VARCHAR(64)  NOT NULL,
  order_id     VARCHAR(64)  NOT NULL,
  cents        BIGINT       NOT NULL,
  at           TIMESTAMP    NOT NULL,
  action       VARCHAR(16)  NOT NULL
) USING TTL 30 DAYS ON COLUMN at;

PARTITION TABLE orders ON COLUMN customer_id;
CREATE INDEX orders_by_customer ON orders (customer_id, at);
