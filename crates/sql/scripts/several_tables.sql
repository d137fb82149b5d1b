-- Joins, subqueries, set operations, WITH and views, over keyed, history and replicated tables.
CREATE TABLE cards (card INTEGER NOT NULL, holder VARCHAR(20), home SMALLINT, PRIMARY KEY (card));
PARTITION TABLE cards ON COLUMN card;
CREATE TABLE taps (card INTEGER NOT NULL, at TIMESTAMP NOT NULL, station SMALLINT, cents INTEGER);
PARTITION TABLE taps ON COLUMN card;
CREATE INDEX by_card ON taps (card, at);
CREATE INDEX by_cents ON taps (cents);
CREATE TABLE stations (station SMALLINT NOT NULL, name VARCHAR(20), next SMALLINT, PRIMARY KEY (station));
CREATE VIEW per_station (station, taps, cents, least, cards, prices) AS
    SELECT station, COUNT(*), SUM(cents), MIN(cents), COUNT(DISTINCT card), COUNT(DISTINCT cents)
    FROM taps GROUP BY station;
CREATE VIEW per_hour (card, hour, taps) AS
    SELECT card, TRUNCATE(HOUR, at), COUNT(*) FROM taps GROUP BY card, TRUNCATE(HOUR, at);
CREATE VIEW total (taps, cents) AS SELECT COUNT(*), SUM(cents) FROM taps;
-- end of schema
SELECT * FROM total;
> TAPS BIGINT | CENTS BIGINT
> 0 | NULL
INSERT INTO cards VALUES (1, 'Ann', 10), (2, 'Bob', 20), (3, 'Cid', NULL), (4, 'Dee', 10);
> INSERT 4
INSERT INTO stations VALUES (10, 'Harvard', 20), (20, 'Central', 30), (30, 'Kendall', NULL);
> INSERT 3
INSERT INTO taps VALUES
    (1, '2024-05-06 07:00:00', 10, 250), (1, '2024-05-06 07:20:00', 20, 100),
    (1, '2024-05-06 09:00:00', 10, 250), (2, '2024-05-06 07:05:00', 20, 300),
    (2, '2024-05-06 07:06:00', NULL, NULL), (3, '2024-05-06 08:00:00', 10, 50),
    (9, '2024-05-06 08:30:00', 40, 75);
> INSERT 7

SELECT holder, name, cents FROM taps t JOIN cards c ON c.card = t.card JOIN stations USING (station);
> HOLDER VARCHAR | NAME VARCHAR | CENTS INTEGER
> Ann | Central | 100
> Ann | Harvard | 250
> Ann | Harvard | 250
> Bob | Central | 300
> Cid | Harvard | 50
SELECT holder, cents FROM cards c, taps t
WHERE t.card = c.card AND c.card = 1 AND at >= '2024-05-06 07:20:00';
> HOLDER VARCHAR | CENTS INTEGER
> Ann | 100
> Ann | 250
SELECT holder, COUNT(t.card) FROM cards c LEFT JOIN taps t ON t.card = c.card AND cents > 60 GROUP BY holder;
> HOLDER VARCHAR | C2 BIGINT
> Ann | 3
> Bob | 1
> Cid | 0
> Dee | 0
SELECT holder FROM cards c LEFT JOIN taps t ON t.card = c.card WHERE t.card IS NULL;
> HOLDER VARCHAR
> Dee
SELECT holder, name FROM cards c LEFT JOIN stations s ON s.station = c.home AND c.card > 1;
> HOLDER VARCHAR | NAME VARCHAR
> Ann | NULL
> Bob | Central
> Cid | NULL
> Dee | Harvard
SELECT card, holder FROM cards RIGHT JOIN (SELECT DISTINCT card FROM taps) t USING (card);
> CARD INTEGER | HOLDER VARCHAR
> 1 | Ann
> 2 | Bob
> 3 | Cid
> 9 | NULL
SELECT * FROM cards FULL JOIN (SELECT card, SUM(cents) cents, 1 one FROM taps GROUP BY card) t USING (card);
> CARD INTEGER | HOLDER VARCHAR | HOME SMALLINT | CENTS BIGINT | ONE BIGINT
> 1 | Ann | 10 | 600 | 1
> 2 | Bob | 20 | 300 | 1
> 3 | Cid | NULL | 50 | 1
> 4 | Dee | 10 | NULL | NULL
> 9 | NULL | NULL | 75 | 1
SELECT a.name, b.name FROM stations a JOIN stations b ON a.station < b.station;
> NAME VARCHAR | NAME VARCHAR
> Central | Kendall
> Harvard | Central
> Harvard | Kendall
SELECT * FROM stations NATURAL JOIN (VALUES (10, 'Red'), (30, 'Red')) AS lines (station, line);
> STATION SMALLINT | NAME VARCHAR | NEXT SMALLINT | LINE VARCHAR
> 10 | Harvard | 20 | Red
> 30 | Kendall | NULL | Red
SELECT holder, last.at FROM cards c
LEFT JOIN LATERAL (SELECT at FROM taps t WHERE t.card = c.card ORDER BY at DESC LIMIT 1) last ON TRUE;
> HOLDER VARCHAR | AT TIMESTAMP
> Ann | 2024-05-06 09:00:00.000000
> Bob | 2024-05-06 07:06:00.000000
> Cid | 2024-05-06 08:00:00.000000
> Dee | NULL
SELECT card FROM cards, taps;
> error: line 1, column 8: column card is ambiguous; use CARDS.card or TAPS.card

