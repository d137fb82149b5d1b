-- CHECK constraints
CREATE TABLE ddl_w (id int PRIMARY KEY, balance bigint CHECK (balance >= 0) CHECK (balance < 1000),
  kind text CONSTRAINT known CHECK (kind IN ('a', 'b')), mail varchar(20) CHECK (mail LIKE '%@%' AND length(mail) > 3),
  code text CHECK (code ~ '^[A-Z]{3}$'), opened timestamp, closed timestamp, parts int CHECK (100 / parts BETWEEN 1 AND 50),
  CHECK (closed > opened + interval '1 day'), CHECK (CASE WHEN kind = 'b' THEN balance IS NOT NULL ELSE true END));
INSERT INTO ddl_w (id) VALUES (1);
INSERT INTO ddl_w VALUES (2, 5, 'b', 'a@bc', 'EUR', '2024-01-01', '2024-01-03', 2);
INSERT INTO ddl_w (id, balance) VALUES (3, 1), (4, -1);
INSERT INTO ddl_w (id) VALUES (2) ON CONFLICT ON CONSTRAINT ddl_w_pkey DO UPDATE SET balance = -1;
INSERT INTO ddl_w (id, balance) VALUES (2, -1) ON CONFLICT DO NOTHING;
INSERT INTO ddl_w (id) VALUES (NULL);
UPDATE ddl_w SET balance = balance - 6 WHERE id = 2;
UPDATE ddl_w SET kind = 'c';
UPDATE ddl_w SET kind = 'b';
UPDATE ddl_w SET mail = 'a@b';
UPDATE ddl_w SET code = 'eur';
UPDATE ddl_w SET closed = '2024-01-02';
UPDATE ddl_w SET parts = 0;
UPDATE ddl_w SET parts = 1;
ALTER TABLE ddl_w ADD CONSTRAINT rich CHECK (balance > 5);
ALTER TABLE ddl_w ADD CONSTRAINT known CHECK (balance > 0);
ALTER TABLE ddl_w ADD COLUMN n int DEFAULT 0 CHECK (n > 0);
ALTER TABLE ddl_w ADD CHECK (missing > 0);
ALTER TABLE ddl_w ADD CHECK (balance);
ALTER TABLE ddl_w ADD CHECK (sum(balance) > 0);
ALTER TABLE ddl_w ADD CHECK (id IN (SELECT 1));
ALTER TABLE ONLY public.ddl_w ADD CHECK (ddl_w.id < 10), DROP CONSTRAINT known, DROP CONSTRAINT IF EXISTS gone, DROP opened;
UPDATE ddl_w SET kind = 'c', closed = '2000-01-01';
SELECT * FROM ddl_w;
SELECT conname::text, contype::text FROM pg_constraint WHERE conrelid = 'ddl_w'::regclass;
SELECT pg_get_constraintdef(oid), pg_get_constraintdef(oid, true) FROM pg_constraint WHERE conname = 'ddl_w_balance_check';
-- unsupported
ALTER TABLE ddl_w ADD CHECK (closed < now());
-- unsupported
ALTER TABLE ddl_w ADD CHECK (random() < 2);
-- unsupported
ALTER TABLE ddl_w ADD CHECK (id > 0) NOT VALID;

-- Column types and defaults
CREATE TABLE IF NOT EXISTS "public"."ddl_t" ("index" int8, "Amount" numeric(6, 2) DEFAULT 1.005, whole decimal(4) DEFAULT (2.5),
  r real DEFAULT 0.1, f24 float(24), f53 FLOAT(53) DEFAULT 0.1234567890123456, d date DEFAULT DATE '2024-02-29', t time(1) DEFAULT '10:00:00.26',
  ts timestamp DEFAULT '2024-01-01 10:00'::timestamp without time zone, ts0 timestamp(0), tz timestamp(3) with time zone,
  v character varying DEFAULT 'x'::character varying, v3 varchar(3), b bytea DEFAULT 'ab', ok bool DEFAULT true,
  j json DEFAULT '{"b":1, "a":2}', jb jsonb DEFAULT '{"b":1, "a":2.0}'::jsonb, s int2 DEFAULT '-1'::integer);
CREATE TABLE IF NOT EXISTS ddl_t (other int);
CREATE TABLE ddl_t (other int);
INSERT INTO ddl_t ("index") VALUES (1) RETURNING *;
INSERT INTO ddl_t VALUES (2, 0.0049999999999999, -0.5, 1.23456789, 1e10, 1e-300, timestamp '1969-12-31 23:00', '24:00', '2024-01-01 10:00+05',
  '1999-12-31 23:59:58.5', '2024-01-01 10:00:00.12345+05', repeat('x', 3), 'ab    ', '\x00ff', 'no', '[1,  2]', '[1,  2]', 1.5);
INSERT INTO ddl_t ("Amount") VALUES (9999.995);
INSERT INTO ddl_t (r) VALUES (1e39);
INSERT INTO ddl_t (v3) VALUES ('abcd');
INSERT INTO ddl_t (j) VALUES ('{');
INSERT INTO ddl_t (d) VALUES (1);
UPDATE ddl_t SET "Amount" = "Amount" / 3 + 2, d = d + 1;
CREATE INDEX ON ddl_t USING btree (d);
CREATE INDEX IF NOT EXISTS ddl_t_d_idx ON ddl_t (r);
CREATE INDEX ON ddl_t ("Amount");
SELECT * FROM ddl_t;
SELECT "index" FROM ddl_t WHERE d = '2024-03-01' AND jb = '{"a": 2, "b": 1}' AND r <> 0.1;
SELECT "index" FROM ddl_t WHERE "Amount" = 2.340 OR d < timestamp '1970-01-01 00:00:01';
SELECT sum("Amount"), avg("Amount"), sum(r), max(d), min(t), max(v3), max(ts) FROM ddl_t;
SELECT jb, count(*) FROM ddl_t GROUP BY jb;
SELECT attname::text, format_type(atttypid, atttypmod) FROM pg_attribute WHERE attrelid = 'ddl_t'::regclass AND attnum > 0;
SELECT column_name::text, data_type::text, character_maximum_length::int, numeric_precision::int, numeric_scale::int, datetime_precision::int
  FROM information_schema.columns WHERE table_name = 'ddl_t';
