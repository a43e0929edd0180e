-- Schemas and values that are hard to dump and restore. Load it as the app's role: flynn pg psql < postgres.sql
\set ON_ERROR_STOP on
\set QUIET on
\o /dev/null
SET client_encoding = 'UTF8';
SET client_min_messages = error;

-- A restore installs the default version, which is newer.
CREATE EXTENSION citext VERSION '1.4';
CREATE SCHEMA extensions;
CREATE EXTENSION hstore SCHEMA extensions;
CREATE EXTENSION btree_gist SCHEMA extensions;

-- Values
CREATE TABLE floats (single real, double double precision, exact numeric);
INSERT INTO floats VALUES ('NaN', 'NaN', 'NaN'), ('-0', '-0', '0.000'), ('Infinity', '-Infinity', 'Infinity'),
  ('1e-45', '5e-324', '1e-1000'), ('3.4028235e38', '1.7976931348623157e308', '1e1000'),
  (1234567, 0.1::float8 + 0.2::float8, '1.500'), (52.520008, 9007199254740993, -0.1);
CREATE TABLE texts (body text);
INSERT INTO texts VALUES (NULL), (''), (E'\\N'), (E'\\.'), (E'a\n\\.\nb'), (E'\t\r\n\b\x01'), ('Köln 日本語 😀'),
  (U&'e\0301 \00E9 \FEFF \2028'), ('COMMIT;'), ('BEGIN;'), (E'\\connect postgres'), ('trailing  '),
  ('-- PostgreSQL database dump complete'), ('-- Name: x; Type: INDEX; Schema: public; Owner: -'),
  ('SELECT pg_catalog.set_config(''search_path'', '''', false);'), (repeat('long ', 100000));
CREATE TYPE mood AS ENUM ('sad', '', 'it''s ok');
ALTER TYPE mood ADD VALUE 'first' BEFORE 'sad';
CREATE TYPE pair AS (a text, b int[]);
CREATE TYPE floatrange AS RANGE (subtype = float8);
CREATE DOMAIN percent AS int NOT NULL CHECK (VALUE <= 100);
CREATE TABLE types (bytes bytea, moment timestamptz, day date, span interval, list text[], doc json, docb jsonb, markup xml,
  cash money, bits varbit, address inet, place point, words tsvector, mood mood, pair pair, range floatrange, padded char(4),
  mail citext, tags extensions.hstore, share percent DEFAULT 1);
INSERT INTO types VALUES
  ('\x00ff5c2e0a', '1883-11-18 12:00:00.000001-04:56:02', '0044-03-15 BC', '-1 year 2 days -00:00:00.000001',
   '[0:2]={NULL,"NULL",""}', '{"b": 1,  "a": 1.0, "b": "\u0000"}', '{"n": 1.10}', 'text <a/> fragment', '-92233720368547758.08',
   B'00101', '::ffff:1.2.3.4/120', '(0.1,-0)', 'a:1A ''b c'':2', '', ('', '{{1},{NULL}}'), '(0.1,)', 'a', 'Ada@X.test',
   'a=>NULL, "b c"=>"NULL"', 100),
  ('', 'infinity', '2026-02-03', '-1 day -02:00', '{}', 'null', 'null', NULL, 0, B'', NULL, NULL, '', 'first', (NULL, NULL),
   'empty', '', '', '', 0);
SELECT lo_from_bytea(424242, '\x00ff'), lo_create(424243), lo_put(424243, 100000, 'sparse'), lo_create(424244);
COMMENT ON LARGE OBJECT 424242 IS 'two bytes';

-- Collations
CREATE COLLATION caseless (provider = icu, locale = 'und-u-ks-level2', deterministic = false);
CREATE TABLE names (name text COLLATE caseless UNIQUE, sorted text COLLATE "C");
INSERT INTO names VALUES ('Äpfel', 'Z'), ('apfel', 'a');

-- Names
CREATE SCHEMA "odd; ""schema""";
CREATE TABLE "odd; ""schema"""."a.b (c) FROM stdin;" ("select" int PRIMARY KEY, "Ünï 😀" text, "$$" int, "a
b" int, "END" int, "\." int, " ADD CONSTRAINT " int);
INSERT INTO "odd; ""schema"""."a.b (c) FROM stdin;" VALUES (1, 'x', 2, 3, 4, 5, 6);
CREATE INDEX "index;

'name" ON "odd; ""schema"""."a.b (c) FROM stdin;" ("$$") WHERE "Ünï 😀" <> E';\n\n$flynn$ \\';
COMMENT ON INDEX "odd; ""schema"""."index;

'name" IS E'it''s;\n\n-- Name: x; Type: INDEX; \n\\connect postgres\nCOMMIT;';
CREATE TABLE no_columns ();
INSERT INTO no_columns DEFAULT VALUES;

-- Cycles of foreign keys
CREATE TABLE team (id int PRIMARY KEY, owner int NOT NULL);
CREATE TABLE person (id int PRIMARY KEY, team int NOT NULL REFERENCES team, boss int REFERENCES person, mood mood);
ALTER TABLE team ADD FOREIGN KEY (owner) REFERENCES person DEFERRABLE INITIALLY DEFERRED;
BEGIN;
INSERT INTO team VALUES (1, 2);
INSERT INTO person VALUES (1, 1, 2, 'sad'), (2, 1, 1, NULL);
COMMIT;
CREATE TABLE bookings (during int4range, room int, EXCLUDE USING gist (room WITH =, during WITH &&));
INSERT INTO bookings VALUES ('[1,3)', 1), ('[3,5)', 1);
ALTER TABLE bookings ADD CONSTRAINT unchecked CHECK (room > 1) NOT VALID;

-- Sequences, and identity and generated columns
CREATE SEQUENCE unused START 7;
CREATE SEQUENCE falling AS smallint INCREMENT -3 MINVALUE -10 MAXVALUE 5 CYCLE;
CREATE SEQUENCE exhausted;
SELECT nextval('falling'), setval('exhausted', 9223372036854775807);
CREATE TABLE rates (code text, rate int);
INSERT INTO rates VALUES ('ada', 3);
-- One function depends on the search path, and the other on a table whose rows are loaded later.
CREATE FUNCTION fold(text) RETURNS text IMMUTABLE LANGUAGE sql AS 'SELECT lower($1::citext::text)';
CREATE FUNCTION rate(text) RETURNS int IMMUTABLE LANGUAGE plpgsql AS
  'BEGIN RETURN (SELECT rate FROM public.rates WHERE code = lower($1)); END';
CREATE TABLE accounts (id bigint GENERATED ALWAYS AS IDENTITY (START 10 INCREMENT 5), dropped int, number serial, name text,
  folded text GENERATED ALWAYS AS (fold(name)) STORED PRIMARY KEY, rate int GENERATED ALWAYS AS (rate(name)) STORED,
  size int GENERATED ALWAYS AS (length(name)) STORED);
ALTER TABLE accounts DROP COLUMN dropped;
INSERT INTO accounts (name) VALUES ('Ada'), ('Bob'), ('Eve');
DELETE FROM accounts WHERE name = 'Eve';
ALTER TABLE accounts ADD COLUMN added text DEFAULT 'old';
ALTER TABLE accounts ALTER COLUMN added SET DEFAULT 'new';

-- Partitions, inheritance and storage
CREATE TABLE events (id int, day date, person int REFERENCES person, note text CHECK (note <> ''),
  folded text GENERATED ALWAYS AS (fold(note)) STORED, PRIMARY KEY (id, day)) PARTITION BY RANGE (day);
CREATE TABLE events_2025 PARTITION OF events FOR VALUES FROM ('2025-01-01') TO ('2026-01-01');
CREATE TABLE events_other PARTITION OF events DEFAULT;
CREATE INDEX ON events (note);
INSERT INTO events VALUES (1, '2025-06-01', 1, 'A'), (2, '2030-01-01', 2, 'B');
CREATE TABLE moods (mood mood) PARTITION BY HASH (mood);
CREATE TABLE moods_0 PARTITION OF moods FOR VALUES WITH (MODULUS 2, REMAINDER 0);
CREATE TABLE moods_1 PARTITION OF moods FOR VALUES WITH (MODULUS 2, REMAINDER 1);
INSERT INTO moods SELECT unnest(enum_range(NULL::mood));
CREATE TABLE parent (n int CONSTRAINT positive CHECK (n > 0));
CREATE TABLE child (extra text, CONSTRAINT positive CHECK (n > 0)) INHERITS (parent);
COMMENT ON CONSTRAINT positive ON parent IS 'kept';
INSERT INTO parent VALUES (1);
INSERT INTO child VALUES (2, 'x');
CREATE UNLOGGED TABLE wide (body text) WITH (fillfactor = 70);
INSERT INTO wide SELECT string_agg(md5(n::text), '') FROM generate_series(1, 1000) n;
ALTER TABLE wide ALTER COLUMN body SET STORAGE PLAIN;

-- Row-level security that applies to the owner, who sees all rows after SET app.tenant = 'all'
CREATE TABLE secrets (tenant text, secret text);
INSERT INTO secrets VALUES ('a', 'one'), ('b', 'two');
ALTER TABLE secrets ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
CREATE POLICY tenant ON secrets TO CURRENT_USER USING (current_setting('app.tenant', true) IN (tenant, 'all'));

-- Views, rules, and triggers and functions that refer to what no longer exists
CREATE VIEW by_person AS SELECT person.id, person.mood, count(*) FROM person JOIN team ON team.id = team GROUP BY person.id;
CREATE MATERIALIZED VIEW totals AS SELECT sum(rate) AS rate, count(*) FROM accounts;
CREATE UNIQUE INDEX ON totals (count);
CREATE MATERIALIZED VIEW unpopulated AS SELECT 1 AS one WITH NO DATA;
CREATE TABLE orders (id int PRIMARY KEY, note text);
CREATE TABLE audit (note text);
CREATE FUNCTION log_order() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN INSERT INTO audit VALUES (NEW.note); RETURN NEW; END';
CREATE TRIGGER log_order AFTER INSERT ON orders FOR EACH ROW EXECUTE FUNCTION log_order();
CREATE TRIGGER disabled BEFORE UPDATE ON orders FOR EACH ROW EXECUTE FUNCTION log_order();
ALTER TABLE orders DISABLE TRIGGER disabled;
CREATE FUNCTION notes() RETURNS SETOF text LANGUAGE sql AS 'SELECT note FROM orders';
CREATE FUNCTION sign_of(n int) RETURNS text LANGUAGE sql BEGIN ATOMIC SELECT CASE WHEN n < 0 THEN ';' ELSE 'END;' END; END;
CREATE RULE twice AS ON DELETE TO orders DO ALSO (INSERT INTO audit VALUES ('a;'); INSERT INTO audit VALUES ('b'));
INSERT INTO orders VALUES (1, 'first');
ALTER TABLE orders RENAME COLUMN note TO comment;

-- What PostgreSQL cannot recreate from its own dump. A restore keeps the rows, and warns of each of these objects.
CREATE SCHEMA stale;
CREATE FUNCTION stale.changed(int) RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT $1';
CREATE FUNCTION stale.failing(int) RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT $1';
CREATE FUNCTION stale.keep() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END';
CREATE DOMAIN stale.checked AS int CONSTRAINT stale_domain CHECK (stale.changed(VALUE) > 0);
CREATE DOMAIN stale.required AS int NOT NULL;
CREATE TABLE stale.parents (id int PRIMARY KEY);
CREATE TABLE stale.rows (n int CONSTRAINT stale_check CHECK (stale.changed(n) > 0), checked stale.checked,
  required stale.required, parent int CONSTRAINT stale_key REFERENCES stale.parents ON DELETE CASCADE,
  stale_column int GENERATED ALWAYS AS (stale.failing(n)) STORED);
CREATE UNIQUE INDEX stale_index ON stale.rows (stale.changed(n));
COMMENT ON INDEX stale.stale_index IS 'unique at first';
CREATE TRIGGER keep BEFORE DELETE ON stale.rows FOR EACH ROW EXECUTE FUNCTION stale.keep();
INSERT INTO stale.parents VALUES (1);
INSERT INTO stale.rows VALUES (1, 1, 1, 1);
INSERT INTO stale.rows VALUES (2, 2, (SELECT required FROM stale.rows WHERE false), 1);
CREATE MATERIALIZED VIEW stale.stale_view AS SELECT 1 / count(*) AS share FROM stale.parents;
DELETE FROM stale.parents;
CREATE OR REPLACE FUNCTION stale.changed(int) RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT 0';
CREATE OR REPLACE FUNCTION stale.failing(int) RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT 1 / ($1 - 1)';

-- Settings that change how values are written and read
ALTER DATABASE :"DBNAME" SET search_path = public, extensions, "odd; ""schema""";
ALTER DATABASE :"DBNAME" SET timezone = 'Asia/Kathmandu';
ALTER DATABASE :"DBNAME" SET datestyle = 'SQL, DMY';
ALTER DATABASE :"DBNAME" SET intervalstyle = sql_standard;
ALTER DATABASE :"DBNAME" SET extra_float_digits = -5;
ALTER DATABASE :"DBNAME" SET client_encoding = 'LATIN1';
ALTER DATABASE :"DBNAME" SET array_nulls = off;
ALTER DATABASE :"DBNAME" SET xmloption = document;
ALTER ROLE CURRENT_USER IN DATABASE :"DBNAME" SET work_mem = '7MB';