SELECT holder, (SELECT MAX(cents) FROM taps t WHERE t.card = c.card) FROM cards c;
> HOLDER VARCHAR | C2 INTEGER
> Ann | 250
> Bob | 300
> Cid | 50
> Dee | NULL
SELECT holder FROM cards c WHERE NOT EXISTS (SELECT 1 FROM taps t WHERE t.card = c.card AND station = home);
> HOLDER VARCHAR
> Cid
> Dee
SELECT name FROM stations WHERE station IN (SELECT home FROM cards);
> NAME VARCHAR
> Central
> Harvard
SELECT name FROM stations WHERE station NOT IN (SELECT home FROM cards);
> NAME VARCHAR
SELECT name FROM stations WHERE station NOT IN (SELECT home FROM cards WHERE card > 9);
> NAME VARCHAR
> Central
> Harvard
> Kendall
SELECT card, (card, home) IN (SELECT card, station FROM taps) FROM cards;
> CARD INTEGER | C2 BOOLEAN
> 1 | true
> 2 | true
> 3 | NULL
> 4 | false
SELECT cents FROM taps WHERE cents >= ALL (SELECT cents FROM taps WHERE card = 1);
> CENTS INTEGER
> 250
> 250
> 300
SELECT station, (SELECT name FROM stations s WHERE s.station = t.station), COUNT(*)
FROM taps t GROUP BY station;
> STATION SMALLINT | C2 VARCHAR | C3 BIGINT
> NULL | NULL | 1
> 10 | Harvard | 3
> 20 | Central | 2
> 40 | NULL | 1
SELECT (SELECT cents FROM taps WHERE card = 1);
> error: more than one row returned by a subquery used as an expression

SELECT card FROM cards UNION SELECT card FROM taps UNION SELECT NULL ORDER BY 1 DESC LIMIT 3;
> CARD INTEGER
> 9
> 4
> 3
SELECT home FROM cards UNION ALL SELECT 0.5;
> HOME DECIMAL
> NULL
> 0.500000000000
> 10.000000000000
> 10.000000000000
> 20.000000000000
SELECT home FROM cards INTERSECT SELECT station FROM taps;
> HOME SMALLINT
> NULL
> 10
> 20
SELECT station FROM taps EXCEPT ALL SELECT home FROM cards;
> STATION SMALLINT
> 10
> 20
> 40
SELECT card FROM taps EXCEPT SELECT card FROM cards;
> CARD INTEGER
> 9
SELECT card FROM cards UNION SELECT card, home FROM cards;
> error: line 1, column 1: queries in a set operation must have the same number of columns, found 1 and 2

