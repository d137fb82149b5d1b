-- Scans that pre-aggregate before joining and grouping, one partition at a time. Each result is also computed
-- row by row, using indexes. In tests, pre-aggregation flushes after five distinct keys.
CREATE TABLE taps (
    card INTEGER NOT NULL, at TIMESTAMP NOT NULL,
    station SMALLINT, kind TINYINT, cents BIGINT, gate VARCHAR(9)
);
PARTITION TABLE taps ON COLUMN card;
CREATE INDEX by_time ON taps (card, at);
CREATE TABLE cards (card BIGINT NOT NULL, tariff VARCHAR(9), friend INTEGER, PRIMARY KEY (card));
PARTITION TABLE cards ON COLUMN card;
CREATE TABLE stations (station SMALLINT NOT NULL, line VARCHAR(9), PRIMARY KEY (station));
CREATE VIEW hours (card, hour, n) AS
    SELECT card, TRUNCATE(HOUR, at), COUNT(*) FROM taps GROUP BY card, TRUNCATE(HOUR, at);
-- end of schema
INSERT INTO taps
SELECT n % 7, TO_TIMESTAMP(SECOND, n * 100), NULLIF(n % 5 - 1, 3), NULLIF(n % 3 - 1, 1),
    NULLIF(n % 4, 0) * 50, DECODE(n % 6, 0, NULL, 1, '', 2, 'north', 'south')
FROM generate_series(1, 2000) AS g (n);
> INSERT 2000
INSERT INTO cards VALUES
    (0, 'ride', 1), (1, 'ride', 2), (2, 'month', 3), (3, NULL, 4), (4, 'month', NULL), (9, 'ride', 0);
> INSERT 6
INSERT INTO stations VALUES (-1, 'red'), (0, 'red'), (1, 'green');
> INSERT 3

SELECT station, COUNT(*), COUNT(cents), SUM(cents), AVG(cents), MIN(kind), MAX(at) FROM taps GROUP BY station;
> STATION SMALLINT | C2 BIGINT | C3 BIGINT | C4 BIGINT | C5 BIGINT | C6 TINYINT | C7 TIMESTAMP
> NULL | 400 | 300 | 30000 | 100 | -1 | 1970-01-03 07:31:40.000000
> -1 | 400 | 300 | 30000 | 100 | -1 | 1970-01-03 07:33:20.000000
> 0 | 400 | 300 | 30000 | 100 | -1 | 1970-01-03 07:26:40.000000
> 1 | 400 | 300 | 30000 | 100 | -1 | 1970-01-03 07:28:20.000000
> 2 | 400 | 300 | 30000 | 100 | -1 | 1970-01-03 07:30:00.000000
SELECT gate, kind, COUNT(*) FROM taps WHERE station < 1 AND cents <> 100 GROUP BY gate, kind;
> GATE VARCHAR | KIND TINYINT | C3 BIGINT
>  | 0 | 133
> south | NULL | 134
> south | -1 | 133
SELECT COUNT(*), COUNT(*) FILTER (WHERE kind = 0), SUM(cents) FILTER (WHERE gate = ''), COUNT(DISTINCT card),
    MAX(gate) FROM taps;
> C1 BIGINT | C2 BIGINT | C3 BIGINT | C4 BIGINT | C5 VARCHAR
> 2000 | 667 | 33400 | 7 | south
SELECT COUNT(*), SUM(cents), MIN(at) FROM taps WHERE station > 7;
> C1 BIGINT | C2 BIGINT | C3 TIMESTAMP
> 0 | NULL | NULL
SELECT tariff, line, COUNT(*), SUM(cents)
FROM taps LEFT JOIN cards USING (card) JOIN stations USING (station) GROUP BY tariff, line;
> TARIFF VARCHAR | LINE VARCHAR | C3 BIGINT | C4 BIGINT
> NULL | green | 171 | 12800
> NULL | red | 343 | 25700
> month | green | 115 | 8550
> month | red | 228 | 17100
> ride | green | 114 | 8650
> ride | red | 229 | 17200
SELECT TRUNCATE(DAY, at), COUNT(*), COUNT(DISTINCT TRUNCATE(MINUTE, at)) FROM taps GROUP BY 1;
> C1 TIMESTAMP | C2 BIGINT | C3 BIGINT
> 1970-01-01 00:00:00.000000 | 863 | 863
> 1970-01-02 00:00:00.000000 | 864 | 864
> 1970-01-03 00:00:00.000000 | 273 | 273
SELECT TIME_WINDOW(SECOND, 70000, at), kind, COUNT(*) FROM taps GROUP BY 1, 2;
> C1 TIMESTAMP | KIND TINYINT | C3 BIGINT
> 1970-01-01 00:00:00.000000 | NULL | 233
> 1970-01-01 00:00:00.000000 | -1 | 233
> 1970-01-01 00:00:00.000000 | 0 | 233
> 1970-01-01 19:26:40.000000 | NULL | 233
> 1970-01-01 19:26:40.000000 | -1 | 233
> 1970-01-01 19:26:40.000000 | 0 | 234
> 1970-01-02 14:53:20.000000 | NULL | 201
> 1970-01-02 14:53:20.000000 | -1 | 200
> 1970-01-02 14:53:20.000000 | 0 | 200
SELECT FLOOR(EXTRACT(EPOCH FROM at) / 50040), COUNT(*) FROM taps WHERE at > '1970-01-01 01:00:01' GROUP BY 1;
> C1 DECIMAL | C2 BIGINT
> 0.000000000000 | 464
> 1.000000000000 | 500
> 2.000000000000 | 501
> 3.000000000000 | 499
-- Summing a column of the joined table prevents pre-aggregation. Joining on a column other than the partition
-- key prevents partitionwise execution.
SELECT SUM(friend), COUNT(*) FROM taps JOIN cards USING (card);
> C1 BIGINT | C2 BIGINT
> 2859 | 1429
SELECT tariff, COUNT(*) FROM taps JOIN cards ON friend = taps.card GROUP BY tariff;
> TARIFF VARCHAR | C2 BIGINT
> NULL | 286
> month | 286
> ride | 857
SELECT COUNT(*) FROM taps WHERE card IN (SELECT friend FROM cards);
> C1 BIGINT
> 1429
SELECT tariff, SUM(n) FROM hours JOIN cards USING (card) GROUP BY tariff;
> TARIFF VARCHAR | C2 BIGINT
> NULL | 286
> month | 572
> ride | 571

-- Intermediate sums may exceed BIGINT as long as the total fits.
INSERT INTO taps (card, at, kind, cents) VALUES
    (1, NOW, 5, 9000000000000000000), (1, NOW, 5, 9000000000000000000), (2, NOW, 5, -9000000000000000000);
> INSERT 3
SELECT SUM(cents), AVG(cents) FROM taps WHERE kind = 5;
> C1 BIGINT | C2 BIGINT
> 9000000000000000000 | 3000000000000000000
SELECT card, SUM(cents) FROM taps WHERE kind = 5 GROUP BY card;
> error: sum is out of range for BIGINT
-- as PostgreSQL
SELECT kind, AVG(cents) FROM taps GROUP BY kind;
> kind TINYINT | avg DECIMAL
> NULL | 99.900000000000
> -1 | 100.100000000000
> 0 | 100.000000000000
> 5 | 3000000000000000000.000000000000
