-- Window functions.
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

SELECT card, cents, RANK() OVER w, DENSE_RANK() OVER w, CUME_DIST() OVER w > 0.5, SUM(cents) OVER w
FROM taps WINDOW w AS (ORDER BY cents DESC);
> CARD INTEGER | CENTS INTEGER | C3 BIGINT | C4 BIGINT | C5 BOOLEAN | C6 BIGINT
> 1 | 100 | 4 | 3 | true | 900
> 1 | 250 | 2 | 2 | false | 800
> 1 | 250 | 2 | 2 | false | 800
> 2 | NULL | 7 | 6 | true | 1025
> 2 | 300 | 1 | 1 | false | 300
> 3 | 50 | 6 | 5 | true | 1025
> 9 | 75 | 5 | 4 | true | 975
SELECT card, at FROM (SELECT *, ROW_NUMBER() OVER (PARTITION BY card ORDER BY at DESC) n FROM taps) t
WHERE n = 1 AND card < 3;
> CARD INTEGER | AT TIMESTAMP
> 1 | 2024-05-06 09:00:00.000000
> 2 | 2024-05-06 07:06:00.000000
SELECT card, at - LAG(at) OVER (PARTITION BY card ORDER BY at), LEAD(cents, 2, 0) OVER (ORDER BY at)
FROM taps;
> CARD INTEGER | C2 INTERVAL | C3 BIGINT
> 1 | NULL | NULL
> 1 | 00:20:00 | 75
> 1 | 01:40:00 | 0
> 2 | NULL | 100
> 2 | 00:01:00 | 50
> 3 | NULL | 250
> 9 | NULL | 0
SELECT at, SUM(cents) OVER (ORDER BY at ROWS BETWEEN 1 PRECEDING AND 1 FOLLOWING),
    NTILE(3) OVER (ORDER BY at),
    COUNT(*) OVER (ORDER BY at RANGE BETWEEN INTERVAL '30 minutes' PRECEDING AND CURRENT ROW),
    FIRST_VALUE(cents) OVER (PARTITION BY station ORDER BY at), COUNT(cents) OVER ()
FROM taps ORDER BY at;
> AT TIMESTAMP | C2 BIGINT | C3 BIGINT | C4 BIGINT | C5 INTEGER | C6 BIGINT
> 2024-05-06 07:00:00.000000 | 550 | 1 | 1 | 250 | 6
> 2024-05-06 07:05:00.000000 | 550 | 1 | 2 | 300 | 6
> 2024-05-06 07:06:00.000000 | 400 | 1 | 3 | NULL | 6
> 2024-05-06 07:20:00.000000 | 150 | 2 | 4 | 300 | 6
> 2024-05-06 08:00:00.000000 | 225 | 2 | 1 | 250 | 6
> 2024-05-06 08:30:00.000000 | 375 | 3 | 2 | 75 | 6
> 2024-05-06 09:00:00.000000 | 325 | 3 | 2 | 250 | 6
SELECT card, SUM(cents), SUM(cents) * 100 / SUM(SUM(cents)) OVER () FROM taps GROUP BY card;
> CARD INTEGER | C2 BIGINT | C3 BIGINT
> 1 | 600 | 58
> 2 | 300 | 29
> 3 | 50 | 4
> 9 | 75 | 7
SELECT card FROM taps WHERE RANK() OVER (ORDER BY at) = 1;
> error: line 1, column 29: RANK is not allowed in this context
SELECT SUM(RANK() OVER ()) FROM taps;
> error: line 1, column 12: RANK is not allowed in this context
SELECT card, RANK() OVER (ORDER BY cents) FROM taps GROUP BY card;
> error: line 1, column 1: CENTS must appear in the GROUP BY clause or be used in an aggregate function
