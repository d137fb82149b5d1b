-- Numbers and numeric aggregates. The operands are stored as text, so that each keeps its own scale.
CREATE TABLE num_text (id integer PRIMARY KEY, t text);
INSERT INTO num_text VALUES (1, '0'), (2, '0.00'), (3, '1'), (4, '-1'), (5, '0.5'), (6, '-2.5'), (7, '3.50'), (8, '7'),
    (9, '100'), (10, '9999'), (11, '10000'), (12, '0.0001'), (13, '-0.004'), (14, '1.05'), (15, '0.999999'), (16, '-12.345'),
    (17, '1234567.25'), (18, '9223372036854775807'), (19, '1e23'), (20, ' +1.5E-20 '), (21, '0.1'), (22, '33554450'),
    (23, '-170141183460469231731.687303715884105728'), (24, '3.14159265358979323846264338327950288419716939937510');
CREATE VIEW num_v AS SELECT id, t::numeric AS n, t::float8 AS d, t::real AS r FROM num_text;

-- numeric
SELECT n, -n, abs(n), sign(n), round(n), trunc(n), ceil(n), floor(n), scale(n), min_scale(n), trim_scale(n) FROM num_v;
SELECT n, p, round(n, p), trunc(n, p) FROM num_v, (VALUES (-5000), (-20), (-1), (0), (2), (45)) p (p);
SELECT a.n, b.n, a.n + b.n, a.n - b.n, a.n * b.n, a.n < b.n, gcd(a.n, b.n), lcm(a.n, b.n) FROM num_v a, num_v b;
SELECT a.n, b.n, a.n / b.n, a.n % b.n, div(a.n, b.n) FROM num_v a, num_v b WHERE b.n <> 0;
SELECT n, sqrt(abs(n)) FROM num_v;
SELECT n, ln(n), log(n), log(2, n), log(1.0001, n) FROM num_v WHERE n > 0;
SELECT n, exp(n), exp(-n) FROM num_v WHERE abs(n) <= 100;
SELECT n, e, n ^ e FROM num_v, (VALUES (0), (1), (2.0), (3), (-1), (-2)) e (e) WHERE n <> 0;
SELECT n, e, power(n, e) FROM num_v, (VALUES (0.5), (-0.25), (1.0 / 3), (2.50)) e (e) WHERE n > 0;
SELECT 0.0 ^ 0, 0.0 ^ 2.5, 1.0001 ^ 36500, (-1.0) ^ 10000000001, 0.5 ^ 100000, exp(-7000.0), factorial(25), ln(22026.4658);
SELECT n, width_bucket(n, 0, 100, 7), width_bucket(n, 7, -3, 20), width_bucket(d, 0, 1, 10), width_bucket(d, 7, -3, 20),
    width_bucket(n, ARRAY[0, 1, 100]) FROM num_v;
SELECT * FROM generate_series(1, 2, 0.25) a, generate_series(3, 1, -2) b, generate_series(9223372036854775806, 9223372036854775807) c;
SELECT 1.0 / 0;
SELECT sqrt(-1.0);
SELECT ln(0.0);
SELECT log(1.0, 2.0);
SELECT (-8.0) ^ 0.5;
SELECT 0.0 ^ (-1);
SELECT 1e1000000;
SELECT '1.2.3'::numeric;
SELECT width_bucket(1.0, 2, 2, 3);
-- unsupported
SELECT 'NaN'::numeric;
-- unsupported
SELECT 1e1000;

-- Casts
SELECT n::float8, n::real, d::numeric, r::numeric, d::real, r::float8, n::numeric(30, 2), n::numeric(30, -2) FROM num_v;
SELECT n, n::int2, n::int8, d::int4, r::int4 FROM num_v WHERE abs(n) < 30000;
SELECT 99.995::numeric(4, 2);
SELECT 32767.5::int2;
SELECT 9223372036854775807::float8::int8;
SELECT 'NaN'::float8::int4;
SELECT 1e39::float8::real;
SELECT '1e-400'::float8;

-- Floats
SELECT d, r, -d, @ r, sign(d), round(d), ceil(d), floor(d), trunc(d), degrees(d), radians(d), r + 1, r * 2.5, r + r FROM num_v;
SELECT a.d + b.d, a.d * b.r, a.d / b.d, a.r - b.r FROM num_v a, num_v b WHERE b.d <> 0;
SELECT d, sqrt(d), ln(d), log(d), d ^ 0.3, sin(d), cos(d), tan(d), atan(d), tanh(d), exp(least(d, 9)) FROM num_v WHERE d > 0;
SELECT cbrt(27), cbrt(-8), asin(1), acos(0), atan2(1, 1), cot(0), pi();
SELECT x, -x, x + 1, x * 0, x / 2, x ^ 2, exp(x), sign(x), x > 0
    FROM (VALUES ('NaN'::float8), ('Infinity'), (' -inf'), ('-0')) v (x);
SELECT 1e308::float8 * 10;
SELECT 1e-300::float8 / 1e300;
SELECT 3e38::real + 3e38::real;
SELECT 1::float8 / 0;
SELECT exp(1000::float8);
SELECT acos(2);

