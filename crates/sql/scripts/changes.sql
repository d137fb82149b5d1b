-- INSERT, UPSERT, UPDATE, DELETE and TRUNCATE.
CREATE TABLE cards (
    card_id INTEGER NOT NULL, name VARCHAR(20), balance INTEGER DEFAULT 0 NOT NULL, rate FLOAT, worth DECIMAL,
    expires TIMESTAMP DEFAULT NOW, tag VARBINARY(4), secret INTEGER DEFAULT 3 NOT NULL HIDDEN,
    PRIMARY KEY (card_id)
);
PARTITION TABLE cards ON COLUMN card_id;
CREATE INDEX by_name ON cards (name, balance);
CREATE VIEW names (name, n) AS SELECT name, COUNT(*) FROM cards GROUP BY name;
CREATE STREAM alerts PARTITION ON COLUMN card_id (card_id INTEGER NOT NULL, reason VARCHAR(9));
CREATE VIEW alarms (card_id, reason, n, last) AS
    SELECT card_id, reason, COUNT(*), MAX(reason) FROM alerts GROUP BY card_id, reason;
CREATE VIEW reasons (reason, n) AS SELECT reason, COUNT(*) FROM alerts GROUP BY reason;
-- end of schema
INSERT INTO cards VALUES
    (1, 'Ann', 500, 0.5, 10, '1970-01-01', x'01'), (2, 'Bob', 1000, NULL, 3, '1970-01-02', NULL),
    (3, 'Ann', 2000, 1.5, NULL, '1970-01-03', NULL), (4, NULL, 0, -2, -1, '2024-01-01', NULL),
    (5, 'Zoë_%', -7, NULL, 0, '1970-01-05', NULL);
> INSERT 5

INSERT INTO cards (card_id, balance, expires) VALUES (6, DEFAULT, NOW()), (7, 1 + 1, NULL);
> INSERT 2
SELECT * FROM cards WHERE card_id > 5;
> CARD_ID INTEGER | NAME VARCHAR | BALANCE INTEGER | RATE FLOAT | WORTH DECIMAL | EXPIRES TIMESTAMP | TAG VARBINARY
> 6 | NULL | 0 | NULL | NULL | 2024-05-06 07:08:09.000000 | NULL
> 7 | NULL | 2 | NULL | NULL | NULL | NULL

-- UPSERT preserves the columns that it does not list.
UPSERT INTO cards (name, card_id) VALUES ('Eve', 1), ('Fay', 8);
> UPSERT 2
SELECT * FROM cards WHERE card_id IN (1, 8);
> CARD_ID INTEGER | NAME VARCHAR | BALANCE INTEGER | RATE FLOAT | WORTH DECIMAL | EXPIRES TIMESTAMP | TAG VARBINARY
> 1 | Eve | 500 | 0.5 | 10.000000000000 | 1970-01-01 00:00:00.000000 | 01
> 8 | Fay | 0 | NULL | NULL | 2024-05-06 07:08:09.000000 | NULL

-- A subquery does not see the writes of its own statement.
INSERT INTO cards (card_id, name, balance) SELECT card_id + 100, name || '2', balance * 1.5 FROM cards;
> INSERT 8
SELECT card_id, name, balance FROM cards WHERE card_id BETWEEN 101 AND 105;
> CARD_ID INTEGER | NAME VARCHAR | BALANCE INTEGER
> 101 | Eve2 | 750
> 102 | Bob2 | 1500
> 103 | Ann2 | 3000
> 104 | NULL | 0
> 105 | Zoë_%2 | -10
UPSERT INTO cards (card_id, balance) SELECT card_id - 100, 9 FROM cards WHERE card_id > 106;
> UPSERT 2
DELETE FROM cards WHERE card_id > 100;
> DELETE 8
UPDATE cards SET balance = (SELECT MAX(balance) FROM cards) + 1 WHERE card_id IN (7, 8);
> UPDATE 2
UPDATE cards c SET worth = (SELECT COUNT(*) FROM cards o WHERE o.name = c.name) WHERE card_id < 5;
> UPDATE 4
SELECT card_id, name, balance, worth FROM cards;
> CARD_ID INTEGER | NAME VARCHAR | BALANCE INTEGER | WORTH DECIMAL
> 1 | Eve | 500 | 1.000000000000
> 2 | Bob | 1000 | 1.000000000000
> 3 | Ann | 2000 | 1.000000000000
> 4 | NULL | 0 | 0.000000000000
> 5 | Zoë_% | -7 | 0.000000000000
> 6 | NULL | 0 | NULL
> 7 | NULL | 2001 | NULL
> 8 | Fay | 2001 | NULL
INSERT INTO alerts SELECT card_id, 'rich' FROM cards WHERE balance > 2000;
> INSERT 2
SELECT * FROM alerts;
> CARD_ID INTEGER | REASON VARCHAR
> 7 | rich
> 8 | rich

