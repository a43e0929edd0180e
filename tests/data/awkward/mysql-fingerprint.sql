-- Prints the settings and the exact contents of the current database, without its name or its user's. It changes nothing.
--
--     flynn mysql console -- -NB < mysql-fingerprint.sql
--
-- Views and triggers named stale_* are left out: see mysql.sql.
SET NAMES utf8mb4;
SET sql_mode = '', time_zone = '+00:00', group_concat_max_len = 16777216, @own = CONCAT('`', DATABASE(), '`.');

SELECT 'database', default_collation_name, schema_comment FROM information_schema.schemata WHERE schema_name = DATABASE();
SELECT 'table', table_name, table_type, engine, row_format, auto_increment, table_collation, create_options, table_comment
  FROM information_schema.tables WHERE table_schema = DATABASE() AND table_type <> 'VIEW' ORDER BY BINARY table_name;
SELECT 'column', table_name, column_name, column_type, is_nullable, REPLACE(column_default, @own, ''), collation_name, extra,
    generation_expression, column_comment
  FROM information_schema.columns WHERE table_schema = DATABASE() AND table_name NOT LIKE 'stale\_%' ORDER BY BINARY table_name, ordinal_position;
SELECT 'index', table_name, index_name, non_unique, column_name, collation, sub_part, index_type
  FROM information_schema.statistics WHERE table_schema = DATABASE() ORDER BY BINARY table_name, index_name, seq_in_index;
SELECT 'key', table_name, constraint_name, column_name, referenced_table_schema = DATABASE(), referenced_table_name, referenced_column_name
  FROM information_schema.key_column_usage WHERE table_schema = DATABASE() ORDER BY BINARY table_name, constraint_name, ordinal_position;
SELECT 'foreign key', constraint_name, update_rule, delete_rule
  FROM information_schema.referential_constraints WHERE constraint_schema = DATABASE() ORDER BY BINARY constraint_name;
SELECT 'check', table_name, constraint_name, level, check_clause
  FROM information_schema.check_constraints WHERE constraint_schema = DATABASE() ORDER BY BINARY table_name, constraint_name;
SELECT 'partition', table_name, partition_name, partition_method, partition_expression, partition_description
  FROM information_schema.partitions WHERE table_schema = DATABASE() AND partition_name IS NOT NULL ORDER BY BINARY table_name, partition_ordinal_position;
SELECT 'view', table_name, REPLACE(view_definition, @own, ''), check_option, security_type, algorithm, collation_connection
  FROM information_schema.views WHERE table_schema = DATABASE() AND table_name NOT LIKE 'stale\_%' ORDER BY BINARY table_name;
SELECT 'routine', routine_type, routine_name, dtd_identifier, collation_name, routine_definition, is_deterministic, security_type, sql_mode,
    routine_comment, collation_connection, database_collation
  FROM information_schema.routines WHERE routine_schema = DATABASE() ORDER BY routine_type, BINARY routine_name;
SELECT 'parameter', specific_name, parameter_mode, parameter_name, dtd_identifier, collation_name
  FROM information_schema.parameters WHERE specific_schema = DATABASE() ORDER BY BINARY specific_name, ordinal_position;
SELECT 'trigger', trigger_name, event_object_table, action_timing, event_manipulation, action_order, action_statement, sql_mode,
    collation_connection, database_collation
  FROM information_schema.triggers WHERE trigger_schema = DATABASE() AND trigger_name NOT LIKE 'stale\_%' ORDER BY BINARY trigger_name;
SELECT 'event', event_name, time_zone, event_definition, execute_at, interval_value, interval_field, starts, ends, status, on_completion,
    sql_mode, event_comment
  FROM information_schema.events WHERE event_schema = DATABASE() ORDER BY BINARY event_name;

-- Every row of every table, sequence and view. Values are in hexadecimal, long ones as digests, and floats have all their digits.
DELIMITER //
BEGIN NOT ATOMIC
  FOR t IN (
    SELECT table_name AS name, table_type = 'SYSTEM VERSIONED' AS has_history FROM information_schema.tables
    WHERE table_schema = DATABASE() AND table_name NOT LIKE 'stale\_%' ORDER BY BINARY table_name
  ) DO
    SELECT GROUP_CONCAT(REPLACE(CASE
        WHEN data_type IN ('float', 'double') THEN 'IFNULL(CAST(@ AS DOUBLE), ''NULL'')'
        WHEN data_type IN ('enum', 'set') THEN 'IFNULL(CONCAT(@ + 0, '':'', HEX(@)), ''NULL'')'
        WHEN data_type LIKE '%blob' OR data_type LIKE '%text' THEN 'IFNULL(IF(LENGTH(@) > 99, SHA2(@, 256), HEX(@)), ''NULL'')'
        ELSE 'IFNULL(HEX(CAST(@ AS BINARY)), ''NULL'')'
      END, '@', CONCAT('`', REPLACE(column_name, '`', '``'), '`')) ORDER BY ordinal_position),
      IF(t.has_history AND NOT MAX(generation_expression <=> 'ROW START'), ', row_start, row_end', '')
    INTO @columns, @period
    FROM information_schema.columns WHERE table_schema = DATABASE() AND BINARY table_name = BINARY t.name;
    EXECUTE IMMEDIATE CONCAT('SELECT ''row'', ?, CONCAT_WS('' '', ', @columns, @period, ') FROM `', REPLACE(t.name, '`', '``'), '`',
      IF(t.has_history, ' FOR SYSTEM_TIME ALL', ''), ' ORDER BY 3') USING t.name;
  END FOR;
END//
DELIMITER ;
