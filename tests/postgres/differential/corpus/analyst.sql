-- Queries of fraud analysts and BI tools.
CREATE TABLE an_users (id INTEGER NOT NULL PRIMARY KEY, email TEXT, country VARCHAR(2), joined TIMESTAMPTZ, referrer INTEGER);
CREATE TABLE an_payments (id BIGINT NOT NULL PRIMARY KEY, user_id INTEGER, merchant VARCHAR(20), ts TIMESTAMPTZ,
  cents BIGINT, amount NUMERIC(12,2), score DOUBLE PRECISION, fraud INTEGER, status TEXT, device TEXT, details JSONB);
INSERT INTO an_users SELECT i, 'User.' || i || '@' || (ARRAY['mail.com', 'example.org', 'temp.io'])[1 + i % 3],
  (ARRAY['US', 'DE', 'BR', NULL])[1 + i % 4], TIMESTAMPTZ '2023-11-20 08:00Z' + i * INTERVAL '41 hours', NULLIF(i / 3, 0)
  FROM generate_series(1, 24) i;
INSERT INTO an_payments SELECT i, 1 + i * i % 41 % 22, (ARRAY['books', 'games', 'travel', 'fuel', 'gifts'])[1 + i * 7 % 11 % 5],
  TIMESTAMPTZ '2024-01-01 00:00Z' + i * i * INTERVAL '97 seconds', 50 + i * 7919 % 20011, (50 + i * 7919 % 20011) / 100.0,
  i * 37 % 128 / 128.0, (i * 37 % 128 > 100 AND i % 3 > 0)::int, CASE WHEN i % 7 < 2 THEN 'declined' ELSE 'approved' END,
  'd' || NULLIF(i % 31, 0), jsonb_build_object('ip', '10.0.' || i % 5 || '.' || i % 9, 'rules', ARRAY['r' || i % 4, 'v' || i % 3],
  'card', jsonb_build_object('bin', 411100 + i % 6)) FROM generate_series(1, 300) i;

-- Rates and reports
SELECT SUM(cents) FILTER (WHERE fraud = 1) / SUM(cents) FROM an_payments;
SELECT merchant, COUNT(*), ROUND(100.0 * SUM(fraud) / COUNT(*), 2) AS rate FROM an_payments GROUP BY 1 ORDER BY rate DESC, 1;
SELECT country, AVG(amount), AVG(fraud), SUM(fraud)::float / NULLIF(COUNT(p.id), 0)
  FROM an_users u LEFT JOIN an_payments p ON p.user_id = u.id GROUP BY country;
SELECT merchant, SUM(amount) / SUM(SUM(amount)) OVER () AS share FROM an_payments GROUP BY merchant;
SELECT CASE WHEN GROUPING(merchant) = 1 THEN 'total' ELSE merchant END, status, SUM(amount)
  FROM an_payments GROUP BY ROLLUP (merchant, status) ORDER BY GROUPING(merchant), 1, 2;
SELECT date_trunc('month', ts)::date, country, COUNT(DISTINCT user_id), SUM(cents)
  FROM an_payments JOIN an_users u ON u.id = user_id GROUP BY CUBE (1, 2);
SELECT u.id, u.email, MAX(ts) - MIN(ts) AS active FROM an_users u JOIN an_payments ON user_id = u.id GROUP BY u.id;
SELECT to_char(ts, 'YYYY-MM') AS month, SUM(amount) / LAG(SUM(amount)) OVER (ORDER BY to_char(ts, 'YYYY-MM')) - 1 AS growth
  FROM an_payments GROUP BY month ORDER BY month;
SELECT EXTRACT(ISODOW FROM ts) AS weekday, EXTRACT(HOUR FROM ts AT TIME ZONE 'America/New_York')::int / 6, COUNT(*)
  FROM an_payments GROUP BY 1, 2;
SELECT merchant, to_char(SUM(amount), 'FM999,999.00'), bool_or(fraud = 1), every(cents > 200) FROM an_payments GROUP BY 1;

-- Cohorts, funnels and sessions
SELECT date_trunc('week', joined) AS cohort, (ts::date - joined::date) / 28 AS period, COUNT(DISTINCT u.id)
  FROM an_users u JOIN an_payments p ON p.user_id = u.id GROUP BY cohort, period;
