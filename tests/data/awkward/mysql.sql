-- Schemas and values that dumps and restores tend to lose. Load it into an empty database:
--
--     flynn mysql console < mysql.sql
--
-- mysql-fingerprint.sql prints the same for every copy. Objects named stale_* cannot be created again, so a restore
-- must warn about them, and the fingerprint leaves them out.
SET NAMES utf8mb4;
SET sql_mode = 'NO_AUTO_VALUE_ON_ZERO,ALLOW_INVALID_DATES', time_zone = '+00:00';

-- Its parameter keeps the character set that the database has now.
ALTER DATABASE COLLATE utf8mb4_bin;
CREATE FUNCTION older_default(word varchar(9)) RETURNS int DETERMINISTIC RETURN LENGTH(word);
ALTER DATABASE COLLATE latin1_german2_ci COMMENT 'it''s awkward';

-- Foreign keys: a cycle, a parent that sorts before its child, a reference to itself, an orphan, a dropped parent.
CREATE TABLE team (id int PRIMARY KEY, owner int);
CREATE TABLE person (id int PRIMARY KEY, team int, boss int,
  FOREIGN KEY (team) REFERENCES team (id) ON DELETE CASCADE, CONSTRAINT `the boss` FOREIGN KEY (boss) REFERENCES person (id));
ALTER TABLE team ADD FOREIGN KEY (owner) REFERENCES person (id) ON UPDATE SET NULL;
INSERT INTO team VALUES (1, NULL);
INSERT INTO person VALUES (2, 1, NULL), (1, 1, 2);
UPDATE team SET owner = 1;
CREATE TABLE author (id int PRIMARY KEY);
CREATE TABLE publisher (id int PRIMARY KEY);
CREATE TABLE book (id int PRIMARY KEY, author int REFERENCES author (id), publisher int REFERENCES publisher (id));
SET foreign_key_checks = 0;
INSERT INTO book VALUES (1, 404, NULL);
DROP TABLE publisher;
SET foreign_key_checks = 1;

-- Numbers.
CREATE TABLE numbers (id int PRIMARY KEY, f float, d double, fixed float(10,2), wide decimal(65,30), big bigint unsigned,
  small bigint, padded int(6) zerofill, flag bit(1), bits bit(64), y year);
