-- Dates, times, intervals and time zones.
CREATE TABLE dt_times (t timestamptz);
INSERT INTO dt_times VALUES
  ('2024-03-10 06:59:59.999999'), ('2024-03-09 07:30'), ('2024-11-03 05:30'), ('2024-11-03 06:30'),
  ('2024-11-02 05:30'), ('2024-01-31 23:00:07.123456'), ('2024-02-29'), ('2021-01-01 12:00:01.5'),
  ('1999-12-31 23:59:59.5'), ('1969-12-31 23:59:58.25'), ('1880-06-01 04:56:01'), ('1880-06-01 04:56:03'),
  ('0044-03-15 12:00 BC'), ('12024-07-01');
CREATE TABLE dt_spans (i text);
INSERT INTO dt_spans VALUES
  ('0'), ('1 day'), ('24 hours'), ('-1 mon'), ('1 year 2 mons 3 days 04:05:06.789'), ('1 mon -1 hour'),
  ('-1 day +25:00'), ('1.5 years 1.7 mons 2.3 weeks'), ('@ 3 days 2 mins ago'), ('1-2 3 4:05'), ('-1-2'),
  ('1h30m'), ('P1Y2M3DT4H5M6.5S'), ('PT-36.5H'), ('P2W'), ('1:02.5'), ('100 days, 7 ms 3 us'), ('.5 day'),
  ('-14 mons -45 days -13:14:15.678'), ('1 century 2 decades'), ('2 3 hours');
SELECT i, i::interval, -i::interval, i::interval::time, i::interval(1) FROM dt_spans;
SELECT i, justify_days(i), justify_hours(i), justify_interval(i), time '23:30' + i, time '01:00' - i,
  to_char(i, 'YYYY YY MM DD DDD HH24 HH MI SS MS US SSSS FMHH24 AM W WW') FROM (SELECT i::interval FROM dt_spans) i;
SELECT i, f, i * f::float8, i / f::float8 FROM (SELECT i::interval FROM dt_spans) i, (VALUES
  ('3'), ('-7'), ('0.1'), ('1.37'), ('1000.001')) f(f);
SELECT i, j, i + j, i - j, i < j, i = j FROM (SELECT i::interval FROM dt_spans) i,
  (SELECT i::interval j FROM dt_spans) j;
SELECT sum(i), avg(i), min(i), max(i), count(DISTINCT i) FROM (SELECT i::interval FROM dt_spans) i;
SELECT i, u, date_part(u, i), date_trunc(u, i) FROM (SELECT i::interval FROM dt_spans) i, (VALUES
  ('microseconds'), ('ms'), ('second'), ('minute'), ('HOUR'), ('day'), ('month'), ('quarter'), ('year'),
  ('decade'), ('century'), ('millennium')) u(u);
SELECT i, extract(epoch FROM i), date_part('epoch', i), extract(second FROM i), extract(days FROM i)
  FROM (SELECT i::interval FROM dt_spans) i;
SELECT INTERVAL '1' DAY, INTERVAL '1.9' HOUR, INTERVAL '1-2' YEAR TO MONTH, INTERVAL '14 mons' YEAR,
  INTERVAL '1 2' DAY TO HOUR, INTERVAL '2:03' MINUTE TO SECOND, INTERVAL '1.256' SECOND(2), INTERVAL '90';
SELECT make_interval(), make_interval(1, 2, 3), make_interval(days => 3, secs => 1.5),
  make_interval(1, mins := -2), make_date(-44, 3, 15), make_time(24, 0, 0), make_timestamp(2024, 2, 29, 1, 2, 3.5);
SELECT s, s::time, s::time(0), s::time - time '12:00', date '2024-03-05' + s::time,
  extract(epoch FROM s::time), to_char(s::time, 'HH12:MI am') FROM (VALUES
  ('4:05'), ('040506'), ('04:05 PM'), ('12:00 am'), ('24:00'), ('23:59:59.9'), ('04:05:06-08'),
  ('allballs'), ('2024-03-05 10:00')) s(s);
SELECT t, z, t AT TIME ZONE z, t::timestamp AT TIME ZONE z, date_trunc('day', t, z) FROM dt_times, (VALUES
  ('UTC'), ('america/new_york'), ('Asia/Kolkata'), ('Australia/Lord_Howe'), ('PST'), ('CET'), ('+02:00'),
  ('UTC+3'), ('-8'), ('Etc/GMT-2')) z(z);
