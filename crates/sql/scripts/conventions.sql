-- PostgreSQL syntax and conventions, and masking of personal columns.
CREATE TABLE people (pan VARCHAR(19) NOT NULL PERSONAL, age INTEGER, PRIMARY KEY (pan));
PARTITION TABLE people ON COLUMN pan;
-- end of schema
INSERT INTO people VALUES ('4111111111111111', 30), ('5500000000000004', 35), ('6011000000000004', NULL);
> INSERT 3
-- as PostgreSQL
SELECT age, AGE + 1, 1::text, abs(age) AS "Size" FROM public.people ORDER BY age;
> age INTEGER | ?column? INTEGER | text VARCHAR | Size INTEGER
> 30 | 31 | 1 | 30
> 35 | 36 | 1 | 35
> NULL | NULL | 1 | NULL
SELECT avg(age), count(*), concat('a', NULL), log(100), 'a_' LIKE 'a\_', 'Ann' ILIKE 'a%' FROM people;
> avg DECIMAL | count BIGINT | concat VARCHAR | log FLOAT | ?column? BOOLEAN | ?column? BOOLEAN
> 32.500000000000 | 3 | a | 2.0 | true | true
SELECT now() - interval '1 day 2 hours', date_trunc('day', now()), current_date - 1, now() - '2024-05-01';
> ?column? TIMESTAMP | date_trunc TIMESTAMP | ?column? DATE | ?column? INTERVAL
> 2024-05-05 05:08:09.000000 | 2024-05-06 00:00:00.000000 | 2024-05-05 00:00:00.000000 | 5 days 07:08:09
SELECT extract(epoch FROM now()), date_part('dow', now()), extract(epoch FROM interval '5m') * 2,
    date_bin('15 minutes', now(), '2000-01-01'), '2024-05-06T09:08:09+02'::timestamptz = now();
> extract DECIMAL | date_part FLOAT | ?column? DECIMAL | date_bin TIMESTAMP | ?column? BOOLEAN
> 1714979289.000000000000 | 1.0 | 600.000000000000 | 2024-05-06 07:00:00.000000 | true
SELECT 1.256::numeric(10, 2),
    '{1, NULL}'::int[], (ARRAY['a', 'b c'])[2], ARRAY['a', 'b c'], 2 = ANY ('{1,2}');
> numeric DECIMAL | int4 INTEGER[] | array VARCHAR | array VARCHAR[] | ?column? BOOLEAN
> 1.260000000000 | {1,NULL} | b c | {a,"b c"} | true
SELECT * FROM unnest(ARRAY['a', 'b']) WITH ORDINALITY AS u (letter, n);
> letter VARCHAR | n BIGINT
> a | 1
> b | 2
SELECT generate_series('2024-01-01'::date, '2024-03-01', '1 month') AS month;
> month TIMESTAMP
> 2024-01-01 00:00:00.000000
> 2024-02-01 00:00:00.000000
> 2024-03-01 00:00:00.000000
SELECT array_to_string(ARRAY(SELECT age FROM people ORDER BY 1), '+'), 'ab' OPERATOR(pg_catalog.~) '^a';
> array_to_string VARCHAR | ?column? BOOLEAN
> 30+35 | true
SELECT ARRAY[1] || ARRAY[2, 3] AS a, NULL::text[] || ARRAY['x'] AS b, array_remove(ARRAY[1, 2, 1], 1) AS c;
> a INTEGER[] | b VARCHAR[] | c INTEGER[]
> {1,2,3} | {x} | {2}
SELECT unnest(ARRAY['a', 'b', 'c']), generate_series(1, 2);
> unnest VARCHAR | generate_series INTEGER
> a | 1
> b | 2
> c | NULL
SELECT v[0], array_upper(v, 1), generate_subscripts(v, 1), unnest(v) FROM (SELECT '3 6'::int2vector AS v) t;
> v BIGINT | array_upper INTEGER | generate_subscripts INTEGER | unnest BIGINT
> 3 | 1 | 0 | 3
> 3 | 1 | 1 | 6
SELECT * FROM other.people;
> error: line 1, column 21: table other.people does not exist; did you mean PEOPLE?

-- masked
SELECT * FROM people;
> pan VARCHAR | age INTEGER
> ****0004 | NULL
> ****0004 | 35
> ****1111 | 30
SELECT age FROM people WHERE pan = '4111111111111111';
> age INTEGER
SELECT age FROM people WHERE pan = '****1111';
> age INTEGER
> 30
SELECT count(*) FROM people a JOIN people b USING (pan);
> count BIGINT
> 5
