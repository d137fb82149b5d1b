-- Strings, binary strings and pattern matching.
CREATE TABLE str_s (s VARCHAR(40));
INSERT INTO str_s VALUES (''), ('a'), ('aaa'), (' a,b,,c '), ('Straße İΣ ǆᾳ'), ('o''neil\x 1st_b'), (','),
  ('select'), ('%a_'), (NULL);
CREATE TABLE str_n (n INTEGER);
INSERT INTO str_n VALUES (-20), (-2), (-1), (0), (1), (2), (20), (NULL);
SELECT s, length(s), octet_length(s), bit_length(s), lower(s), upper(s), initcap(s), reverse(s), ascii(s),
  md5(s), trim(s), ltrim(s), rtrim(s), quote_ident(s), quote_literal(s), quote_nullable(s) FROM str_s;
SELECT s, n, left(s, n), right(s, n), substr(s, n), substring(s FROM n FOR 3), substring(s FOR abs(n)),
  repeat(s, n), lpad(s, n), rpad(s, n, 'xé'), lpad(s, n, ''), split_part(s, ',', nullif(n, 0)),
  split_part(s, 'aa', nullif(n, 0)), split_part(s, '', nullif(n, 0)), overlay(s PLACING 'é' FROM 2 FOR n),
  to_hex(n), to_hex(n::int8), format('%*s|%-4L|%1$s%%', n, s, s) FROM str_s, str_n;
SELECT s, t, s || t, strpos(s, t), position(s IN t), starts_with(s, t), s ^@ t, replace(s, t, '-'),
  translate(s, t, 'xé'), btrim(s, t), trim(LEADING t FROM s), concat(s, t), concat_ws(s, t, NULL, 1),
  string_to_array(s, t), string_to_array(s, ',', t), s LIKE t, s NOT ILIKE t, s LIKE t ESCAPE '',
  s ILIKE ANY (ARRAY[t, 'S%']), s NOT LIKE ALL (ARRAY[t, 'a']) FROM str_s, str_s AS other (t);
SELECT s, t, string_to_table(s, t) FROM str_s, str_s AS other (t);
SELECT 'a' || 1 || 1.50 || true, 1e20::float8 || 'a', DATE '2024-01-02' || '', 'a' || NULL,
  concat(true, 1.0, ARRAY[1], '\x01'::bytea, TIMESTAMPTZ '2024-01-02'), quote_literal(true), chr(8364);
SELECT string_agg(s, '|' ORDER BY s DESC), string_agg(DISTINCT left(s, 1), NULL),
  string_agg(convert_to(s, 'UTF8'), '\x00' ORDER BY s) FROM str_s;
SELECT n, pg_size_pretty(n), pg_size_pretty(-n - 0.5)
  FROM unnest(ARRAY[0, 10239, 10240, 10485247, 10485248, 9000000000000000000]) n;
SELECT trim(BOTH FROM ' a '), trim(LEADING FROM ' a '), trim('xax', 'x');
SELECT string_agg(n, ',') FROM str_n;
SELECT parse_ident('A . "b.""C"');
SELECT parse_ident('a b');
SELECT parse_ident('a.');
SELECT 1 || 2;
SELECT length(1);
SELECT substr('a', 1, -1);
SELECT split_part('a', ',', 0);
SELECT chr(0);
SELECT chr(-1);
SELECT chr(55296);
SELECT overlay('a' PLACING 'b' FROM 0);
SELECT format('%s');
SELECT format('%d', 1);
SELECT format('%');
SELECT format('%I', NULL);
SELECT 'ab' LIKE 'a\';
SELECT 'a' LIKE 'a\', 'a%' ILIKE 'AX%' ESCAPE 'X';
SELECT 'a' LIKE 'a' ESCAPE 'xy';

SELECT b, length(b), b || b, substr(b, 0, 3), position('\x5c' IN b), md5(b), sha256(b), sha512(b), b::text,
  overlay(b PLACING 'x' FROM 2), b LIKE 'a%', encode(b, f), decode(encode(b, f), f)
  FROM (VALUES (''::bytea), ('a\\\000\377é'), ('\x00 fF'), (repeat('x', 114)::bytea)) v (b),
  (VALUES ('hex'), ('BASE64'), ('escape')) w (f);
SELECT get_byte('ab', 1), convert_from('\xc3a9', 'utf8');
SELECT get_byte('ab', 2);
SELECT convert_from('\xff', 'utf8');
SELECT '\x1'::bytea;
SELECT '\9'::bytea;
SELECT decode('YQ', 'base64');
SELECT encode('a', 'rot13');

CREATE TABLE str_t (t TEXT);
INSERT INTO str_t VALUES (''), ('abcd'), ('aabab'), ('abc01234xyz'), (E'Éa b\nab.'), ('a]-{,'), (NULL);
CREATE TABLE str_p (p TEXT);
INSERT INTO str_p VALUES (''), ('a|ab|abc'), ('(a|ab)(c|bcd)?'), ('b*'), ('(.*?)(\d+)(.*)'), ('(a*)+'),
  ('(.*)(\d+)'), ('(?:(.*?)(\d+)(.*)){1,1}'), ('(a*)*'), ('((a)|(b))*'), ('(a|b){0,3}?b'), ('^a|b$'),
  ('\m\w'), ('\y'), ('\b'), ('[]a-c-]+'), ('[^[:lower:]\d]'), ('a(?=b)'), ('(?<!a)b'), ('(?<=^a+)(.)'),
  ('(?i)é'), ('***=.'), ('{,'), ('a b # c'), ('\u0061{2}'), ('\s*'), ('.+'), ('(a){0}b');
SELECT t, p, t ~ p, t !~* p, substring(t FROM p), regexp_count(t, p, 2), regexp_substr(t, p, 1, 2),
  regexp_instr(t, p, 2, 1, 1, '', 1), regexp_replace(t, p, '-', 2, 2) FROM str_t, str_p;
SELECT t, p, f, regexp_match(t, p, f), regexp_replace(t, p, '<\&\2\\\x>', f || 'g'),
  regexp_split_to_array(t, p, f) FROM str_t, str_p, unnest(ARRAY['', 'in', 'x']) f;
SELECT t, p, m, n FROM str_t, str_p, regexp_matches(t, p, 'g') WITH ORDINALITY AS r (m, n);
SELECT t, regexp_split_to_table(t, 'b'), regexp_matches(t, '.') FROM str_t;
SELECT t, p, t SIMILAR TO p, t NOT SIMILAR TO p ESCAPE '#', substring(t FROM p FOR '#') FROM str_t,
  unnest(ARRAY['%(b|d)', 'a_c%', '%.', '[a-c]+\d{5}%', '%#"b_#"%', '%[]%]%', '[[:alpha:]_]*']) p;
SELECT 'a' ~ '(';
SELECT 'a' ~ 'a)';
SELECT 'a' ~ '[a';
SELECT 'a' ~ 'a**';
SELECT 'a' ~ 'a{256}';
SELECT 'a' ~ '[b-a]';
SELECT 'a' ~ '\p{L}';
SELECT regexp_match('a', 'a', 'g');
SELECT regexp_replace('a', 'a', '', 'z');
SELECT regexp_count('a', 'a', 0);
-- unsupported
SELECT 'aa' ~ '(a)\1';
-- unsupported
SELECT regexp_like('a', 'a', 'b');
-- unsupported
SELECT 'a' ~ (repeat('(', 40) || repeat(')', 40));
