-- The rules of checkouts/checkout.toml in PL/pgSQL. Times are in milliseconds.

CREATE TABLE checkouts (
  id text PRIMARY KEY,
  card text NOT NULL,
  device text NOT NULL,
  merchant text NOT NULL,
  cents integer NOT NULL,
  at bigint NOT NULL,
  action text NOT NULL,
  rules text[] NOT NULL
);
CREATE INDEX ON checkouts (card, at) INCLUDE (cents);
CREATE INDEX ON checkouts (device, at) INCLUDE (card);
CREATE INDEX ON checkouts (merchant, at);

-- Plan each statement once, and use the indexes even though the table starts small.
ALTER DATABASE postgres SET plan_cache_mode = force_generic_plan;
ALTER DATABASE postgres SET enable_seqscan = off;
ALTER DATABASE postgres SET enable_bitmapscan = off;

CREATE FUNCTION checkout(
  p_id text, p_card text, p_device text, p_merchant text, p_cents integer, p_at bigint,
  OUT accepted smallint, OUT decision text
) LANGUAGE plpgsql AS $$
DECLARE
  v checkouts;
  recent bigint;
  spent bigint;
BEGIN
  -- Locking in a fixed order serializes the checkouts of an entity without deadlocks. SERIALIZABLE would
  -- abort many transactions on the busy keys.
  PERFORM pg_advisory_xact_lock(1, hashtext(p_card)), pg_advisory_xact_lock(2, hashtext(p_device)),
    pg_advisory_xact_lock(3, hashtext(p_merchant));
  SELECT * INTO v FROM checkouts WHERE id = p_id;
  IF NOT FOUND THEN
    v.rules := '{}';
    SELECT count(*) FILTER (WHERE at > p_at - 600000), coalesce(sum(cents), 0) INTO recent, spent
      FROM checkouts WHERE card = p_card AND at > p_at - 3600000 AND at <= p_at;
    IF recent >= 5 THEN
      v.rules := array_append(v.rules, 'card_velocity');
      v.action := 'DECLINE';
    END IF;
    IF spent + p_cents > 100000 THEN
      v.rules := array_append(v.rules, 'card_spend');
      v.action := 'DECLINE';
    END IF;
    IF (SELECT count(DISTINCT card) FROM checkouts
        WHERE device = p_device AND at > p_at - 3600000 AND at <= p_at) >= 4 THEN
      v.rules := array_append(v.rules, 'shared_device');
    END IF;
    IF p_cents > 15000 THEN
      PERFORM FROM checkouts WHERE merchant = p_merchant AND at > p_at - 60000 AND at <= p_at
        OFFSET 19 LIMIT 1;
      IF FOUND THEN
        v.rules := array_append(v.rules, 'merchant_burst');
      END IF;
    END IF;
    v.action := coalesce(v.action, CASE WHEN v.rules = '{}' THEN 'ACCEPT' ELSE 'REVIEW' END);
    INSERT INTO checkouts VALUES (p_id, p_card, p_device, p_merchant, p_cents, p_at, v.action, v.rules);
  ELSIF (v.card, v.device, v.merchant, v.cents, v.at) <> (p_card, p_device, p_merchant, p_cents, p_at) THEN
    RAISE 'the ID was already used with different values';
  END IF;
  accepted := (v.action = 'ACCEPT')::integer;
  decision := '{"action":"' || v.action || '","rules":' || to_json(v.rules)::text || '}';
END $$;
