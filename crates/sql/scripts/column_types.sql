-- BOOLEAN, UUID and TEXT columns.
CREATE TABLE users (id UUID PRIMARY KEY, n INT4, vip BOOL DEFAULT FALSE, a TEXT, b TEXT, c TEXT);
PARTITION TABLE users ON COLUMN id;
CREATE INDEX by_vip ON users (vip, n);
CREATE INDEX by_text ON users (a, b);
CREATE VIEW per_vip AS SELECT vip, COUNT(*) users, MAX(id) most FROM users GROUP BY vip;
CREATE VIEW vips AS SELECT COUNT(*) users, MIN(CAST(vip AS TEXT)) word FROM users WHERE vip;
CREATE TABLE secrets (kind BOOL PRIMARY KEY, id UUID NOT NULL PERSONAL, flag BOOL NOT NULL PERSONAL);
-- end of schema
INSERT INTO users (id, n) VALUES ('A0EEBC999C0B4EF8BB6D6BB9BD380A11', 1);
> INSERT 1
INSERT INTO users (id, n, vip) VALUES (REPEAT('B', 32), 2, TRUE), (REPEAT('c', 32), 3, NULL);
> INSERT 2
INSERT INTO users (id) VALUES ('{a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11}');
> error: duplicate key in USERS violates unique constraint VOLTDB_AUTOGEN_IDX_PK_USERS_ID
INSERT INTO users (id) VALUES ('a0ee');
> error: line 1, column 32: ID: cannot convert 'a0ee' to UUID: expected 32 hexadecimal digits, with or without hyphens
UPDATE users SET vip = n WHERE n = 2;
> error: USERS.VIP: cannot convert '2' to BOOLEAN: expected true or false
SELECT id, vip, NOT vip, vip IS TRUE, vip::int, vip::text, LEFT(id::text, 4) FROM users ORDER BY vip;
> ID UUID | VIP BOOLEAN | C3 BOOLEAN | C4 BOOLEAN | C5 INTEGER | C6 VARCHAR | C7 VARCHAR
> cccccccc-cccc-cccc-cccc-cccccccccccc | NULL | NULL | false | NULL | NULL | cccc
> a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11 | false | true | false | 0 | false | a0ee
> bbbbbbbb-bbbb-bbbb-bbbb-bbbbbbbbbbbb | true | false | true | 1 | true | bbbb
SELECT n FROM users WHERE vip;
> N INTEGER
> 2
SELECT n FROM users WHERE vip = FALSE AND n > 0;
> N INTEGER
> 1
SELECT n FROM users WHERE vip > FALSE;
> N INTEGER
> 2
SELECT n FROM users WHERE vip IN (TRUE, 'no') ORDER BY n;
> N INTEGER
> 1
> 2
SELECT n FROM users WHERE id = 'A0EEBC99-9C0B-4EF8-BB6D-6BB9BD380A11';
> N INTEGER
> 1
SELECT n FROM users WHERE id IN (REPEAT('C', 32), UUID 'A0EEBC999C0B4EF8BB6D6BB9BD380A11') ORDER BY n;
> N INTEGER
> 1
> 3
-- with 'A0EEBC999C0B4EF8BB6D6BB9BD380A11', 0
UPDATE users SET vip = NOT vip WHERE id = ? AND vip = CAST(? AS BOOLEAN);
> UPDATE 1
SELECT vip, COUNT(vip), MAX(id) FROM users GROUP BY vip ORDER BY vip;
> VIP BOOLEAN | C2 BIGINT | C3 UUID
> NULL | 0 | cccccccc-cccc-cccc-cccc-cccccccccccc
> true | 2 | bbbbbbbb-bbbb-bbbb-bbbb-bbbbbbbbbbbb
SELECT * FROM per_vip ORDER BY vip;
> VIP BOOLEAN | USERS BIGINT | MOST UUID
> NULL | 1 | cccccccc-cccc-cccc-cccc-cccccccccccc
> true | 2 | bbbbbbbb-bbbb-bbbb-bbbb-bbbbbbbbbbbb
SELECT users FROM per_vip WHERE vip = TRUE;
> USERS BIGINT
> 2
SELECT * FROM vips;
> USERS BIGINT | WORD VARCHAR
> 2 | true

-- The other values of this row take 41 bytes, so the first statement fills it exactly.
UPDATE users SET a = REPEAT('a', 1048576), b = REPEAT('b', 1048535) WHERE n = 1;
> UPDATE 1
UPDATE users SET c = 'c' WHERE n = 1;
> error: row is too long for USERS: shorten its values to 2097152 bytes in total
SELECT n, c FROM users WHERE a = REPEAT('a', 1048576);
> N INTEGER | C VARCHAR
> 1 | NULL

INSERT INTO secrets VALUES (TRUE, REPEAT('e', 32), 'yes');
> INSERT 1
SELECT * FROM secrets WHERE kind = TRUE;
> KIND BOOLEAN | ID UUID | FLAG BOOLEAN
> true | eeeeeeee-eeee-eeee-eeee-eeeeeeeeeeee | true
-- masked
SELECT * FROM secrets WHERE NOT flag;
> KIND BOOLEAN | ID UUID | FLAG BOOLEAN
> true | 00000000-0000-0000-0000-000000000000 | false
