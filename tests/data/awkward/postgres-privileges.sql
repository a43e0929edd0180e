-- Privileges of every kind that a copy must keep. Without a read-only login, a predefined role takes its place.
\set ON_ERROR_STOP on
SELECT coalesce(to_regrole(quote_ident(current_user || '_read'))::text, 'pg_monitor') AS reader \gset

CREATE SCHEMA private;
CREATE SCHEMA hidden;
REVOKE USAGE ON SCHEMA hidden FROM :reader;
REVOKE USAGE ON SCHEMA public FROM PUBLIC;
-- A point-in-time restore keeps neither the login nor the privileges on the database itself.
SELECT format('GRANT TEMPORARY ON DATABASE %I TO %s', current_database(), :'reader') WHERE :'reader' <> 'pg_monitor' \gexec

CREATE TABLE private.cards (id serial, number text, " ON x TO y" int GENERATED ALWAYS AS IDENTITY);
INSERT INTO private.cards (number) VALUES ('4242');
REVOKE SELECT ON private.cards, private.cards_id_seq FROM :reader;
GRANT SELECT (id, " ON x TO y") ON private.cards TO :reader WITH GRANT OPTION;
GRANT USAGE ON private.cards_id_seq TO PUBLIC;

-- In version 17, ALL includes MAINTAIN. PUBLIC must not gain it, and the owner must not lose it.
CREATE TABLE private."open TO ""all"" FROM (x)" (n int);
GRANT ALL ON private."open TO ""all"" FROM (x)" TO PUBLIC, postgres;
CREATE MATERIALIZED VIEW private.summary AS SELECT 1 AS n;
CREATE TABLE private.ledger (n int CHECK (n > 0));
INSERT INTO private.ledger VALUES (1), (2);
REVOKE INSERT, UPDATE, DELETE ON private.ledger, private.summary FROM CURRENT_USER;
ALTER TABLE private.ledger ENABLE ROW LEVEL SECURITY;
CREATE POLICY everyone ON private.ledger USING (n::text <> ' TO x ');
CREATE POLICY "not TO 2" ON private.ledger AS RESTRICTIVE FOR SELECT TO :reader, CURRENT_USER USING (n <> 2);

CREATE FUNCTION private.closed(int, text) RETURNS int SECURITY DEFINER LANGUAGE sql AS 'SELECT 1';
CREATE FUNCTION private.open() RETURNS int SECURITY DEFINER LANGUAGE sql AS 'SELECT 1';
CREATE PROCEDURE private.report() LANGUAGE sql AS 'SELECT 1';
REVOKE EXECUTE ON ROUTINE private.closed, private.report FROM PUBLIC;
GRANT EXECUTE ON PROCEDURE private.report TO :reader;
CREATE DOMAIN private.pin AS int;
REVOKE USAGE ON TYPE private.pin FROM PUBLIC;
SELECT lo_create(515151);
GRANT SELECT ON LARGE OBJECT 515151 TO :reader;

ALTER DEFAULT PRIVILEGES REVOKE USAGE ON TYPES FROM PUBLIC;
ALTER DEFAULT PRIVILEGES REVOKE SELECT ON SEQUENCES FROM :reader;
ALTER DEFAULT PRIVILEGES IN SCHEMA private GRANT ALL ON TABLES TO PUBLIC;
CREATE TYPE private.span AS RANGE (subtype = int);
