-- The types json and jsonb.
CREATE TABLE js_t (t TEXT);
INSERT INTO js_t VALUES ('null'), ('true'), ('false'), (' 1.0 '), ('1'), ('-1.5e2'), ('-150.1'), ('-0'), ('"a"'),
  ('"\u00e9\n\/\ud83d\ude00"'), ('[]'), ('{}'), ('[1, "a",[2 ,null], {"a":null}]'), ('["a"]'), ('[[2]]'),
  ('{"bb":1,"a":{"b":2},"c":null,"a":[1.50, {}]}'), ('{"bb": 1.00}'), ('{"c": 12345678901234567890.1}'), (NULL);
CREATE VIEW js_v AS SELECT t, t::json AS j, t::jsonb AS b FROM js_t;
SELECT j, b, j::jsonb, b::json, b::text, json_typeof(j), jsonb_typeof(b), jsonb_pretty(b), ARRAY[b],
  json_strip_nulls(j), jsonb_strip_nulls(b), j -> 'a', b -> 'a' ->> 0, j ->> 'c', b ? 'a', to_jsonb(j),
  json_extract_path(j, 'a', '1'), jsonb_extract_path_text(b, 'bb') FROM js_v;
SELECT t, n, j -> n, b -> n, j ->> n, b ->> n FROM js_v, generate_series(-5, 4) n;
SELECT t, p, j #> p, b #> p, j #>> p, b #>> p, b ?| p, b ?& p FROM js_v,
  (VALUES ('{}'::text[]), ('{a}'), ('{a,b}'), ('{a,-1}'), ('{2,0}'), ('{0}'), ('{a,NULL}'), ('{bb,c}')) v (p);
SELECT x.t, y.t, x.b = y.b, x.b < y.b, x.b @> y.b, x.b <@ y.b, x.b || y.b FROM js_v x, js_v y;
SELECT min(t), count(*) FROM js_v GROUP BY b ORDER BY b;
SELECT t, b - 'a', b - ARRAY['bb', NULL, 'c'] FROM js_v WHERE jsonb_typeof(b) IN ('array', 'object');
SELECT t, p, b #- p, jsonb_set(b, p, '7'), jsonb_set(b, p, '7', false), jsonb_insert(b, p, '7', true)
  FROM js_v, (VALUES ('{}'::text[]), ('{0}'), ('{-1}'), ('{9}'), ('{-9}'), ('{2,1}'), ('{0,0,0}')) v (p)
  WHERE jsonb_typeof(b) IN ('array', 'object');
SELECT t, json_array_length(j), b - -1, json_array_elements(j), jsonb_array_elements_text(b)
  FROM js_v WHERE t LIKE '[%';
SELECT t, e.* FROM js_v, json_each(j) e WHERE t LIKE '{%';
SELECT t, key, value, jsonb_object_keys(b) FROM js_v, jsonb_each_text(b) WHERE t LIKE '{%';
SELECT *, e, e ->> 'a', e.value, value FROM jsonb_array_elements('[{"a":1},2]') e;
SELECT * FROM json_array_elements_text('["a",null]') WITH ORDINALITY;
SELECT b::int, b::numeric, b::float8 FROM js_v WHERE jsonb_typeof(b) = 'number';
SELECT json_build_object('a', 1.50, 2, NULL, true, ARRAY['x"', NULL]), jsonb_build_object('bb', 1, 'c', 'x'),
  json_build_object(), jsonb_build_array(), to_json('a'::text), to_jsonb(1e20::float8), 'true'::jsonb::bool,
  json_build_array('NaN'::float8, DATE '2024-01-02', TIMESTAMPTZ '2024-01-02', INTERVAL '1 day', 'a'::bytea);
SELECT json_agg(j ORDER BY t), jsonb_agg(b ORDER BY t), json_agg(DISTINCT length(t)), count(DISTINCT b),
  json_agg(ARRAY[t] ORDER BY t), json_object_agg(length(t), j ORDER BY t) FILTER (WHERE t <> ''),
  jsonb_object_agg(coalesce(t, ''), b), json_agg(t) FILTER (WHERE false) FROM js_v;
SELECT row_to_json(v), to_jsonb(v) FROM js_v v;
SELECT json_agg(v ORDER BY t), jsonb_agg(v ORDER BY t) FROM js_v v;
SELECT b->'a', b#>>'{a,0}', b@>'{}', b?'a' FROM js_v;
SELECT json_object_agg(t, 1) FROM js_t;
SELECT j = j FROM js_v;
SELECT ''::json;
SELECT '[1,]'::json;
SELECT '01'::jsonb;
SELECT '{"a"}'::jsonb;
SELECT '"\u0000"'::jsonb;
SELECT '"\ud83d"'::jsonb;
SELECT '1e1000000'::jsonb;
SELECT repeat('[', 100000)::jsonb;
SELECT '"1"'::jsonb::int;
SELECT '1'::jsonb - 'a';
SELECT jsonb_array_length('{}');
SELECT jsonb_set('[1]', '{a}', '1');
SELECT jsonb_insert('{"a":1}', '{a}', '1');
SELECT json_build_object('a');
SELECT json_build_object(NULL, 1);
-- unsupported
SELECT jsonb_path_exists('{}', '$.a');
-- unsupported
SELECT to_json(y) FROM js_t x LEFT JOIN js_t y ON false;