ALTER TABLE ddl_t ADD CHECK ("Amount" <> 2.3);
ALTER TABLE ddl_t ALTER "Amount" TYPE numeric(6, 1);
ALTER TABLE ddl_t ALTER "Amount" TYPE numeric(6, 0), ALTER ts SET DATA TYPE date, ALTER v DROP DEFAULT, ADD IF NOT EXISTS v int;
ALTER TABLE ddl_t ALTER v3 SET NOT NULL;
ALTER TABLE ddl_t ALTER j SET DEFAULT '{';
ALTER TABLE ddl_t ADD today date DEFAULT CURRENT_DATE, ADD made timestamp(0) DEFAULT now();
ALTER TABLE IF EXISTS ddl_missing ADD a int;
INSERT INTO ddl_t (v) VALUES (repeat('x', 5000));
SELECT "Amount", ts, length(v), today::timestamp::time, made = date_trunc('second', made) FROM ddl_t;
-- unsupported
CREATE TABLE ddl_x1 (a serial);
-- unsupported
CREATE TABLE ddl_x2 (a int[]);
-- unsupported
CREATE TABLE ddl_x3 (a char(3));
-- unsupported
CREATE TABLE ddl_x4 (a int REFERENCES ddl_w (id));
-- unsupported
CREATE TABLE ddl_x5 (a jsonb PRIMARY KEY);
-- unsupported
CREATE TABLE ddl_x6 (a int DEFAULT 1 + 1);
-- unsupported
CREATE TABLE ddl_x7 (a numeric(38, 18));

-- Unique constraints
CREATE TABLE ddl_u (a int UNIQUE, b text, c int, d int, UNIQUE (b, c), UNIQUE NULLS NOT DISTINCT (d));
INSERT INTO ddl_u VALUES (NULL, NULL, 0, 1), (NULL, NULL, 0, 2), (0, '', 0, NULL);
INSERT INTO ddl_u VALUES (0, NULL, NULL, 3);
INSERT INTO ddl_u VALUES (1, '', 0, 3);
INSERT INTO ddl_u VALUES (1, 'x', 0, NULL);
CREATE UNIQUE INDEX ddl_u_b ON ddl_u (b);
CREATE UNIQUE INDEX ddl_u_lower ON ddl_u (lower(b)) WHERE d > 0;
CREATE UNIQUE INDEX ddl_u_strict ON ddl_u (b) NULLS NOT DISTINCT;
INSERT INTO ddl_u (b, d) VALUES ('x', 4), ('X', 5);
INSERT INTO ddl_u (d) VALUES (6) ON CONFLICT (a) DO NOTHING;
DELETE FROM ddl_u WHERE d = 1;
SELECT * FROM ddl_u;

-- Views
CREATE TABLE ddl_p (day date, shop varchar(9), cents bigint, fee numeric(8, 2), fraud int);
CREATE VIEW ddl_daily AS SELECT day, count(*), sum(cents) AS cents, sum(CASE WHEN fraud = 1 THEN cents ELSE 0 END) AS lost,
  sum(CASE WHEN fraud = 1 THEN 1 ELSE 0 END) AS frauds, sum(fee) AS fees, min(fee), max(shop) FROM public.ddl_p GROUP BY day;
CREATE VIEW ddl_rate AS SELECT shop, sum(cents) FILTER (WHERE fraud = 1) / sum(cents) AS "Rate", avg(fraud) FROM public.ddl_p GROUP BY 1;
CREATE VIEW ddl_top AS SELECT shop FROM ddl_rate ORDER BY "Rate" DESC LIMIT 1;
CREATE VIEW ddl_twice AS SELECT sum(cents), sum(fee) FROM ddl_p;
INSERT INTO ddl_p VALUES ('2024-01-01', 'a', 100, 1.5, 1), ('2024-01-01', 'a', 200, 2.5, 0), ('2024-01-02', 'b', 7, NULL, 0);
SELECT *, lost / cents AS by_amount, frauds / count AS by_count FROM ddl_daily;
SELECT * FROM ddl_rate;
SELECT * FROM ddl_top;
SELECT table_name::text, column_name::text, data_type::text FROM information_schema.columns WHERE table_name IN ('ddl_daily', 'ddl_rate');
CREATE OR REPLACE VIEW ddl_rate AS SELECT shop, sum(fee) AS "Rate", avg(cents), count(*) FROM public.ddl_p WHERE fee > 0 GROUP BY 1;
CREATE OR REPLACE VIEW ddl_rate AS SELECT shop FROM ddl_p;
SELECT * FROM ddl_top;
DROP VIEW ddl_daily RESTRICT;
DROP TABLE ddl_p;
DROP TABLE IF EXISTS ddl_p, ddl_u, ddl_missing CASCADE;
SELECT * FROM ddl_top;