SELECT EXTRACT(MONTH FROM age(ts, joined)) AS months, ROUND(AVG(fraud), 4) FROM an_users u, an_payments WHERE u.id = user_id GROUP BY 1;
WITH months AS (SELECT DISTINCT user_id, date_trunc('month', ts) AS m FROM an_payments)
  SELECT a.m, COUNT(b.user_id)::numeric / COUNT(*) FROM months a
  LEFT JOIN months b ON a.user_id = b.user_id AND b.m = a.m + INTERVAL '1 month' GROUP BY 1;
SELECT COUNT(*), COUNT(a.ts), COUNT(b.ts), AVG(b.ts - a.ts) FROM an_users u
  LEFT JOIN LATERAL (SELECT ts FROM an_payments WHERE user_id = u.id AND status = 'declined' ORDER BY ts LIMIT 1) a ON true
  LEFT JOIN LATERAL (SELECT MIN(ts) AS ts FROM an_payments WHERE user_id = u.id AND fraud = 1 AND ts > a.ts) b ON true;
SELECT step, n, ROUND(n * 1.0 / FIRST_VALUE(n) OVER (ORDER BY n DESC), 3) FROM (SELECT 'joined' AS step, COUNT(*) AS n FROM an_users
  UNION ALL SELECT 'paid', COUNT(DISTINCT user_id) FROM an_payments) f;
WITH gaps AS (SELECT *, ts - LAG(ts) OVER (PARTITION BY user_id ORDER BY ts) > INTERVAL '2 days' AS is_new FROM an_payments),
  numbered AS (SELECT *, SUM(COALESCE(is_new, true)::int) OVER (PARTITION BY user_id ORDER BY ts) AS session FROM gaps)
  SELECT user_id, session, COUNT(*), EXTRACT(EPOCH FROM MAX(ts) - MIN(ts)) / 60 FROM numbered GROUP BY 1, 2;
SELECT user_id, MIN(d), COUNT(*) FROM (SELECT user_id, d, d - (ROW_NUMBER() OVER (PARTITION BY user_id ORDER BY d))::int AS island
  FROM (SELECT DISTINCT user_id, date(ts) AS d FROM an_payments) days) s GROUP BY user_id, island HAVING COUNT(*) > 1;
SELECT user_id, string_agg(LEFT(status, 1), '' ORDER BY ts) ~ 'dda' FROM an_payments GROUP BY 1;
SELECT DISTINCT ON (user_id) user_id, ts, amount FROM an_payments ORDER BY user_id, ts DESC;
SELECT user_id, NTILE(4) OVER (ORDER BY MAX(ts)), NTILE(4) OVER (ORDER BY SUM(cents), user_id) FROM an_payments GROUP BY 1;

-- Distributions and model performance
SELECT merchant, percentile_cont(0.95) WITHIN GROUP (ORDER BY amount), percentile_disc(0.5) WITHIN GROUP (ORDER BY amount),
  mode() WITHIN GROUP (ORDER BY user_id) FROM an_payments GROUP BY 1;
SELECT unnest(percentile_cont(ARRAY[0.25, 0.5, 0.75]) WITHIN GROUP (ORDER BY cents)) FROM an_payments;
SELECT id, (amount - AVG(amount) OVER w) / NULLIF(STDDEV(amount) OVER w, 0) FROM an_payments WINDOW w AS (PARTITION BY user_id);
SELECT id, (score - AVG(score) OVER w) / NULLIF(STDDEV_POP(score) OVER w, 0) FROM an_payments
  WINDOW w AS (ORDER BY ts ROWS BETWEEN 20 PRECEDING AND 1 PRECEDING);
WITH m AS (SELECT percentile_cont(0.5) WITHIN GROUP (ORDER BY cents) AS median FROM an_payments)
  SELECT percentile_cont(0.5) WITHIN GROUP (ORDER BY abs(cents - median)) FROM an_payments, m;
