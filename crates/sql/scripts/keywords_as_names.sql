-- Keywords of other SQL dialects are valid names. `tests/keywords.rs` tries all of them.
CREATE TABLE local (id INTEGER, view INTEGER, minus INTEGER, top INTEGER, trim VARCHAR(8), interval INTEGER);
CREATE TABLE replace (id INTEGER);
-- end of schema
INSERT INTO local VALUES (1, 2, 3, 4, ' a ', 5);
> INSERT 1
SELECT top, view, minus, trim(trim) AS trimmed FROM local;
> TOP INTEGER | VIEW INTEGER | MINUS INTEGER | TRIMMED VARCHAR
> 4 | 2 | 3 | a
INSERT INTO local replace VALUES (1);
> error: line 1, column 19: expected: SELECT, VALUES, or a subquery in the query body, found: replace
UPDATE replace SET id = 2;
> UPDATE 0
SELECT id, FROM local;
> error: line 1, column 17: expected an expression, found: FROM
SELECT interval - 1 FROM local;
> error: line 1, column 1: cannot cast BIGINT to INTERVAL
SELECT interval + id FROM local;
> error: cannot cast BIGINT to INTERVAL
SELECT local.interval - 1 AS less FROM local;
> LESS BIGINT
> 4
