-- Single-table queries: expressions, conditions, ordering, grouping, parameters and errors.
CREATE TABLE cards (
    card_id INTEGER NOT NULL, name VARCHAR(20), balance INTEGER DEFAULT 0 NOT NULL, rate FLOAT, worth DECIMAL,
    expires TIMESTAMP DEFAULT NOW, tag VARBINARY(4), secret INTEGER DEFAULT 3 NOT NULL HIDDEN,
    PRIMARY KEY (card_id)
);
PARTITION TABLE cards ON COLUMN card_id;
CREATE INDEX by_name ON cards (name, balance);
CREATE VIEW names (name, n) AS SELECT name, COUNT(*) FROM cards GROUP BY name;
CREATE STREAM alerts PARTITION ON COLUMN card_id (card_id INTEGER NOT NULL, reason VARCHAR(9));
-- end of schema
INSERT INTO cards VALUES
    (1, 'Ann', 500, 0.5, 10, '1970-01-01', x'01'), (2, 'Bob', 1000, NULL, 3, '1970-01-02', NULL),
    (3, 'Ann', 2000, 1.5, NULL, '1970-01-03', NULL), (4, NULL, 0, -2, -1, '2024-01-01', NULL),
    (5, 'Zoë_%', -7, NULL, 0, '1970-01-05', NULL);
> INSERT 5

SELECT * FROM cards WHERE card_id = 1;
> CARD_ID INTEGER | NAME VARCHAR | BALANCE INTEGER | RATE FLOAT | WORTH DECIMAL | EXPIRES TIMESTAMP | TAG VARBINARY
> 1 | Ann | 500 | 0.5 | 10.000000000000 | 1970-01-01 00:00:00.000000 | 01
SELECT c.card_id, balance * 2 + 1, -balance AS debt, 'x' "Text", NULL FROM cards AS c WHERE c.card_id < 3;
> CARD_ID INTEGER | C2 BIGINT | DEBT BIGINT | Text VARCHAR | C5 VARCHAR
> 1 | 1001 | -500 | x | NULL
> 2 | 2001 | -1000 | x | NULL
SELECT balance / 3, balance % 3, balance / 2.0, rate * 2, worth / 3, 1e2 FROM cards WHERE card_id = 2;
> C1 BIGINT | C2 BIGINT | C3 DECIMAL | C4 FLOAT | C5 DECIMAL | C6 FLOAT
> 333 | 1 | 500.000000000000 | NULL | 1.000000000000 | 100.0
SELECT card_id, name = 'Ann', CASE WHEN balance > 600 THEN 'rich' WHEN balance > 0 THEN name END FROM cards;
> CARD_ID INTEGER | C2 BOOLEAN | C3 VARCHAR
> 1 | true | Ann
> 2 | false | rich
> 3 | true | rich
> 4 | NULL | NULL
> 5 | false | NULL
SELECT CASE name WHEN 'Ann' THEN 1 WHEN 'Bob' THEN 2.5 ELSE 0 END, DECODE(name, NULL, 0, 'Ann', 1) FROM cards;
> C1 DECIMAL | C2 BIGINT
> 0.000000000000 | NULL
> 0.000000000000 | 0
> 1.000000000000 | 1
> 1.000000000000 | 1
> 2.500000000000 | NULL