SELECT width_bucket(score, 0, 1, 10) AS bucket, AVG(fraud), repeat('#', (COUNT(*) / 5)::int) FROM an_payments GROUP BY 1 ORDER BY 1;
SELECT t, SUM(fraud) FILTER (WHERE score >= t)::numeric / COUNT(*) FILTER (WHERE score >= t) AS "precision"
  FROM an_payments CROSS JOIN generate_series(0.5, 0.9, 0.1) t GROUP BY t;
SELECT (SUM(r * fraud) - SUM(fraud) * (SUM(fraud) + 1) / 2.0) / (SUM(fraud) * SUM(1 - fraud)) AS auc
  FROM (SELECT fraud, RANK() OVER (ORDER BY score) AS r FROM an_payments) s;
SELECT LEFT(cents::text, 1) AS digit, COUNT(*), ROUND(log(1 + 1.0 / LEFT(cents::text, 1)::int), 4) FROM an_payments GROUP BY 1;
SELECT ROUND(corr(score, fraud)::numeric, 6), ROUND(regr_slope(cents, score)::numeric, 3), var_samp(cents) FROM an_payments;
SELECT -SUM(p * ln(p)) FROM (SELECT COUNT(*) / SUM(COUNT(*)) OVER () AS p FROM an_payments GROUP BY merchant) s;
SELECT id, PERCENT_RANK() OVER w, CUME_DIST() OVER w FROM an_payments WINDOW w AS (PARTITION BY merchant ORDER BY score);

-- Velocity and time series
SELECT id, COUNT(*) OVER w, SUM(amount) OVER w, MAX(cents) OVER w FROM an_payments
  WINDOW w AS (PARTITION BY user_id ORDER BY ts RANGE BETWEEN INTERVAL '7 days' PRECEDING AND CURRENT ROW);
SELECT id, COUNT(*) FILTER (WHERE status = 'declined') OVER (ORDER BY ts RANGE '24 hours' PRECEDING EXCLUDE CURRENT ROW) FROM an_payments;
SELECT id, (SELECT COUNT(DISTINCT device) FROM an_payments b WHERE b.user_id = a.user_id
  AND b.ts BETWEEN a.ts - INTERVAL '3 days' AND a.ts) AS devices FROM an_payments a;
SELECT a.id, b.id FROM an_payments a JOIN an_payments b USING (user_id, merchant)
  WHERE a.id < b.id AND abs(EXTRACT(EPOCH FROM b.ts - a.ts)) < 86400;
SELECT d::date, COALESCE(SUM(amount), 0) FROM generate_series(DATE '2024-02-25', DATE '2024-03-05', '1 day') d
  LEFT JOIN an_payments ON ts::date = d AND fraud = 1 GROUP BY d ORDER BY d;
SELECT id, MAX(device) OVER (PARTITION BY run) FROM (SELECT id, device, COUNT(device) OVER (ORDER BY ts) AS run FROM an_payments) s;
SELECT ts::date, AVG(SUM(amount)) OVER (ORDER BY ts::date ROWS 6 PRECEDING) FROM an_payments GROUP BY ts::date;
SELECT date_bin('6 hours', ts, '2024-01-01'), COUNT(*) FROM an_payments WHERE ts < '2024-01-04' GROUP BY 1;

-- Links and attributes
SELECT device, array_agg(DISTINCT user_id) FROM an_payments GROUP BY 1 HAVING COUNT(DISTINCT user_id) > 6;
SELECT a.id, COUNT(*) FROM an_payments a JOIN an_payments b ON a.device = b.device OR a.details ->> 'ip' = b.details ->> 'ip'
  WHERE a.fraud = 1 GROUP BY 1;
WITH RECURSIVE ring AS (SELECT id, 0 AS depth, ARRAY[id] AS path FROM an_users WHERE referrer IS NULL
  UNION ALL SELECT u.id, depth + 1, path || u.id FROM ring JOIN an_users u ON u.referrer = ring.id WHERE u.id <> ALL (path))
  SELECT * FROM ring ORDER BY path;
