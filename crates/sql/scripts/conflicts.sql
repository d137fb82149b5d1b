-- ON CONFLICT, RETURNING, UPDATE … FROM and DELETE … USING.
CREATE TABLE hits (id INTEGER NOT NULL, n INTEGER DEFAULT 1, tag VARCHAR(9), PRIMARY KEY (id));
PARTITION TABLE hits ON COLUMN id;
CREATE TABLE tags (tag VARCHAR(9) DEFAULT 'a', n INTEGER, CONSTRAINT once UNIQUE (tag));
CREATE TABLE visits (id INTEGER NOT NULL, at TIMESTAMP NOT NULL, n INTEGER);
PARTITION TABLE visits ON COLUMN id;
CREATE INDEX by_time ON visits (id, at);
-- end of schema
INSERT INTO hits (id) VALUES (1), (2), (1), (3) ON CONFLICT DO NOTHING RETURNING id;
> ID INTEGER
> 1
> 2
> 3
> INSERT 3
-- on disk
INSERT INTO hits AS h VALUES (1, 5, 'a'), (2, 0, 'b'), (4, 7, 'a')
ON CONFLICT (id) DO UPDATE SET n = h.n + excluded.n, tag = excluded.tag WHERE excluded.n > 0 RETURNING *;
> ID INTEGER | N INTEGER | TAG VARCHAR
> 1 | 6 | a
> 4 | 7 | a
> INSERT 2
INSERT INTO hits (id) VALUES (9), (9) ON CONFLICT (id) DO UPDATE SET n = 0;
> error: ON CONFLICT DO UPDATE cannot affect a row twice; remove the proposed rows that have duplicate keys
INSERT INTO hits (id) VALUES (1) ON CONFLICT (id) DO UPDATE SET id = 9;
> error: cannot update partitioning column HITS.ID; delete the row and insert a new one

-- Subqueries read all partitions, and do not see the statement's own changes.
INSERT INTO hits (id) VALUES (2) ON CONFLICT (id) DO UPDATE SET n = (SELECT SUM(n) FROM hits);
> INSERT 1
UPDATE hits SET n = n + 1 WHERE id = 2 RETURNING n, (SELECT SUM(n) FROM hits);
> N INTEGER | C2 BIGINT
> 16 | 29
> UPDATE 1

-- Every partition sees the change to a replicated table.
INSERT INTO tags DEFAULT VALUES;
> INSERT 1
INSERT INTO tags VALUES ('a', 20), ('ab', 30) ON CONFLICT ON CONSTRAINT once DO UPDATE SET n = excluded.n;
> INSERT 2
SELECT * FROM tags;
> TAG VARCHAR | N INTEGER
> a | 20
> ab | 30

-- A target row changes once, even if it has several matches or equals another row.
UPDATE hits SET n = hits.n + a.n FROM tags a, tags b WHERE a.tag = hits.tag RETURNING id, hits.n, a.n;
> ID INTEGER | N INTEGER | N INTEGER
> 1 | 26 | 20
> 4 | 27 | 20
> UPDATE 2
INSERT INTO visits VALUES (1, 0, 5), (1, 0, 5), (2, 0, 5), (3, 0, 5);
> INSERT 4
WITH ids (id) AS (VALUES (1), (3), (1)) UPDATE visits SET n = n + 1 FROM ids WHERE visits.id = ids.id;
> UPDATE 3
EXPLAIN DELETE FROM hits USING visits v WHERE v.id = hits.id AND v.n = 6;
> EXECUTION_PLAN VARCHAR
> DELETE HITS
>   Primary key lookup on HITS, in a single partition
>   Full scan on VISITS, in every partition, with filter
DELETE FROM hits USING visits v WHERE v.id = hits.id AND v.n = 6 RETURNING hits.id;
> ID INTEGER
> 1
> 3
> DELETE 2
