-- Checks a risk policy and moves the money in one transaction. Deploy the pack in p2p/ first.
CREATE OR REPLACE PROCEDURE transfer(payer bigint, payee bigint, cents bigint)
PARTITION ON TABLE p2p_accounts COLUMN account_id PARAMETER payer, payee
LANGUAGE plpgsql AS $$
DECLARE
    available bigint;
    decision  record;
BEGIN
    IF (cents > 0 AND payer <> payee) IS NOT TRUE THEN
        RAISE EXCEPTION 'a transfer needs a positive amount and two different accounts';
    END IF;

    SELECT balance INTO available FROM p2p_accounts WHERE account_id = payer;
    IF NOT FOUND THEN
        RAISE EXCEPTION 'account % does not exist', payer;
    ELSIF available < cents THEN
        RAISE EXCEPTION 'insufficient funds' USING DETAIL = 'The balance is ' || available || ' cents.';
    END IF;

    SELECT * INTO decision FROM p2p.risk(payer => payer, payee => payee, cents => cents);

    -- A rejected transfer returns normally, because an exception would also roll back the decision.
    IF decision.action = 'APPROVE' THEN
        UPDATE p2p_accounts SET balance = balance - cents WHERE account_id = payer
        RETURNING balance INTO available;
        UPDATE p2p_accounts SET balance = balance + cents WHERE account_id = payee;
        IF NOT FOUND THEN
            RAISE EXCEPTION 'account % does not exist', payee;
        END IF;
    END IF;

    RETURN QUERY SELECT decision.action, decision.reasons, available AS balance;
END
$$;
