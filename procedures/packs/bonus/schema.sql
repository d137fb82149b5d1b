-- An example pack that detects bonus abuse on a gaming site. It needs no Rust code.

CREATE TABLE claims (
  player_id       BIGINT             NOT NULL,
  at              TIMESTAMP          NOT NULL,
  claim_id        VARCHAR(64 BYTES)  NOT NULL,
  bonus           VARCHAR(32 BYTES)  NOT NULL,
  device_id       VARCHAR(128 BYTES),
  card_token      VARCHAR(64 BYTES),
  action          VARCHAR(8 BYTES)   NOT NULL
) USING TTL 90 DAYS ON COLUMN at;
PARTITION TABLE claims ON COLUMN player_id;
CREATE INDEX claims_of_player ON claims (player_id, at);
CREATE INDEX claims_of_device ON claims (device_id, at);
CREATE INDEX claims_of_card ON claims (card_token, at);

CREATE TABLE bets (
  player_id       BIGINT             NOT NULL,
  at              TIMESTAMP          NOT NULL,
  cents           BIGINT             NOT NULL
) USING TTL 90 DAYS ON COLUMN at;
PARTITION TABLE bets ON COLUMN player_id;
CREATE INDEX bets_of_player ON bets (player_id, at);
CREATE TOPIC bets EXECUTE PROCEDURE bets.insert;

CREATE TABLE withdrawals (
  player_id       BIGINT             NOT NULL,
  at              TIMESTAMP          NOT NULL,
  withdrawal_id   VARCHAR(64 BYTES)  NOT NULL,
  cents           BIGINT             NOT NULL,
  action          VARCHAR(8 BYTES)   NOT NULL
) USING TTL 90 DAYS ON COLUMN at;
PARTITION TABLE withdrawals ON COLUMN player_id;
CREATE INDEX withdrawals_of_player ON withdrawals (player_id, at);
