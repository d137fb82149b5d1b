//! A subset of PL/pgSQL for stored procedures.