SELECT (t AT TIME ZONE 'America/New_York')::date, count(*) FROM dt_times GROUP BY 1;
SELECT a, b, c, d, (a, b) OVERLAPS (c, d), (a, interval '1 day') OVERLAPS (c, d) FROM
  (VALUES (date '2024-01-01'), ('2024-01-02'), ('2024-01-04'), (NULL)) a(a),
  (VALUES (date '2024-01-01'), ('2024-01-02'), ('2024-01-04'), (NULL)) b(b),
  (VALUES (date '2024-01-01'), ('2024-01-02'), ('2024-01-04'), (NULL)) c(c),
  (VALUES (date '2024-01-01'), ('2024-01-02'), ('2024-01-04'), (NULL)) d(d);
SET TIME ZONE 'America/New_York';
SELECT s, s::date, s::timestamp, s::timestamptz FROM (VALUES
  ('2024-03-05'), ('2024-03-05 +00'), ('2024-3-5 1:2:3'), ('2024-03-05T10:00:00.1234565Z'),
  ('2024-03-05 10:00+0530'), ('2024-03-05 10:00:00 -03:30:15'), ('2024-03-10 02:30'), ('2024-11-03 01:30'),
  ('2024-07-01 10:00 Europe/Vienna'), ('2024-07-01 10:00 CET'), ('2024-07-01 10:00 UTC+3'), ('20240305'),
  ('20240305T101112'), ('240305'), ('3/5/2024'), ('03-05-69'), ('2024/03/05 24:00'), ('2024.03.05'),
  ('March 5, 2024 1:30 pm'), ('5 Mar 24'), ('05-Mar-2024'), ('2024-Mar-05'), ('Mar-05-2024'),
  ('Tue, 05 Mar 2024 10:00:00 GMT'), ('Tue Mar 5 10:00:00 PST 2024'), ('2016-12-31 23:59:60'),
  ('0001-01-01 BC'), (' epoch ')) s(s);
SELECT t, t::text, t::date, t::time, t::timestamp, t::date::timestamptz, t::timestamptz(0), date(t),
  t::date + 1, t::date - date '2000-01-01', t AT TIME ZONE INTERVAL '-08:00', isfinite(t), to_json(t),
  extract(epoch FROM t), extract(epoch FROM t::date), extract(milliseconds FROM t), extract(year FROM t),
  extract(julian FROM t::date), date_bin('15 min', t, '2001-01-01 00:02') FROM dt_times;
SELECT t, i, t + i, t - i, i + t::timestamp, t::date - i FROM dt_times, (SELECT i::interval FROM dt_spans) i;
SELECT a.t, b.t, a.t - b.t, age(a.t, b.t), age(a.t::date, b.t::date), a.t::date - b.t,
  a.t::date < b.t, a.t::timestamp = b.t FROM dt_times a, dt_times b;
SELECT t, u, date_part(u, t), date_part(u, t::date), date_trunc(u, t), date_trunc(u, t::timestamp),
  date_trunc(u, t::date) FROM dt_times, (VALUES
  ('microseconds'), ('ms'), ('second'), ('minute'), ('HOUR'), ('day'), ('month'), ('quarter'), ('year'),
  ('decade'), ('century'), ('millennium'), ('week')) u(u);
SELECT t, u, date_part(u, t) FROM dt_times, (VALUES
  ('dow'), ('isodow'), ('doy'), ('isoyear'), ('epoch'), ('timezone'), ('timezone_hour'),
  ('timezone_minute')) u(u);
SELECT t, p, to_char(t, p), to_char(t::timestamp, p), to_char(t::date, p) FROM dt_times, (VALUES
  (''), ('YYYY-MM-DD"T"HH24:MI:SS.US'), ('YYYY-MM-DDTHH24'), ('yyy yy y Q CC J WW W D DDD SSSS'),
  ('IYYY IYY IY I IW ID IDDD'), ('Month MONTH month Mon Day DY dy RM rm'),
  ('FMMonth FMDDth, FMHH12:FMMI a.m. BC TMDay'), ('MS FF1 FF4 TZ tz OF TZH:TZM'),
  ('Week of year é \"x "a\"b"')) p(p);
SELECT s, to_timestamp(split_part(s, '=', 1), split_part(s, '=', 2)),
  to_date(split_part(s, '=', 1), split_part(s, '=', 2)) FROM (VALUES
  ('2024-03-10 02:30=YYYY-MM-DD HH24:MI'), ('20240305101112=YYYYMMDDHH24MISS'), ('5 march 24=DD Month YY'),
  ('2024/3=YYYY-MM-DD'), ('2024-03-05 rest=YYYY-MM-DD'), ('Tue Mar  5th 12:01 AM=Dy Mon DDth HH:MI PM'),
  ('2024-03-05T01:02:03.4=YYYY-MM-DD"T"HH24:MI:SS.MS'), ('2024 -05:30=YYYY TZH:TZM'),
  ('2024 366=YYYY DDD'), ('2020-53-7=IYYY-IW-ID'), ('202101=IYYYIW'), ('44 BC=YYYY BC'), ('1.25=SS.US'),
  ('=YYYY')) s(s);