WITH spent AS (SELECT card, SUM(cents) cents FROM taps GROUP BY card)
SELECT a.card, COUNT(*) FROM spent a JOIN spent b ON b.cents <= a.cents GROUP BY a.card;
> CARD INTEGER | C2 BIGINT
> 1 | 4
> 2 | 3
> 3 | 1
> 9 | 2
WITH RECURSIVE line (station, way) AS (
    SELECT next, name FROM stations WHERE station = 10
    UNION ALL SELECT next, way || ' - ' || name FROM line JOIN stations USING (station)
) SELECT way FROM line;
> WAY VARCHAR
> Harvard
> Harvard - Central
> Harvard - Central - Kendall
WITH RECURSIVE ring (n) AS (SELECT 0 UNION SELECT (n + 1) % 3 FROM ring) SELECT * FROM ring;
> N BIGINT
> 0
> 1
> 2
WITH RECURSIVE up (n) AS (SELECT 0 UNION ALL SELECT n + 1 FROM up) SELECT * FROM up LIMIT 2;
> N BIGINT
> 0
> 1

-- A view's partial groups are merged across partitions.
SELECT station, taps, cents, least, cards FROM per_station;
> STATION SMALLINT | TAPS BIGINT | CENTS BIGINT | LEAST INTEGER | CARDS BIGINT
> NULL | 1 | NULL | NULL | 1
> 10 | 3 | 550 | 50 | 2
> 20 | 2 | 400 | 100 | 2
> 40 | 1 | 75 | 75 | 1
SELECT taps FROM per_station WHERE station = 10 AND taps > 2;
> TAPS BIGINT
> 3
SELECT name, taps FROM stations JOIN per_station USING (station);
> NAME VARCHAR | TAPS BIGINT
> Central | 2
> Harvard | 3
SELECT * FROM per_hour WHERE card = 1 AND hour = '2024-05-06 07:00:00';
> CARD INTEGER | HOUR TIMESTAMP | TAPS BIGINT
> 1 | 2024-05-06 07:00:00.000000 | 2
SELECT * FROM total;
> TAPS BIGINT | CENTS BIGINT
> 7 | 1025

-- Joins are ordered so that they can use key lookups.
EXPLAIN SELECT name FROM stations s, taps t, cards c
WHERE s.station = t.station AND t.card = c.card AND c.card = 1 AND at > '2024-01-01';
> EXECUTION_PLAN VARCHAR
> Inner join
>   Inner join
>     Primary key lookup on CARDS, in a single partition
>     History key lookup on TAPS (range), in a single partition, with filter
>   Primary key lookup on STATIONS, in any partition
EXPLAIN SELECT holder, SUM(cents) FROM cards JOIN taps ON home = station GROUP BY holder ORDER BY 2 LIMIT 1;
> EXECUTION_PLAN VARCHAR
> Top-N sort
>   Group
>     Inner join
>       Full scan on TAPS, in every partition
>       Hash lookup
>         Full scan on CARDS, in every partition
EXPLAIN SELECT 1 FROM cards c WHERE EXISTS (SELECT 1 FROM taps WHERE station = home);
> EXECUTION_PLAN VARCHAR
> Full scan on CARDS, in every partition, with filter
>   Subquery, run for each row
>     Hash lookup
>       Full scan on TAPS, in every partition
EXPLAIN DELETE FROM taps WHERE cents < 100;
> EXECUTION_PLAN VARCHAR
> DELETE TAPS
>   Index scan on TAPS using BY_CENTS (range), in every partition, with filter
-- A list may begin with a subquery.
SELECT station FROM stations WHERE station IN ((SELECT MIN(station) FROM stations) + 10, 30);
> STATION SMALLINT
> 20
> 30
SELECT station FROM stations WHERE station NOT IN ((SELECT MIN(station) FROM stations), 30);
> STATION SMALLINT
> 20
SELECT station FROM stations WHERE station IN ((SELECT 10) UNION (SELECT 20));
> STATION SMALLINT
> 10
> 20
