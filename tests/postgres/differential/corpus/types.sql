-- Literals, precedence, casts, type resolution and column names.

-- Literals
SELECT 1, 2147483647, 2147483648, -2147483648, -(2147483648), -(-2147483648), -2147483649, +1;
SELECT 9223372036854775807, 9223372036854775808, -9223372036854775808, 1e3, 1.50, .5, 5., 1.5e-3, -0.0, 007;
SELECT 'a', NULL, TRUE, E'a\tb\x41\u00e9\101\'', $$it's$$, $x$a$b$x$, U&'d\0061t';
SELECT 'a'
  'b';
SELECT 'a' 'b';
SELECT 0x1F;
SELECT 1_000;
SELECT 12abc;
-- unsupported
SELECT X'1F';
-- unsupported
SELECT B'101';
-- unsupported
SELECT N'a';

-- Precedence
SELECT -2 ^ 2, 2 ^ 3 ^ 2, 2 * 3 ^ 2, 2 ^ -1, 2*-3, 1<-1, - - 1, 7 % 4 * 2, 1 - 2 - 3;
SELECT 'n' || 2 * 3, 'n' || 2 + 3, 1 + 2 || 'n', 'a' || 'b' = 'ab', 'a' || 'b' LIKE 'a' || '%';
SELECT 1 | 2 & 4, 1 << 2 + 1, 5 # 1 << 1, ~ 1 + 2, ~ 1 & 6, @ -3 + 1, |/ 16 + 9, ||/ 27, 5 & 4 = 4;
SELECT NOT 1 = 2, NOT NULL IS NULL, 1 = 2 IS FALSE, 1 IS NULL IS NULL, 1 ISNULL, 1 + NULL NOTNULL AS isnull;
SELECT TRUE = 1 IN (1), TRUE = 'a' LIKE 'a', TRUE = 2 BETWEEN 1 AND 3, 2 BETWEEN 1 AND 3 = TRUE;
SELECT 1 = 1 IS DISTINCT FROM 2 = 2, 1 IS DISTINCT FROM 2 AND FALSE, NOT EXISTS (SELECT 1) IS NULL;
SELECT 2 BETWEEN SYMMETRIC 3 AND 1, 2 NOT BETWEEN SYMMETRIC 1 + 2 AND 1, 2 BETWEEN ASYMMETRIC 3 AND 1;
SELECT j ->> 'a' = '1', j->'a' IS NULL, j ? 'a', j?|ARRAY['b'], j#>>'{a}', j@>'{}', j['a']
  FROM (VALUES ('{"a":1}'::jsonb)) v(j);
SELECT TIMESTAMP '2024-01-01' AT TIME ZONE 'Asia/Tokyo' + INTERVAL '1 day', 2 OPERATOR(pg_catalog.*) 3 + 1;
SELECT 'a' COLLATE "C" < 'B', 'a'::text COLLATE pg_catalog.default;
SELECT 'ab' ~ 'a' || 'b';
SELECT 1 < 2 = TRUE;
SELECT -1::text;
SELECT -2147483648::int;
SELECT 1 == 1;
SELECT 5 %-2;
SELECT 'a' COLLATE "none";

-- Integer widths
SELECT 1::int2 + 1::int2, 1::int2 + 1, 1 + 1::int8, 7 / 2, -7 % 3, -(1::int2), -2147483648 % -1, 1 + NULL;
SELECT 1 + 1.5, 1 + 1.5::real, 1.5 * 2::real, 1::real + 1::real, 1::real + '1', '1' + 1::int2;
SELECT 2147483647 + 1;
SELECT 32767::int2 + 1::int2;
SELECT -2147483648 / -1;
SELECT 9223372036854775807 + 1;
SELECT -((-32768)::int2);
SELECT 1 / 0;
SELECT '1' + '1';
SELECT 1 + '1.5';
SELECT 1 + '1'::text;
SELECT TRUE + 1;
SELECT 1 || 2;
SELECT CASE WHEN TRUE THEN 1 ELSE 1 / 0 END, COALESCE(1, 3000000000::int), FALSE AND 1 / 0 = 1;

-- Casts
SELECT ' 12 '::int, '+1'::int2, 2.5::int, 2.5::float8::int, TRUE::int, 2::bool, TRUE::text, TRUE || 'x';
SELECT x::bool FROM (VALUES ('t'), ('TRU'), (' ye '), ('of'), ('on'), ('0'), ('N')) v(x);
SELECT 'abcdé'::varchar(3), 12345::varchar(2), 1.005::numeric(5, 2), 15::numeric(3, -1), 1.5::decimal(3);
SELECT 1::float(24), 1::float(25), 1::float, 1::double precision, 'a'::character varying, 1::pg_catalog.int8;
SELECT '2024-01-01 10:00:00.567'::timestamp(1), '10:00:00.5'::time(0), '2024-01-01'::timestamp(3) with time zone;
SELECT 1::oid, (-1)::oid, 4294967295::oid::int, '7'::oid = 7, repeat('é', 40)::name, ARRAY[1]::oid[];
SELECT '{A0EEBC999C0B4EF8BB6D6BB9BD380A11}'::uuid, UUID 'a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11' || '';
SELECT ARRAY[1.5, '2']::int[], ARRAY[]::text[], '{abc,NULL}'::varchar(2)[], ARRAY[TRUE]::text, '{1}'::int[3];
SELECT int4('1'), float8(1), text(1), date('2024-01-02'), bool(1), int8(1.5), INTEGER '1', TEXT 'a';
SELECT pg_typeof(1)::text, pg_typeof('a')::text, pg_typeof(ARRAY[1.0])::text, pg_typeof(NULL::timestamp) || '';
SELECT '1.0'::int;
SELECT ''::int;
SELECT '32768'::int2;
SELECT 'o'::bool;
SELECT 1::int8::bool;
SELECT 'x'::uuid;
SELECT 1::date;
SELECT 100::numeric(2);
SELECT 1::numeric(0);
SELECT 1::nothing;
SELECT ARRAY[];
-- unsupported
SELECT 'a'::char(3);
-- unsupported
SELECT INTERVAL(1) '1.25 seconds';
-- unsupported
SELECT ROW(1, 2);