SELECT to_timestamp(0), to_timestamp(1709632800.1234565), make_timestamptz(2024, 3, 10, 2, 30, 0),
  make_timestamptz(2024, 3, 10, 2, 30, 0, '+02'), make_timestamptz(2024, 3, 10, 2, 30, 0, 'Asia/Tokyo');
SELECT * FROM generate_series(date '2024-03-09', date '2024-03-12', '1 day');
SELECT * FROM generate_series(timestamp '2024-03-31', '2023-12-01', '-1 month');
SELECT current_date = now()::date, localtimestamp = now()::timestamp, localtime = now()::time,
  current_timestamp(0) = now()::timestamptz(0), age(current_date - 1);
SELECT t::date, count(*) FROM dt_times GROUP BY 1;
SELECT t, count(*) OVER (ORDER BY t RANGE '1 day' PRECEDING) FROM dt_times;
CREATE TABLE dt_local (k int NOT NULL, t timestamp without time zone NOT NULL);
CREATE INDEX dt_local_t ON dt_local (k, t);
INSERT INTO dt_local SELECT 1, t FROM dt_times;
SELECT t FROM dt_local WHERE k = 1 AND t = timestamptz '2024-11-03 06:30+00';
SELECT t FROM dt_local WHERE k = 1 AND t > timestamptz '2024-03-09 07:00+00' AND t < date '2024-11-03';
SET TIME ZONE 'asia/kathmandu';
SELECT date_trunc('hour', t), count(*) FROM dt_times GROUP BY 1;
SET TIME ZONE -7;
SELECT current_setting('timezone'), timestamptz 'epoch';
SET TIME ZONE 5.5;
SELECT current_setting('timezone'), timestamptz 'epoch';
SET TIME ZONE 'GMT-01:00';
SELECT current_setting('timezone'), timestamptz 'epoch';
SET TIME ZONE '+02:00';
SELECT current_setting('timezone'), timestamptz 'epoch';
SET TIME ZONE INTERVAL '-08:00' HOUR TO MINUTE;
SELECT current_setting('timezone'), timestamptz 'epoch';
SET TIME ZONE 'PST';
SELECT current_setting('timezone'), timestamptz 'epoch';
SET TIME ZONE 'UTC';
SELECT current_setting('timezone'), timestamptz 'epoch';
SELECT date '2023-02-29';
SELECT date '0000-01-01';
SELECT date '13/01/2024';
SELECT date '2024-03';
SELECT date '';
SELECT time '24:00:01';
SELECT time '13:00 pm';
SELECT timestamptz '2024-03-05 10:00+16';
SELECT timestamptz '2024-03-05 Mars/Base';
SELECT timestamp '1709632800';
SELECT interval '1 day 2 days';
SELECT interval '1 quarter';
SELECT interval 'day';
SELECT interval '1hour30min';
SELECT 1 AT TIME ZONE 'UTC';
SELECT interval '1:60';
SELECT interval '2147483648 days';
SELECT interval '1 day' / 0;
SELECT interval '1 day' * 1e300;
SELECT date '2024-01-01' + interval '300000 years';
SELECT date '2024-01-01' + 1::bigint;
SELECT now() + 1;
SELECT now() > 1;
SELECT extract(hour FROM current_date);
SELECT extract(dow FROM interval '1 day');
SELECT date_trunc('dow', now());
SELECT date_trunc('day', 1);
SELECT date_bin('1 month', now(), now());
SELECT date_bin('0', now(), now());
SELECT make_date(2024, 13, 1);
SELECT make_interval(days => 1, days => 2);
SELECT to_timestamp(1e300);
SELECT to_date('2024-02-30', 'YYYY-MM-DD');
SELECT to_timestamp('13', 'HH');
SELECT to_date('2024-01', 'YYYY-IW');
SELECT to_char(interval '1 day', 'Day');
SELECT now() AT TIME ZONE 'Nowhere';
-- unsupported
SELECT date 'today';
-- unsupported
SELECT timestamp 'infinity';
-- unsupported
SELECT current_time;
-- unsupported
SELECT time '10:00' AT TIME ZONE 'UTC';
-- unsupported
SELECT '1'::interval day;