UPDATE cards SET balance = balance * 2 + 1, name = NULL, rate = balance WHERE name = 'Ann';
> UPDATE 1
UPDATE cards c SET c.expires = NOW, rate = DEFAULT, balance = DEFAULT WHERE c.card_id = 2;
> UPDATE 1
-- with '1.5', x'07', 5
UPDATE cards SET worth = ?, tag = ?, card_id = card_id WHERE card_id = ?;
> UPDATE 1
UPDATE cards SET balance = 1 WHERE card_id = 99;
> UPDATE 0
SELECT * FROM cards WHERE card_id IN (2, 3, 5);
> CARD_ID INTEGER | NAME VARCHAR | BALANCE INTEGER | RATE FLOAT | WORTH DECIMAL | EXPIRES TIMESTAMP | TAG VARBINARY
> 2 | Bob | 0 | NULL | 1.000000000000 | 2024-05-06 07:08:09.000000 | NULL
> 3 | NULL | 4001 | 2000.0 | 1.000000000000 | 1970-01-03 00:00:00.000000 | NULL
> 5 | Zoë_% | -7 | NULL | 1.500000000000 | 1970-01-05 00:00:00.000000 | 07
DELETE FROM cards WHERE card_id IN (SELECT card_id FROM alerts);
> DELETE 2
DELETE FROM cards ORDER BY balance DESC LIMIT 2;
> DELETE 2
DELETE FROM cards WHERE name >= 'A' ORDER BY name LIMIT 1;
> DELETE 1
SELECT card_id FROM cards;
> CARD_ID INTEGER
> 4
> 5
> 6
SELECT * FROM names;
> NAME VARCHAR | N BIGINT
> NULL | 2
> Zoë_% | 1

-- Rejected statements change nothing.
INSERT INTO cards (card_id) VALUES (50), (4);
> error: row 2: duplicate key in CARDS violates unique constraint VOLTDB_AUTOGEN_IDX_PK_CARDS_CARD_ID
INSERT INTO cards (card_id) VALUES (NULL);
> error: line 1, column 37: CARDS.CARD_ID must not be NULL
INSERT INTO cards (name) VALUES ('Gus');
> error: line 1, column 1: CARDS.CARD_ID must not be NULL
INSERT INTO cards (card_id) VALUES (3000000000);
> error: line 1, column 37: CARD_ID: 3000000000 is out of range for INTEGER
INSERT INTO cards (card_id) VALUES (1.5);
> error: line 1, column 37: CARD_ID: cannot convert '1.500000000000' to INTEGER
INSERT INTO cards (card_id, name) VALUES (1);
> error: line 1, column 43: expected 2 values for CARDS, found 1
INSERT INTO cards (card_id, name) VALUES (60, REPEAT('x', 21));
> error: line 1, column 47: NAME: a value of 21 characters is too long for VARCHAR(20)
INSERT INTO cards (card_id, secret) VALUES (1, 4);
> error: line 1, column 29: CARDS has no column secret
INSERT INTO cards (card_id, card_id) VALUES (1, 2);
> error: line 1, column 29: column CARD_ID is specified more than once
INSERT INTO cards (card_id) VALUES (card_id);
> error: line 1, column 37: column card_id does not exist
INSERT INTO names VALUES ('a', 1);
> error: line 1, column 13: NAMES is a view and cannot be modified; modify CARDS instead
UPSERT INTO cards (name) VALUES ('Eve');
> error: line 1, column 1: UPSERT must specify a value for primary key "CARD_ID"
UPSERT INTO alerts VALUES (1, 'x');
> error: line 1, column 13: ALERTS has no primary key, which UPSERT requires
UPDATE cards SET card_id = 7 WHERE card_id = 4;
> error: cannot update partitioning column CARDS.CARD_ID; delete the row and insert a new one
UPDATE cards SET balance = NULL;
> error: line 1, column 28: CARDS.BALANCE must not be NULL
UPDATE cards SET balance = worth WHERE card_id = 6;
> error: CARDS.BALANCE must not be NULL
UPDATE cards SET balance = balance + 3000000000 WHERE card_id = 4;
> error: CARDS.BALANCE: 3000000000 is out of range for INTEGER
UPDATE cards SET name = 'a', name = 'b';
> error: line 1, column 30: column NAME is assigned more than once
DELETE FROM alerts;
> error: line 1, column 13: ALERTS is an append-only stream; its rows cannot be updated or deleted
DELETE FROM cards ORDER BY balance;
> error: line 1, column 28: expected LIMIT after ORDER BY; without LIMIT, all matching rows would be deleted
SELECT card_id, balance FROM cards;
> CARD_ID INTEGER | BALANCE INTEGER
> 4 | 0
> 5 | -7
> 6 | 0
TRUNCATE TABLE cards;
> TRUNCATE 3
SELECT COUNT(*) FROM cards;
> C1 BIGINT
> 0
-- VoltDB's MIGRATING is always false.
INSERT INTO cards (card_id) VALUES (1);
> INSERT 1
DELETE FROM cards WHERE card_id = 1 AND NOT MIGRATING;
> DELETE 1

-- Groups of a view over a stream can be deleted. They then restart from zero.
TRUNCATE TABLE alarms;
> TRUNCATE 2
INSERT INTO alerts VALUES (1, 'late'), (1, 'late'), (1, NULL), (2, 'late'), (3, 'low'), (4, 'low');
> INSERT 6
DELETE FROM alarms WHERE card_id = 1 AND reason = 'late';
> DELETE 1
DELETE FROM alarms WHERE reason IS NULL OR card_id = 3;
> DELETE 2
INSERT INTO alerts VALUES (1, 'late');
> INSERT 1
SELECT * FROM alarms;
> CARD_ID INTEGER | REASON VARCHAR | N BIGINT | LAST VARCHAR
> 1 | late | 1 | late
> 2 | late | 1 | late
> 4 | low | 1 | low
UPDATE alarms SET n = 0;
> error: line 1, column 8: ALARMS is a view; insert into ALERTS instead. A view over a stream supports only DELETE and TRUNCATE, and only if it groups by the partitioning column and has no COUNT(DISTINCT)
DELETE FROM reasons;
> error: line 1, column 13: REASONS is a view; insert into ALERTS instead. A view over a stream supports only DELETE and TRUNCATE, and only if it groups by the partitioning column and has no COUNT(DISTINCT)