SELECT split_part(lower(email), '@', 2), MIN(regexp_replace(email, '[.\d]+', '', 'g')), MAX(md5(email)) FROM an_users GROUP BY 1;
SELECT rule, COUNT(*), SUM(fraud) FROM an_payments, jsonb_array_elements_text(details -> 'rules') AS rule GROUP BY rule;
SELECT (details #>> '{card,bin}')::int, COUNT(*) FROM an_payments WHERE details @> '{"rules": ["r1"]}' GROUP BY 1;
SELECT id FROM an_users u WHERE NOT EXISTS (SELECT FROM an_payments WHERE user_id = u.id);
SELECT * FROM (SELECT merchant, id, DENSE_RANK() OVER (PARTITION BY merchant ORDER BY amount DESC) FROM an_payments) s WHERE dense_rank <= 2;

-- Superset
SELECT DATE_TRUNC('week', ts) AS __timestamp, sum(amount) AS "SUM(amount)" FROM public.an_payments
  WHERE ts >= TO_TIMESTAMP('2024-01-10 00:00:00.000000', 'YYYY-MM-DD HH24:MI:SS.US') AND ts < TO_DATE('2024-03-01', 'YYYY-MM-DD')
  GROUP BY DATE_TRUNC('week', ts) ORDER BY "SUM(amount)" DESC LIMIT 10000;
SELECT DATE_TRUNC('hour', ts) + INTERVAL '15 minutes' * FLOOR(EXTRACT(MINUTE FROM ts) / 15) AS ts, COUNT(*) AS count
  FROM an_payments GROUP BY DATE_TRUNC('hour', ts) + INTERVAL '15 minutes' * FLOOR(EXTRACT(MINUTE FROM ts) / 15);
SELECT merchant AS merchant, AVG(cents) FROM an_payments JOIN (SELECT merchant AS merchant__, sum(cents) AS mme_inner__
  FROM an_payments GROUP BY merchant ORDER BY mme_inner__ DESC LIMIT 2) AS series_limit ON merchant = merchant__ GROUP BY merchant;
SELECT (timestamp 'epoch' + cents * interval '1 second') AS t FROM (SELECT * FROM an_payments) AS virtual_table ORDER BY t LIMIT 5;

-- Metabase
SELECT CAST("public"."an_payments"."ts" AS date) AS "ts", COUNT(*) AS "count" FROM "public"."an_payments"
  GROUP BY CAST("public"."an_payments"."ts" AS date) ORDER BY CAST("public"."an_payments"."ts" AS date) ASC;
SELECT (DATE_TRUNC('week', ("ts" + INTERVAL '1 day')) + INTERVAL '-1 day') AS "ts",
  CAST(SUM(CASE WHEN "fraud" = 1 THEN 1 ELSE 0.0 END) AS float) / NULLIF(COUNT(*), 0) AS "share" FROM "an_payments" GROUP BY 1;
SELECT FLOOR(("amount" / 25.0)) * 25.0 AS "amount", COUNT(*) FROM "an_payments"
  GROUP BY FLOOR(("amount" / 25.0)) * 25.0 ORDER BY FLOOR(("amount" / 25.0)) * 25.0 ASC;
SELECT SUBSTRING("Users"."email", 1, 1234) AS "substring1", COALESCE(NULLIF((CAST(extract(isodow from "joined") AS integer) + 1) % 7, 0), 7)
  FROM "an_users" AS "Users" WHERE LOWER("Users"."email") LIKE '%temp%' AND "joined" < CAST((NOW() + INTERVAL '-30 day') AS date);

-- Grafana
SELECT floor(extract(epoch from ts)/3600)*3600 AS "time", status AS metric, avg(cents) FROM an_payments
  WHERE ts BETWEEN '2024-01-01T00:00:00Z' AND '2024-01-02T12:30:00.5Z' GROUP BY 1,2 ORDER BY 1,2;
SELECT ts AS "time", (cents - lag(cents) OVER (ORDER BY ts))/extract(epoch from ts - lag(ts) OVER (ORDER BY ts)) FROM an_payments ORDER BY 1;
SELECT DISTINCT initcap(merchant) AS __text, merchant AS __value FROM an_payments WHERE 'All' IN ('All') OR status IN ('All') ORDER BY 1;
SELECT to_timestamp(floor(date_part('epoch', ts) / 86400) * 86400) AS time, max(score) AS value FROM an_payments
  WHERE ts < to_timestamp(1704500000000 / 1000) GROUP BY time ORDER BY time;
