-- The parser accepts the syntax of many databases. Each clause must take effect or be rejected.
CREATE TABLE t (id INTEGER NOT NULL, n INTEGER, tag VARCHAR(9), PRIMARY KEY (id));
PARTITION TABLE t ON COLUMN id;
-- end of schema
INSERT INTO t VALUES (1, 7, 'a%'), (2, 7, 'ab');
> INSERT 2

-- Syntax that takes effect.
SELECT ALL n FROM t;
> N INTEGER
> 7
> 7
SELECT id FROM (t);
> ID INTEGER
> 1
> 2
SELECT id FROM t WHERE tag LIKE 'a!%' ESCAPE '!';
> ID INTEGER
> 1
SELECT id FROM t WHERE tag LIKE 'a!%' ESCAPE '!' AND n = 7;
> ID INTEGER
> 1
SELECT EXTRACT(YEAR, TIMESTAMP '2026-03-04 00:00:00') AS year;
> YEAR INTEGER
> 2026

-- Queries.
SELECT id FROM t ORDER BY id USING >;
> error: line 1, column 30: unexpected USING
SELECT id FROM t ORDER BY id WITH FILL;
> error: line 1, column 1: WITH FILL is not supported
SELECT id FROM t ORDER BY id INTERPOLATE (n);
> error: line 1, column 1: INTERPOLATE is not supported
SELECT id FROM t WHERE id GLOBAL IN (1);
> error: line 1, column 27: unexpected GLOBAL
SELECT id FROM t WHERE id IN UNNEST(ARRAY[1]);
> error: line 1, column 24: this kind of expression is not supported
SELECT id FROM t WHERE tag IS JSON;
> error: line 1, column 1: this kind of expression is not supported
SELECT id FROM t WHERE tag GLOB 'a*';
> error: line 1, column 28: no infix parser for token Word(Word { value: "GLOB", quote_style: None, keyword: GLOB })
SELECT id FROM t PARTITION (p0);
> error: line 1, column 1: PARTITION after a table name is not supported
SELECT id FROM t WITH ORDINALITY;
> error: line 1, column 1: WITH ORDINALITY on a table is not supported
SELECT id FROM t WHERE EXISTS (SELECT 1 FROM t global JOIN t b ON b.id = t.id AND b.id = 1);
> error: line 1, column 1: GLOBAL JOIN is not supported; for a table alias, write AS global
SELECT id FROM t WHERE EXISTS (SELECT 1 FROM t AS global JOIN t b ON b.id = t.id AND b.id = 1);
> ID INTEGER
> 1
SELECT id FROM t PREWHERE id = 1;
> error: line 1, column 1: PREWHERE is not supported
SELECT id FROM t LIMIT 1 BY n;
> error: line 1, column 1: LIMIT BY is not supported
SELECT id FROM t SETTINGS threads = 1;
> error: line 1, column 1: a query with FOR, SETTINGS, FORMAT or a pipe is not supported
SELECT id FROM t FORMAT JSON;
> error: line 1, column 1: a query with FOR, SETTINGS, FORMAT or a pipe is not supported
SELECT id FROM t a JOIN t b USING (id) AS shared;
> error: line 1, column 1: an alias after USING is not supported
SELECT id FROM (SELECT id FROM t) AS s TABLESAMPLE BERNOULLI (0);
> error: line 1, column 1: this kind of table is not supported
SELECT * REPLACE (0 AS n) FROM t;
> error: line 1, column 8: * with a modifier such as EXCEPT or EXCLUDE is not supported
SELECT COUNT(id WHERE id = 1) FROM t;
> error: line 1, column 8: this form of COUNT is not supported
SELECT COUNT(* EXCLUDE (n)) FROM t;
> error: line 1, column 8: * is only allowed as the argument of COUNT

-- Writes.
INSERT INTO t (other.id) VALUES (3);
> error: line 1, column 16: expected a column name without a table name
INSERT INTO t BY NAME SELECT 3 AS n, 4 AS id, 'c' AS tag;
> error: line 1, column 1: expected INSERT INTO table [(columns)] followed by VALUES or a query
INSERT INTO t OVERRIDING USER VALUE VALUES (3, 0, 'c');
> error: line 1, column 1: expected INSERT INTO table [(columns)] followed by VALUES or a query
INSERT INTO t (id) OUTPUT id VALUES (3);
> error: line 1, column 1: expected INSERT INTO table [(columns)] followed by VALUES or a query
INSERT INTO t (id) VALUES (1) ON CONFLICT (id) WHERE n > 0 DO NOTHING;
> error: line 1, column 1: expected ON CONFLICT (columns) without an index predicate
UPDATE t SET n = 0 ORDER BY id LIMIT 1;
> error: line 1, column 20: unexpected ORDER
UPDATE t SET n = 0 OUTPUT n;
> error: line 1, column 1: expected UPDATE table SET column = value, … [FROM …] [WHERE condition] [RETURNING …]
UPDATE t SET n = 0 SETTINGS threads = 1;
> error: line 1, column 1: expected UPDATE table SET column = value, … [FROM …] [WHERE condition] [RETURNING …]
UPDATE t PARTITION (p0) SET n = 0;
> error: line 1, column 1: PARTITION after a table name is not supported
UPDATE t WITH (NOLOCK) SET n = 0;
> error: line 1, column 1: a table hint is not supported
DELETE FROM t PARTITION (p0);
> error: line 1, column 1: PARTITION after a table name is not supported
DELETE FROM t WITH (NOLOCK);
> error: line 1, column 1: a table hint is not supported
DELETE FROM t WITH ORDINALITY;
> error: line 1, column 1: WITH ORDINALITY on a table is not supported
TRUNCATE TABLE t PARTITION (n = 1);
> error: line 1, column 1: expected TRUNCATE TABLE table
INSERT INTO t PARTITION (n = 1) VALUES (3, 0, 'c');
> error: line 1, column 1: expected INSERT INTO table [(columns)] followed by VALUES or a query
DELETE FROM t OUTPUT n;
> error: line 1, column 1: expected DELETE FROM table [USING …] [WHERE condition] [RETURNING …] [[ORDER BY …] LIMIT rows]
DELETE FROM t ON CLUSTER other;
> error: line 1, column 1: expected DELETE FROM table [USING …] [WHERE condition] [RETURNING …] [[ORDER BY …] LIMIT rows]
TRUNCATE TABLE t ON CLUSTER other;
> error: line 1, column 1: expected TRUNCATE TABLE table
SELECT * FROM t;
> ID INTEGER | N INTEGER | TAG VARCHAR
> 1 | 7 | a%
> 2 | 7 | ab

-- as PostgreSQL
SELECT id FROM t WHERE tag LIKE 'a!%' ESCAPE '!' = true;
> id INTEGER
> 1
SELECT * FROM LATERAL generate_series(5, 6) WITH ORDINALITY;
> generate_series INTEGER | ordinality BIGINT
> 5 | 1
> 6 | 2
