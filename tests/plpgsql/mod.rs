//! PL/pgSQL procedures. The tests in `tests/postgres/differential` compare the language with PostgreSQL.

mod interfaces;
mod language;
mod topics;

const TABLES: &str = "
    CREATE TABLE accounts (id INTEGER NOT NULL, cents BIGINT NOT NULL, PRIMARY KEY (id));
    PARTITION TABLE accounts ON COLUMN id;
    CREATE TABLE notes (author VARCHAR(9) NOT NULL, note VARCHAR(9));
    PARTITION TABLE notes ON COLUMN author;
    CREATE TABLE rates (rate INTEGER);";
