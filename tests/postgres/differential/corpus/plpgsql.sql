-- PL/pgSQL. The procedures report what they computed through INOUT parameters.
CREATE TABLE pl_accounts (id integer PRIMARY KEY, owner varchar(5) NOT NULL, balance numeric(8, 2) CHECK (balance >= 0));
INSERT INTO pl_accounts VALUES (1, 'ann', 10.5), (2, 'bob', 0), (3, 'cy', NULL);

CREATE PROCEDURE pl_echo(INOUT a numeric, INOUT b bigint, INOUT c real, INOUT d date, INOUT e timestamp, INOUT f timestamptz,
    INOUT g interval, INOUT h text[], INOUT i jsonb, INOUT j bytea, INOUT k uuid, INOUT l boolean, INOUT m time,
    INOUT n varchar(1), INOUT o double precision) LANGUAGE plpgsql AS $$ BEGIN END $$;
CALL pl_echo(1.50000000000000000010, -9223372036854775808, 0.1, '2024-02-29', '2024-01-01 10:00:00.5', '2024-01-01 10:00+02',
    '1 mon -2 days 3 hours', ARRAY['a b', NULL, ''], '{"b": 1.0, "a": []}', '\x00ff', 'a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11', true,
    '24:00', '\N', '-Infinity');
CALL pl_echo(NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);

CREATE PROCEDURE pl_defaults(integer, OUT total bigint, b integer DEFAULT 2 * 3, c INOUT text = 'x') AS $body$
DECLARE a ALIAS FOR $1;
BEGIN total := a + $3 + pl_defaults.b; c := c || $q$;$q$; END;
$body$ LANGUAGE plpgsql;
CALL pl_defaults(1, NULL);
CALL pl_defaults(1, NULL, c => 'y');
CALL pl_defaults(2147483647, NULL);
DROP PROCEDURE pl_defaults(text);
DROP PROCEDURE pl_defaults(int, int4, text);
DROP PROCEDURE IF EXISTS pl_defaults;

CREATE PROCEDURE pl_assign(x numeric, s text, INOUT r text DEFAULT '') LANGUAGE plpgsql AS $$
DECLARE
    small smallint NOT NULL := x;
    money pl_accounts.balance%TYPE := x / 3;
    copy money%TYPE DEFAULT money * 1.005;
    short pl_accounts.owner%TYPE = s;
    parsed CONSTANT integer := s;
    from_json bigint := to_jsonb(parsed);
    odd boolean := parsed % 2;
    flag text := x > 0;
    day date := timestamp '2024-01-31 23:00' + interval '1 month';
BEGIN
    r := concat_ws(' ', small, money, copy, short, parsed, from_json, odd, flag, day, small / 2);
END $$;
CALL pl_assign(2.5, '12');
CALL pl_assign(-7.5, '1       ');
CALL pl_assign(40000, '1');
CALL pl_assign(NULL, '1');
CALL pl_assign(1, '123456');
CALL pl_assign(1, 'x');

CREATE PROCEDURE pl_loops(low integer, high integer, step integer, INOUT r text DEFAULT '') LANGUAGE plpgsql AS $$
<<main>>
DECLARE i integer := 100; e numeric; list integer[];
BEGIN
    FOR i IN low..high BY step LOOP r := r || i || ','; i := 0; END LOOP;
    r := r || FOUND || i;
    FOR i IN REVERSE high .. low BY step LOOP r := r || i - main.i || ','; END LOOP;
    <<rows>> FOR a IN 1..4 LOOP
        DECLARE fresh integer; i integer := i + a;
        BEGIN
            fresh := coalesce(fresh, 0) + i;
            list[2 * a - 1] := fresh;
            LOOP CONTINUE rows WHEN a = 1; EXIT rows WHEN a = 3; EXIT; END LOOP;
        END;
        r := r || '/' || a;
    END LOOP rows;
    FOREACH e IN ARRAY list LOOP CONTINUE WHEN e IS NULL; r := r || ' ' || e / 2; END LOOP;
    WHILE i > 1 LOOP i := i / 7; r := r || ' ' || i; END LOOP;
    WHILE NULL LOOP r := 'never'; END LOOP;
    EXIT main WHEN low > high;
    r := r || list::text;
    RETURN;
    r := 'never';