INSERT INTO numbers VALUES
  (1, 1234567, 0.1e0 + 0.2e0, 99999999.99, 99999999999999999999999999999999999.999999999999999999999999999999,
    18446744073709551615, -9223372036854775808, 42, 1, 0xffffffffffffffff, 2155),
  (2, 52.520008, 1.7976931348623157e308, -1234567.89, -0.000000000000000000000000000001, 0, 0, 0, 0, 0x27005c, 0),
  (3, 3.4028234663852886e38, 5e-324, 0.01, 0, NULL, NULL, NULL, NULL, 0, 1901),
  (4, -1e-45, 2.2250738585072014e-308, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO numbers (id, f, d, fixed)
  SELECT seq, (RAND(1) - 0.5) * POW(10, seq % 70 - 35.0), RAND(2) * POW(10, 3.0 * seq - 320), RAND(3) * POW(10, seq % 9) FROM seq_10_to_200;

-- Text, including bytes that have no equivalent in Unicode, or share one.
CREATE TABLE texts (id int PRIMARY KEY, inherited varchar(20), u4 text CHARSET utf8mb4 COLLATE utf8mb4_bin, u3 char(9) CHARSET utf8mb3,
  cyrillic varchar(9) CHARSET cp1251, japanese varchar(9) CHARSET cp932, wide varchar(9) CHARSET utf16, seven varchar(9) CHARSET ascii,
  packed text COMPRESSED CHARSET utf8mb4, FULLTEXT (u4), KEY (inherited(3) DESC)) COMMENT 'Größe; it''s "quoted"';
INSERT INTO texts VALUES
  (1, 'Köln', '🐘 it''s \\ "a"\0\r\n\Z;\n-- Dump completed\nDELIMITER $$\n', 'ß', 'Привет', '表示', '🐘a', 'plain', REPEAT('é', 999)),
  (2, X'81fe', X'eda080', '', X'98', X'ed40fa5c', 'ab', X'f6', 'trailing  '),
  (3, 'NULL', 'DEFINER=`root`@`%` /*! */', NULL, '', '', '', '', '');
CREATE TABLE bytes (id int PRIMARY KEY, padded binary(4), short varbinary(9) DEFAULT X'ff00', long_one longblob, place geometry, doc json,
  u uuid, v4 inet4, v6 inet6, embedding vector(2));
INSERT INTO bytes VALUES
  (1, X'00', X'275c0a1aff', REPEAT(X'00ff27', 400000), ST_GeomFromText('POINT(13.404954000000001 52.520008)', 4326),
    '{"b": 1.10, "a": "\\u00e9🐘",  "a": 12345678901234567890}', '123e4567-e89b-12d3-a456-426614174000', '10.0.0.1', '::ffff:1.2.3.4',
    VEC_FromText('[0.1234567, 1234567]')),
  (2, '', '', '', ST_GeomFromText('GEOMETRYCOLLECTION(POLYGON((0 0,1 0,1 1,0 0)))'), 'null', NULL, NULL, '::', NULL);

-- The server prints these members and defaults as question marks. 'none' becomes the empty value, number 0.
CREATE TABLE choices (id int PRIMARY KEY, size enum('s', 'it''s', 'why?') NOT NULL, blank enum('a', ''), digits enum('2', '1', '0'),
  reaction enum('👍', '👎', 'a\\b') NOT NULL DEFAULT '👎', tags set('🐘', 'x', '🐭'), icon varchar(9) NOT NULL DEFAULT '🐘?') CHARSET utf8mb4;
INSERT INTO choices VALUES (1, 'none', 'none', '1', '👍', '🐭,x', ''), (2, 'it''s', '', '0', '👎', '', '🐭'), (3, 'why?', NULL, NULL, 3, 7, '?');

-- Times. The two timestamps after the change of zone are the same local time in Berlin.
CREATE TABLE times (id int PRIMARY KEY, d date, dt datetime(6) NOT NULL DEFAULT '0000-00-00 00:00:00', t time(6),
  ts timestamp(6) NULL DEFAULT '2020-01-01 00:00:00' ON UPDATE CURRENT_TIMESTAMP(6));
INSERT INTO times VALUES (1, '0000-00-00', '0000-00-00 00:00:00', '-838:59:59.999999', '0000-00-00 00:00:00'),
  (2, '2026-02-31', '2026-00-00 01:02:03.000004', '00:00:00', '2106-02-07 06:28:15.999999'), (3, '9999-12-31', '0001-01-01', NULL, NULL);
SET time_zone = '+02:00';
INSERT INTO times (id, ts) VALUES (4, '2026-10-25 02:30:00');
SET time_zone = '+01:00';
INSERT INTO times (id, ts) VALUES (5, '2026-10-25 02:30:00');

-- Rows that violate a CHECK: one only in UTC, and two that were never checked.
SET time_zone = '+09:00';
CREATE TABLE checked (t timestamp NULL, n int, doc json, CONSTRAINT office_hours CHECK (HOUR(t) BETWEEN 9 AND 17), CONSTRAINT positive CHECK (n > 0));
INSERT INTO checked VALUES ('2026-01-05 10:00:00', 1, '1');
SET time_zone = '+00:00', check_constraint_checks = 0;
INSERT INTO checked VALUES (NULL, -1, '2'), (NULL, 2, '{not json');
SET check_constraint_checks = 1;

-- Counters. The sequence of `unnumbered` is dropped.
CREATE TABLE counted (id int AUTO_INCREMENT PRIMARY KEY, n int) AUTO_INCREMENT = 1000;
INSERT INTO counted VALUES (0, 0), (-5, 1), (7, 2);
CREATE TABLE never_used (id serial) AUTO_INCREMENT = 77;
CREATE SEQUENCE tickets START WITH 100 INCREMENT BY 5 NOCACHE;
CREATE SEQUENCE wheel MINVALUE 1 MAXVALUE 2 NOCACHE CYCLE;
CREATE SEQUENCE used_up MAXVALUE 2 NOCACHE;
CREATE SEQUENCE stale_ids;
DO NEXTVAL(wheel), NEXTVAL(wheel), NEXTVAL(wheel), NEXTVAL(used_up), NEXTVAL(used_up);
CREATE TABLE unnumbered (id int DEFAULT NEXTVAL(stale_ids));
INSERT INTO unnumbered VALUES ();
DROP SEQUENCE stale_ids;

-- Generated and invisible columns. `clipped` raises a warning whenever it is computed.
CREATE TABLE computed (a int, twice int AS (a * 2) VIRTUAL, hidden int INVISIBLE DEFAULT 9, third float AS (a / 3) STORED,
  clipped tinyint AS (a) STORED, KEY (twice));
INSERT INTO computed (a, hidden) VALUES (1, 1), (1000, NULL), (1000, NULL);
CREATE TABLE only_computed (one int AS (1) VIRTUAL);
INSERT INTO only_computed VALUES (), ();

-- History, periods, partitions and other engines.
SET timestamp = 1700000000.25;
CREATE TABLE prices (id int PRIMARY KEY DEFAULT NEXTVAL(tickets), price float) WITH SYSTEM VERSIONING;
CREATE TABLE rates (id int, rate int, since timestamp(6) AS ROW START, till timestamp(6) AS ROW END INVISIBLE, PERIOD FOR SYSTEM_TIME (since, till))
  WITH SYSTEM VERSIONING PARTITION BY SYSTEM_TIME (PARTITION past HISTORY, PARTITION present CURRENT);
INSERT INTO prices (price) VALUES (1.2345678), (2);
INSERT INTO rates (id, rate) VALUES (1, 1);
SET timestamp = 1700000100.5;
UPDATE prices SET price = 3 WHERE id = 100;
DELETE FROM prices WHERE id = 105;
UPDATE rates SET rate = 2;
SET timestamp = DEFAULT;
CREATE TABLE bookings (room int, arrives date, leaves date, PERIOD FOR stay (arrives, leaves), UNIQUE (room, stay WITHOUT OVERLAPS));
INSERT INTO bookings VALUES (1, '2026-01-01', '2026-01-03'), (1, '2026-01-03', '2026-01-04');
CREATE TABLE parts (n int PRIMARY KEY) PARTITION BY RANGE (n) (PARTITION low VALUES LESS THAN (10), PARTITION high VALUES LESS THAN MAXVALUE);
INSERT INTO parts VALUES (1), (11);
CREATE TABLE was_myisam (n int, note text, UNIQUE (note)) ENGINE = MyISAM;
CREATE TABLE was_aria (n int) ENGINE = Aria TRANSACTIONAL = 1;
INSERT INTO was_myisam VALUES (1, 'one');
INSERT INTO was_aria VALUES (1);

-- Names.
CREATE TABLE `select` (`from` int, `a``b` int, `it's; -- x` int, `ü ?` enum('a'), `back\` int, `x' at row 1` enum('a'));
INSERT INTO `select` VALUES (1, 2, 3, 'none', 5, 'none');
CREATE TABLE `Select` (n int);
CREATE TABLE `a.b/c ``d`` 'é' 表\` (n int);
CREATE TABLE `two
lines` (n int);
INSERT INTO `Select` VALUES (1);
INSERT INTO `a.b/c ``d`` 'é' 表\` VALUES (2);
INSERT INTO `two
lines` VALUES (3);

-- Routines, each with the settings of its session.
DELIMITER //
SET sql_mode = 'NO_BACKSLASH_ESCAPES'//
CREATE FUNCTION backslash() RETURNS varchar(9) DETERMINISTIC RETURN 'C:\'//
SET sql_mode = 'ANSI'//
CREATE PROCEDURE "ansi proc"(OUT "o\" text CHARSET utf8mb4) SQL SECURITY INVOKER COMMENT 'it''s'
BEGIN
  SET "o\" = '🐘;;' || '
(1),
INSERT ';
END//
SET sql_mode = 'ORACLE'//
CREATE PACKAGE tools AS FUNCTION one RETURN int; END//
CREATE PACKAGE BODY tools AS FUNCTION one RETURN int AS BEGIN RETURN 1; END; END//
SET sql_mode = '', NAMES latin1//
CREATE FUNCTION in_latin1() RETURNS varchar(30) DETERMINISTIC RETURN COLLATION('a')//
SET sql_mode = DEFAULT, NAMES utf8mb4//
CREATE PROCEDURE uses_missing_table() SELECT * FROM missing//
DELIMITER ;

-- Views that sort before the views that they use.
CREATE VIEW z_base AS SELECT id, older_default('é') AS a_top, '🐘' AS icon FROM team;
CREATE ALGORITHM = TEMPTABLE SQL SECURITY INVOKER VIEW m_middle AS SELECT a_top.id, a_top.icon FROM z_base a_top;
CREATE VIEW a_top AS WITH c AS (SELECT * FROM m_middle) SELECT * FROM c;
CREATE VIEW guarded AS SELECT id, n FROM counted WHERE n > 0 WITH CHECK OPTION;

-- Triggers in an order that is not that of their names. They must not fire during a restore.
CREATE TABLE orders (id int PRIMARY KEY, note text, lat float, dropped int);
CREATE TABLE audit (message text);
CREATE TRIGGER a_second AFTER INSERT ON orders FOR EACH ROW INSERT INTO audit VALUES ('second');
CREATE TRIGGER z_first AFTER INSERT ON orders FOR EACH ROW PRECEDES a_second INSERT INTO audit VALUES ('first');
INSERT INTO orders VALUES (1, 'a', 52.520008, 0);
SET time_zone = '+09:00';
CREATE EVENT nightly ON SCHEDULE EVERY 1 DAY STARTS '2030-01-01 03:00:00' DISABLE COMMENT 'never runs' DO DELETE FROM audit;

-- Objects that a later migration broke.
CREATE TRIGGER stale_trigger AFTER DELETE ON orders FOR EACH ROW INSERT INTO audit VALUES (OLD.note);
CREATE VIEW stale_view AS SELECT id, dropped FROM orders;
CREATE VIEW stale_dependent AS SELECT id FROM stale_view;
CREATE FUNCTION gone() RETURNS int RETURN 1;
CREATE VIEW stale_caller AS SELECT gone() AS n;
DROP FUNCTION gone;
ALTER TABLE orders RENAME COLUMN note TO comment, DROP COLUMN dropped;