-- Conditions use three-valued logic.
SELECT card_id FROM cards WHERE name = 'Ann' AND NOT balance > 600;
> CARD_ID INTEGER
> 1
SELECT card_id FROM cards WHERE NOT (name = 'Ann' OR balance = 0);
> CARD_ID INTEGER
> 2
> 5
SELECT card_id FROM cards WHERE name IS NULL OR rate IS NOT NULL AND rate > 1;
> CARD_ID INTEGER
> 3
> 4
SELECT card_id FROM cards WHERE card_id IN (1, 3, 3, 9) AND card_id NOT IN (3);
> CARD_ID INTEGER
> 1
SELECT card_id FROM cards WHERE card_id NOT IN (1, NULL);
> CARD_ID INTEGER
SELECT card_id FROM cards WHERE 1000 IN (balance, balance * 2);
> CARD_ID INTEGER
> 1
> 2
SELECT card_id FROM cards WHERE balance NOT BETWEEN 0 AND 1000;
> CARD_ID INTEGER
> 3
> 5
SELECT card_id FROM cards WHERE name LIKE 'B%' OR name LIKE '%!_!%' ESCAPE '!' OR name STARTS WITH 'nn';
> CARD_ID INTEGER
> 2
> 5
SELECT card_id FROM cards WHERE expires >= '2024-01-01' OR expires < 1 AND tag = x'01';
> CARD_ID INTEGER
> 1
> 4
SELECT card_id FROM cards WHERE worth >= 3 AND worth <= '10.0';
> CARD_ID INTEGER
> 1
> 2
SELECT card_id FROM cards WHERE rate IS DISTINCT FROM 0.5 AND (rate > 0) IS NOT TRUE;
> CARD_ID INTEGER
> 2
> 4
> 5
SELECT card_id FROM cards WHERE (name, balance) > ('Ann', 500);
> CARD_ID INTEGER
> 2
> 3
> 5
SELECT card_id FROM cards WHERE expires < NOW AND expires > DATEADD(YEAR, -1, NOW());
> CARD_ID INTEGER
> 4

-- Key and index lookups return the same rows as a full scan.
SELECT name FROM cards WHERE card_id = 3000000000;
> NAME VARCHAR
SELECT name FROM cards WHERE card_id = 2.0;
> NAME VARCHAR
> Bob
SELECT name FROM cards WHERE card_id = NULL;
> NAME VARCHAR
SELECT card_id FROM cards WHERE name = 'Ann' AND balance > 500 AND balance < 3000000000;
> CARD_ID INTEGER
> 3
SELECT card_id FROM cards WHERE name > 'Ann' AND name <= 'Zoë';
> CARD_ID INTEGER
> 2
SELECT card_id FROM cards WHERE name > 'B' AND name < 'A';
> CARD_ID INTEGER
SELECT card_id FROM cards WHERE name IN ('Bob', 'Ann', NULL) AND balance = 1000;
> CARD_ID INTEGER
> 2

-- NULL sorts lowest.
SELECT card_id, name FROM cards ORDER BY name DESC, 1 DESC;
> CARD_ID INTEGER | NAME VARCHAR
> 5 | Zoë_%
> 2 | Bob
> 3 | Ann
> 1 | Ann
> 4 | NULL
SELECT card_id, rate r FROM cards ORDER BY r NULLS LAST LIMIT 2 OFFSET 1;
> CARD_ID INTEGER | R FLOAT
> 1 | 0.5
> 3 | 1.5
SELECT card_id FROM cards ORDER BY balance + 0 LIMIT 1, 2;
> CARD_ID INTEGER
> 4
> 1
SELECT TOP 1 card_id FROM cards ORDER BY balance DESC;
> CARD_ID INTEGER
> 3
-- with 1
SELECT TOP ? card_id FROM cards ORDER BY balance DESC;
> CARD_ID INTEGER
> 3
SELECT card_id FROM cards ORDER BY card_id OFFSET 3 ROWS FETCH FIRST 1 ROW ONLY;
> CARD_ID INTEGER
> 4
SELECT card_id FROM cards LIMIT 0;
> CARD_ID INTEGER
SELECT n FROM generate_series(1, 2000) n ORDER BY n % 1000 DESC LIMIT 3 OFFSET 1;
> N BIGINT
> 1999
> 998
> 1998
SELECT DISTINCT name FROM cards ORDER BY name;
> NAME VARCHAR
> NULL
> Ann
> Bob
> Zoë_%
SELECT DISTINCT ON (name) name, balance FROM cards ORDER BY name, balance DESC;
> NAME VARCHAR | BALANCE INTEGER
> NULL | 0
> Ann | 2000
> Bob | 1000
> Zoë_% | -7