-- Integers
SELECT a, b, a & b, a | b, a # b, ~a, a << b, a >> b, a::int2 << b, a::int8 << b, to_hex(a), to_hex(a::int8), gcd(a, b), lcm(a, b),
    mod(a, b) FROM (VALUES (0), (6), (-32768)) a (a), (VALUES (-1), (4), (15), (33)) b (b);
SELECT abs((-32768)::int2);
SELECT gcd(-9223372036854775808, 0);

-- to_char
SELECT n, f, to_char(n, f), to_char(d, f), to_char(r, f) FROM num_v, unnest(ARRAY['999', '999.99', 'FM999.99', 'FM990.00',
    'FM9.909', '0999', '9099.9', '9,999.99', 'FM9,999,990.00', 'S999.9', 'MI999', 'fm999mi', 'SG999',
    '999PR', 'L9G999D99', '$9,999.99', '999.', '9 999', '"No. "000', '', 'S$99', 'FM0.999']) f;
SELECT n, f, to_char(n, f), CASE WHEN abs(n) < 1e9 THEN to_char(d, f) END
    FROM num_v, unnest(ARRAY['990.9%', '999.9S', 'FM999.9S', 'FM999.99PR']) f;
-- unsupported
SELECT to_char(-1234567::real, '9999999.99S');
-- unsupported
SELECT to_char(14, 'RN');

-- Aggregates
CREATE TABLE num_pay (id integer PRIMARY KEY, g smallint, cents bigint, amount numeric(12, 2), score float8);
INSERT INTO num_pay VALUES (1, 1, 100, 1.50, 0.1), (2, 1, 300, 2.25, 0.7), (3, 1, 300, 10, 0.25), (4, 2, 9223372036854775807, 5, 1),
    (5, 2, 9223372036854775807, 5, 3), (6, 3, -7, -0.01, 2), (7, 4, NULL, NULL, NULL);
SELECT g, sum(g), sum(id), sum(cents), avg(g), avg(cents), sum(id::numeric), min(cents) FROM num_pay GROUP BY g;
SELECT g, sum(amount), avg(amount), max(amount), sum(DISTINCT cents), sum(id * 1.0), sum(id * 1.00), stddev(cents), var_pop(id),
    variance(amount), stddev_pop(amount), bit_and(cents), bit_or(g), bit_xor(id), every(cents > 100) FROM num_pay GROUP BY g;
SELECT sum(n), avg(n), stddev(n), var_pop(n), sum(r ORDER BY id), avg(r ORDER BY id), stddev(d ORDER BY id), sum(DISTINCT d) FROM num_v;
SELECT id, corr(score, amount) OVER w, covar_pop(score, id) OVER w, covar_samp(score, id) OVER w, regr_count(id, score) OVER w,
    regr_slope(score, g) OVER w, regr_intercept(score, g) OVER w, regr_r2(g, score) OVER w, regr_avgx(score, g) OVER w,
    regr_avgy(score, g) OVER w, regr_sxx(score, g) OVER w, regr_syy(score, g) OVER w, regr_sxy(score, g) OVER w
    FROM num_pay WINDOW w AS (ORDER BY id);
SELECT id, sum(amount) OVER w, stddev(cents) OVER w, avg(score) OVER w, variance(score) OVER w, bit_or(id) OVER w
    FROM num_pay WINDOW w AS (ORDER BY id ROWS 2 PRECEDING);
SELECT g, mode() WITHIN GROUP (ORDER BY cents), mode() WITHIN GROUP (ORDER BY id DESC),
    percentile_cont(0.3) WITHIN GROUP (ORDER BY amount), percentile_disc(ARRAY[0, 0.5, NULL, 1]) WITHIN GROUP (ORDER BY amount DESC),
    percentile_cont(ARRAY[0.25, 0.9]) WITHIN GROUP (ORDER BY id * interval '25 hours'),
    sum(id * interval '1 day'), avg(id * interval '1 month') FROM num_pay GROUP BY g;
SELECT sum(cents), avg(score), stddev(id), regr_count(id, g), corr(id, g), mode() WITHIN GROUP (ORDER BY g) FROM num_pay WHERE id < 0;
SELECT sum(cents) FILTER (WHERE id = 1) / sum(cents), round(sum(g), 2) / count(*) FROM num_pay WHERE g = 1;
SELECT x, (SELECT x::text) FROM (VALUES (1.0), (1.00)) v (x);
SELECT percentile_cont(2) WITHIN GROUP (ORDER BY id) FROM num_pay;
SELECT percentile_cont(score) WITHIN GROUP (ORDER BY id) FROM num_pay;
SELECT sum(id) WITHIN GROUP (ORDER BY id) FROM num_pay;
SELECT bool_and(id) FROM num_pay;

-- Index keys with more digits than the column stores
CREATE INDEX num_pay_amount ON num_pay (amount);
SELECT id FROM num_pay WHERE amount = 1.5000000000000001;
SELECT id FROM num_pay WHERE amount = 1.5000000000000000;
SELECT id FROM num_pay WHERE amount > 1.4999999999999999 AND amount < 5.0000000000000001;
SELECT id FROM num_pay WHERE amount BETWEEN -1e30 AND 1e30 AND cents > -9223372036854775808;
