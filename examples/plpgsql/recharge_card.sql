-- The metro's RechargeCard in PL/pgSQL. It does the same as procedures/metro/src/recharge_card.rs.
--
--   tollgate sql < examples/plpgsql/recharge_card.sql
--   tollgate call recharge_card 17 500 3

-- Adds p_amount cents to a pay-per-ride card and returns 0. The outcome is always written to
-- card_alert_export. A rejected recharge has no other effect.
CREATE OR REPLACE PROCEDURE recharge_card(p_card int, p_amount int, p_station int, OUT status bigint)
PARTITION ON TABLE cards COLUMN card_id
LANGUAGE plpgsql AS $$
DECLARE
    card         record;
    has_card     boolean;
    station_name stations.name%TYPE;
    message      text;
BEGIN
    IF p_amount IS NULL OR p_station IS NULL THEN
        RAISE 'the amount and the station must not be NULL' USING ERRCODE = 'null_value_not_allowed';
    END IF;

    SELECT card_type, balance, name, phone, email, notify INTO card FROM cards WHERE card_id = p_card;
    has_card := FOUND;
    SELECT coalesce(name, '') INTO station_name FROM stations WHERE station_id = p_station;

    IF NOT has_card THEN
        message := 'Card not recharged: unknown card';
    ELSIF NOT FOUND THEN
        message := 'Card not recharged: unknown station ' || p_station;
    ELSIF card.card_type <> 0 THEN
        message := 'Card not recharged: unlimited card';
    ELSIF p_amount <= 0 THEN
        message := 'Card not recharged: amount ' || p_amount;
    ELSIF card.balance > 2147483647 - p_amount THEN
        message := 'Card not recharged: balance would be too large';
    ELSE
        UPDATE cards SET balance = balance + p_amount WHERE card_id = p_card;
        message := 'Card recharged successfully';
    END IF;

    INSERT INTO card_alert_export
    VALUES (p_card, now(), station_name, card.name, card.phone, card.email,
            coalesce(card.notify, 0), message);
    status := 0;
END
$$;