-- Aggregates ignore NULLs.
SELECT COUNT(*), COUNT(name), COUNT(DISTINCT name), SUM(balance), MIN(name), MAX(expires) FROM cards;
> C1 BIGINT | C2 BIGINT | C3 BIGINT | C4 BIGINT | C5 VARCHAR | C6 TIMESTAMP
> 5 | 4 | 3 | 3493 | Ann | 2024-01-01 00:00:00.000000
SELECT AVG(balance), AVG(balance * 1.0), AVG(rate), AVG(worth), SUM(rate), SUM(worth) FROM cards;
> C1 INTEGER | C2 DECIMAL | C3 FLOAT | C4 DECIMAL | C5 FLOAT | C6 DECIMAL
> 698 | 698.600000000000 | 0.0 | 3.000000000000 | 0.0 | 12.000000000000
SELECT COUNT(*), SUM(balance), MIN(rate), AVG(worth) FROM cards WHERE card_id > 99;
> C1 BIGINT | C2 BIGINT | C3 FLOAT | C4 DECIMAL
> 0 | NULL | NULL | NULL
SELECT name FROM cards WHERE card_id > 99 GROUP BY name;
> NAME VARCHAR
SELECT name, COUNT(*) AS n, SUM(balance) + 1 FROM cards GROUP BY name ORDER BY n DESC, name;
> NAME VARCHAR | N BIGINT | C3 BIGINT
> Ann | 2 | 2501
> NULL | 1 | 1
> Bob | 1 | 1001
> Zoë_% | 1 | -6
SELECT card_id % 2 parity, MAX(balance) FROM cards GROUP BY parity HAVING COUNT(*) > 2;
> PARITY BIGINT | C2 INTEGER
> 1 | 2000
SELECT UPPER(name) || '!', COUNT(*) FILTER (WHERE balance > 600) FROM cards GROUP BY UPPER(name);
> C1 VARCHAR | C2 BIGINT
> NULL | 0
> ANN! | 1
> BOB! | 1
> ZOË_%! | 0
SELECT STRING_AGG(DISTINCT name, ', ' ORDER BY name), ARRAY_AGG(rate ORDER BY card_id) FROM cards;
> C1 VARCHAR | C2 FLOAT[]
> Ann, Bob, Zoë_% | {0.5,NULL,1.5,-2.0,NULL}
SELECT MEDIAN(balance), PERCENTILE_CONT(0.125) WITHIN GROUP (ORDER BY card_id),
    PERCENTILE_DISC(0.9) WITHIN GROUP (ORDER BY balance), ROUND(VARIANCE(card_id), 6), BOOL_OR(rate < 0)
FROM cards;
> C1 FLOAT | C2 FLOAT | C3 INTEGER | C4 FLOAT | C5 BOOLEAN
> 500.0 | 1.5 | 2000 | 2.5 | true

-- with 2, '1970-01-02', 1
SELECT card_id FROM cards WHERE balance > ? * 100 AND expires >= ? ORDER BY card_id LIMIT ?;
> CARD_ID INTEGER
> 2
-- with ARRAY[1, 4], 'Ann'
SELECT card_id FROM cards WHERE card_id IN ? AND name = ?;
> CARD_ID INTEGER
> 1
-- with 2
SELECT card_id FROM cards WHERE card_id IN ($1, $1 + 1);
> CARD_ID INTEGER
> 2
> 3
SELECT card_id FROM cards WHERE name = ?;
> error: wrong number of parameters: expected 1, got 0
SELECT COUNT(*) FROM cards; -- a comment; with a semicolon
SELECT MAX(card_id) m FROM cards;
> C1 BIGINT
> 5
> M INTEGER
> 5