-- Common types and comparisons
SELECT COALESCE(1, 1.5), COALESCE(1.5, 1::real), COALESCE(NULL, NULL), COALESCE('a'::varchar, 'b'::text);
SELECT CASE WHEN TRUE THEN 'a'::varchar ELSE 'b'::text END, CASE WHEN TRUE THEN 'a'::text ELSE 'b'::varchar END;
SELECT GREATEST(1, 2::int8, '3'), GREATEST(1.0, 1.00), LEAST(1.0, 1.00), LEAST(DATE '2024-01-01', now());
SELECT NULLIF(1, 2::int8), NULLIF(1, 1.5), NULLIF(1, 2::real), NULLIF(1::real, 2), NULLIF('a'::varchar, 'b');
SELECT 0.1::real = 0.1, 0.1::real = '0.1', 0.1::real IN (0.1), 0.1::real IN (0.1, 2), 16777217 = 16777216::real;
SELECT x IN (1, 2.5), x IN (y, '2', NULL), x NOT IN (y, 3), x = ANY ('{1}') FROM (VALUES (1, 1.5), (2, NULL)) v(x, y);
SELECT 'ab' LIKE ANY (ARRAY['x', 'a%']), 'ab' NOT ILIKE ALL (ARRAY['x', NULL]), NULL ~ ANY ('{}'), 'a' !~ ANY ('{a,b}');
SELECT (1, 2) < (1, 3), ROW(1, NULL) = ROW(2, 1), (1, NULL) IS DISTINCT FROM (1, NULL), (1, 'a') IN ((1, 'a'));
SELECT (1, NULL) IS NULL, (1, NULL) IS NOT NULL, (NULL, NULL) IS NULL, NULL IS UNKNOWN;
SELECT 1 UNION SELECT 2.5 UNION SELECT '3';
VALUES (1, 'a'), (2::int8, NULL);
SELECT sum(x * 1.0), sum(x * 1.00), sum(x), sum(x::int8) FROM (VALUES (1)) v(x);
SELECT date_trunc(day, TIMESTAMP '2024-05-06') FROM (VALUES ('month')) v(day);
WITH RECURSIVE r(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM r WHERE n < 3) SELECT n FROM r;
WITH RECURSIVE r(n) AS (SELECT 1 UNION ALL SELECT n + 1.5 FROM r WHERE n < 3) SELECT n FROM r;
SELECT COALESCE(1, 'a'::text);
SELECT 1 = '1'::text;
SELECT TRUE = 1;
SELECT now() > 1;
SELECT '1'::json = '1'::json;
SELECT 1 IS UNKNOWN;
SELECT x + 1 FROM (SELECT '1' AS x) s;
SELECT CASE '1' WHEN 1 THEN 1 END;

-- Column names
SELECT x::text, (x), CASE WHEN TRUE THEN 1 ELSE x END, (SELECT x AS y), (SELECT 1)::text, EXISTS (SELECT 1),
  (ARRAY[x])[1], -x, TRIM(LEADING FROM ' a'), SUBSTR('a', 1), CEIL(x), POSITION('a' IN 'ba') FROM (VALUES (1)) v(x);
SELECT A, "A" FROM (SELECT 1 AS "A", 2 AS a) s;
SELECT -x AS "X" FROM (VALUES (1), (2)) v(x) ORDER BY x;
SELECT x % 2 AS "X", count(*) FROM (VALUES (1), (3)) v(x) GROUP BY "X";
SELECT "A".x, a.x, (SELECT "Y" FROM (VALUES (4)) w(y)) FROM (VALUES (1, 3)) "A"(x, "Y"), (VALUES (2)) a(x);
SELECT top, date "Day", interval - 1, v.isnull, v.user, v.case, num_nulls(top, NULL), current_schema
  FROM (VALUES (1, 2, 3, 4, 5, 6)) v(top, date, "interval", "isnull", "user", "case");
SELECT 1 UNION ALL SELECT 'x' WHERE FALSE;

-- Assignment casts
CREATE TABLE types_target (i INTEGER, s SMALLINT, v VARCHAR(3), t TEXT, b BOOLEAN);
INSERT INTO types_target VALUES (1.5, '2', 12, 1.50, 'yes'), (2.5::float8, 3::int8, 'abc  ', TRUE, NULL);
INSERT INTO types_target (i) VALUES ('1'::text);
INSERT INTO types_target (b) VALUES (1);
INSERT INTO types_target (v) VALUES ('abcd');
UPDATE types_target SET s = s * 20000;
UPDATE types_target SET v = v || 'abc';
SELECT *, v || t, COALESCE(v, 'x'), upper(v), s + s FROM types_target;
