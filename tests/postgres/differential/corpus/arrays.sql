-- One-dimensional arrays.
CREATE TABLE arr_t (t TEXT);
INSERT INTO arr_t VALUES ('{}'), ('{1}'), (' { 1 , "2",1 } '), ('{1,null}'), ('{NULL}'), ('{3,2}'), (NULL);
CREATE VIEW arr_v AS SELECT t::int[] AS a FROM arr_t;
SELECT a, cardinality(a), array_ndims(a), array_dims(a), a::text, a::numeric[], array_to_string(a, '-'),
  array_to_string(a, '', '*'), a || 1.5, a || '{4}', a || NULL FROM arr_v ORDER BY 1;
SELECT a, n, a[n], a[n:2]::text, a[:n]::text, a[n:]::text, a || n, n || a, array_length(a, n),
  array_lower(a, n),
  array_upper(a, n), array_position(a, n), array_position(a, n, 2), array_positions(a, n), array_remove(a, n),
  array_replace(a, n, 0), n = ANY (a), n < ALL (a) FROM arr_v, unnest(ARRAY[-1, 0, 1, 2, 9, NULL]) n;
SELECT a, b, a = b, a < b, a @> b, a <@ b, a && b, a || b FROM arr_v, arr_v AS other (b);
SELECT a, b, unnest(a), unnest(b) FROM arr_v, arr_v AS other (b);
SELECT * FROM arr_v, unnest(a) WITH ORDINALITY AS u (element, n);
SELECT * FROM arr_v, unnest(a, ARRAY['x', 'y']) AS u (element, letter);
SELECT a, generate_subscripts(a, 1), generate_subscripts(a, 2) FROM arr_v;
SELECT array_agg(n ORDER BY n DESC), array_agg(DISTINCT n), max(a), min(a) FROM arr_v, unnest(a) n;
SELECT '{a b ,"",\NULL,"NULL","x\"\\",\ ,"{,}",é}'::text[], '{t,no}'::bool[], '{1.50}'::numeric[],
  '{0.1,NaN}'::real[], '{2024-01-02}'::date[], '{2024-01-02 03:04}'::timestamptz[], '{1 day}'::interval[],
  '{03:04}'::time[], '{"\\x01"}'::bytea[], '{"{\"a\":1}"}'::jsonb[], '{a}'::varchar[], '{1}'::oid[];
SELECT ARRAY[]::int[], (string_to_array('a,b', ','))[2], trim_array(ARRAY[1, 2], 1), (ARRAY[1, 2])[2::int8];
SELECT array_agg(DISTINCT t ORDER BY length(t)) FROM arr_t;
SELECT ARRAY['a'] || 'b';
SELECT '{1,}'::text[];
SELECT '{,}'::text[];
SELECT '{"a"b}'::text[];
SELECT '{a"b"}'::text[];
SELECT '{a}}'::text[];
SELECT '{a}'::int[];
-- unsupported
SELECT '{{1},{2}}'::int[];
-- unsupported
SELECT '[0:1]={1,2}'::int[];
-- unsupported
SELECT array_agg(ARRAY[1]);
