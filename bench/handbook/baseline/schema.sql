CREATE TABLE payments (
  at           TIMESTAMP NOT NULL,
  scenario     TINYINT,               -- the label: 0 is genuine, and 1 to 3 are kinds of fraud
  cents        INTEGER   NOT NULL,
  customer_id  INTEGER   NOT NULL,
  terminal_id  INTEGER   NOT NULL,
  payment_id   BIGINT    NOT NULL
);
PARTITION TABLE payments ON COLUMN customer_id;
CREATE INDEX payments_of_customer ON payments (customer_id, at);
CREATE INDEX payments_of_terminal ON payments (terminal_id, at);