END main $$;
CALL pl_loops(1, 6, 2);
CALL pl_loops(2, 1, 1);
CALL pl_loops(2147483646, 2147483647, 1);
CALL pl_loops(1, NULL, 1);
CALL pl_loops(1, 2, 0);

CREATE PROCEDURE pl_branch(n integer, INOUT r text DEFAULT '') LANGUAGE plpgsql AS $$
BEGIN
    IF n < 1 THEN r := 'low'; ELSIF EXISTS (SELECT 1 FROM pl_accounts WHERE id = n) THEN r := 'known'; ELSE NULL; END IF;
    CASE n % 4 WHEN 0, 1 THEN r := r || CASE WHEN n = 0 THEN 'a' ELSE 'b' END; WHEN 2 THEN ELSE r := r || 'c'; END CASE;
    CASE WHEN n IS DISTINCT FROM 9 THEN r := r || count(*) FROM pl_accounts WHERE id > n; END CASE;
END $$;
CALL pl_branch(0);
CALL pl_branch(2);
CALL pl_branch(NULL);
CALL pl_branch(9);

CREATE PROCEDURE pl_rows(k integer, INOUT r text DEFAULT '') LANGUAGE plpgsql AS $$
DECLARE a pl_accounts%ROWTYPE; b pl_accounts; rec record; n integer := 7; name text;
BEGIN
    SELECT * INTO a FROM pl_accounts WHERE id = k FOR UPDATE;
    b := a;
    b.balance := a.balance / 9;
    r := concat_ws(' ', FOUND, a IS NULL, a IS NOT NULL, b.owner, b.balance);
    SELECT id, owner FROM pl_accounts WHERE id >= k ORDER BY id DESC INTO n, name;
    r := concat_ws(' ', r, n, name);
    PERFORM FROM pl_accounts WHERE id >= k;
    GET DIAGNOSTICS n = ROW_COUNT;
    FOR rec IN SELECT * FROM pl_accounts WHERE id >= k ORDER BY id LIMIT n LOOP
        rec.id := rec.id + 10;
        a := rec;
        INSERT INTO pl_accounts VALUES (a.*);
    END LOOP;
    r := concat_ws(' ', r, n, FOUND, rec.id);
    FOR rec IN SELECT sum(balance) AS id, count(*) FROM pl_accounts LOOP r := concat_ws(' ', r, rec.id, rec.count); END LOOP;
    FOR n, name IN DELETE FROM pl_accounts WHERE id = 13 RETURNING id, owner LOOP r := r || n || name; END LOOP;
    DELETE FROM pl_accounts WHERE id > 10;
    GET DIAGNOSTICS n := ROW_COUNT;
    r := concat_ws(' ', r, n, FOUND);
END $$;
CALL pl_rows(1);
CALL pl_rows(3);
CALL pl_rows(4);