-- Errors report the position and the cause.
SELECT nope FROM cards;
> error: line 1, column 8: CARDS has no column nope
SELECT secret FROM cards;
> error: line 1, column 8: CARDS has no column secret
SELECT x.name FROM cards;
> error: line 1, column 8: missing FROM-clause entry for table x
SELECT *
  FROM card;
> error: line 2, column 8: table card does not exist; did you mean CARDS?
SELECT name FROM cards ORDER BY 2;
> error: line 1, column 33: position 2 is not in the select list
SELECT name FROM cards LIMIT -1;
> error: line 1, column 31: LIMIT and OFFSET must be non-negative integers
SELECT name FROM cards garbage here;
> error: line 1, column 32: unexpected here
SELECT name FROM cards WHERE name;
> error: line 1, column 30: expected a condition, found VARCHAR
SELECT name + 1 FROM cards;
> error: line 1, column 15: invalid operand types for arithmetic: VARCHAR and BIGINT
SELECT expires + 1 FROM cards;
> error: line 1, column 18: invalid operand types for arithmetic: TIMESTAMP and BIGINT; use DATEADD, SINCE_EPOCH or an INTERVAL
SELECT name FROM cards WHERE name = 1;
> error: line 1, column 37: cannot compare VARCHAR with BIGINT
SELECT name FROM cards WHERE expires > 'soon';
> error: line 1, column 40: cannot convert 'soon' to TIMESTAMP: expected YYYY-MM-DD[ hh:mm:ss[.ffffff]]
SELECT name FROM cards WHERE COUNT(*) > 1;
> error: line 1, column 30: COUNT is not allowed in this context
SELECT SUM(name) FROM cards;
> error: line 1, column 8: SUM cannot be applied to type VARCHAR
SELECT SUM(MAX(balance)) FROM cards;
> error: line 1, column 12: MAX is not allowed in this context
SELECT name, COUNT(*) FROM cards;
> error: line 1, column 1: NAME must appear in the GROUP BY clause or be used in an aggregate function
SELECT COUNT(*) n FROM cards GROUP BY n;
> error: line 1, column 1: aggregate and window functions are not allowed in GROUP BY or inside an aggregate
SELECT DISTINCT name FROM cards ORDER BY balance;
> error: line 1, column 1: for SELECT DISTINCT, ORDER BY expressions must appear in the select list
SELECT UPER(name) FROM cards;
> error: line 1, column 8: function UPER does not exist; did you mean upper?
SELECT SUBSTRING(balance, 1) FROM cards;
> error: line 1, column 18: expected SUBSTRING(VARCHAR, BIGINT, [BIGINT]) or SUBSTRING(VARCHAR, VARCHAR), found (INTEGER, BIGINT)
SELECT balance / 0 FROM cards;
> error: division by zero
SELECT 9223372036854775807 + balance FROM cards;
> error: arithmetic result is too large for BIGINT
SELECT name FROM cards FOR UPDATE;
> error: line 1, column 1: a query with FOR, SETTINGS, FORMAT or a pipe is not supported
SELECT name FROM cards GROUP BY ROLLUP (name);
> NAME VARCHAR
> NULL
> NULL
> Ann
> Bob
> Zoë_%
SELECT 1; DROP TABLE cards;
> error: line 1, column 11: DDL cannot be combined with other statements in one request
COMMIT;
> error: line 1, column 1: expected SELECT, INSERT, UPSERT, UPDATE, DELETE, TRUNCATE, EXPLAIN or DDL
SELECT * FROM generate_series(1, 1001);
> error: the result has more than 1000 rows; add WHERE or LIMIT
SELECT COUNT(*) FROM generate_series(1, 100000000);
> error: work limit exceeded
SELECT COUNT(*) FROM (SELECT DISTINCT n, n + 1, n + 2 FROM generate_series(1, 50000) n) t;
> error: the statement needs more than 4 MiB of memory; add WHERE or LIMIT, or compute smaller values