CREATE PROCEDURE pl_errors(INOUT r text DEFAULT '') LANGUAGE plpgsql AS $$
DECLARE n integer; detail text; hint text; rec record;
BEGIN
    FOR k IN 0..17 LOOP
        BEGIN
            UPDATE pl_accounts SET balance = balance + 1 WHERE id = 2 RETURNING balance INTO n;
            CASE k
            WHEN 0 THEN n := 1 / k;
            WHEN 1 THEN INSERT INTO pl_accounts VALUES (50, 'x', 0), (k, 'x', 0);
            WHEN 2 THEN UPDATE pl_accounts SET balance = -k;
            WHEN 3 THEN UPDATE pl_accounts SET owner = nullif(owner, 'cy');
            WHEN 4 THEN UPDATE pl_accounts SET owner = repeat(owner, k);
            WHEN 5 THEN SELECT id INTO STRICT n FROM pl_accounts;
            WHEN 6 THEN SELECT id INTO STRICT n FROM pl_accounts WHERE id = k;
            WHEN 7 THEN DELETE FROM pl_accounts RETURNING id INTO n;
            WHEN 8 THEN RAISE '%%% of %: %', 1.50, NULL, ARRAY[k > 0] USING DETAIL = 'd' || k, HINT = 'h';
            WHEN 9 THEN RAISE SQLSTATE 'AB123';
            WHEN 10 THEN RAISE EXCEPTION USING ERRCODE = 'no_data_found';
            WHEN 11 THEN ASSERT k < 0, 'k is ' || k;
            WHEN 12 THEN BEGIN RAISE unique_violation; EXCEPTION WHEN OTHERS THEN n := 12; RAISE; END;
            WHEN 13 THEN DECLARE z integer := k / 0; BEGIN EXCEPTION WHEN OTHERS THEN n := 13; END;
            WHEN 14 THEN n := (SELECT id FROM pl_accounts);
            WHEN 15 THEN IF k < 0 THEN SELECT 1 AS x INTO rec; END IF; n := rec.x;
            WHEN 16 THEN RAISE NOTICE 'fine'; CONTINUE;
            END CASE;
        EXCEPTION
            WHEN data_exception OR integrity_constraint_violation THEN r := concat_ws(' ', r, k, SQLSTATE, n);
            WHEN too_many_rows THEN r := concat_ws(' ', r, k, SQLERRM);
            WHEN plpgsql_error OR SQLSTATE 'AB123' THEN
                GET STACKED DIAGNOSTICS detail = PG_EXCEPTION_DETAIL, hint = PG_EXCEPTION_HINT;
                r := concat_ws(' ', r, k, SQLSTATE, SQLERRM, detail, hint, n);
            WHEN OTHERS THEN r := concat_ws(' ', r, k, 'other', SQLSTATE);
        END;
    END LOOP;
END $$;
CALL pl_errors();
CREATE OR REPLACE PROCEDURE pl_errors(INOUT r text DEFAULT '') LANGUAGE plpgsql AS $$
BEGIN DELETE FROM pl_accounts; BEGIN ASSERT r = 'x'; EXCEPTION WHEN OTHERS THEN NULL; END; END $$;
CALL pl_errors();
SELECT * FROM pl_accounts;

CREATE PROCEDURE pl_upsert(k integer, amount numeric, OUT total numeric) LANGUAGE plpgsql AS $$
BEGIN
    INSERT INTO pl_accounts AS a VALUES (k, 'new', amount)
    ON CONFLICT (id) DO UPDATE SET balance = a.balance + amount + excluded.balance RETURNING balance + k INTO total;
END $$;
CALL pl_upsert(7, 1.005, NULL);
CALL pl_upsert(7, 2, NULL);

CREATE PROCEDURE pl_bad() LANGUAGE plpgsql AS $$ BEGIN RAISE '% %', 1; END $$;
CREATE PROCEDURE pl_bad() LANGUAGE plpgsql AS $$ BEGIN EXIT; END $$;
CREATE PROCEDURE pl_bad() LANGUAGE plpgsql AS $$ BEGIN x := 1; END $$;
-- unsupported
CREATE PROCEDURE pl_ambiguous(id integer) LANGUAGE plpgsql AS $$ BEGIN DELETE FROM pl_accounts WHERE id = id; END $$;
-- unsupported
CREATE PROCEDURE pl_dynamic() LANGUAGE plpgsql AS $$ BEGIN EXECUTE 'SELECT 1'; END $$;
-- unsupported
CREATE FUNCTION pl_function() RETURNS integer LANGUAGE plpgsql AS $$ BEGIN RETURN 1; END $$;
-- unsupported
DO $$ BEGIN END $$;
