-- Encryption of secrets at rest (src/store/encryption). It is off until it is enabled, because the previous controller
-- runs beside this one during an update.
CREATE TABLE data_keys (
    id text PRIMARY KEY,
    -- Master keys are on the hosts.
    master_key_id text NOT NULL,
    wrapped text NOT NULL,
    created_at timestamptz NOT NULL DEFAULT clock_timestamp()
);

CREATE TABLE encryption (
    is_only boolean PRIMARY KEY DEFAULT true CHECK (is_only),
    state text NOT NULL DEFAULT 'off' CHECK (state IN ('off', 'encrypting', 'on', 'decrypting')),
    -- The key that encrypts new values. Without one, they are stored in plain text.
    data_key_id text REFERENCES data_keys,
    -- It becomes that key once every process has had time to load it.
    next_data_key_id text REFERENCES data_keys,
    -- Each rotation, and each switch on or off, increments it.
    generation bigint NOT NULL DEFAULT 0,
    disabled_by_admin boolean NOT NULL DEFAULT false
);
INSERT INTO encryption DEFAULT VALUES;

-- For a statement outside a transaction: fails if the key has changed since the value was encrypted.
CREATE FUNCTION encrypted_with(stored anyelement, key_id text) RETURNS anyelement LANGUAGE plpgsql AS $$
BEGIN
    IF key_id IS DISTINCT FROM (SELECT data_key_id FROM encryption) THEN
        RAISE serialization_failure USING MESSAGE = 'the data key has changed';
    END IF;
    RETURN stored;
END $$;

-- A TOTP secret that is only encrypted or decrypted keeps its recovery codes.
DROP TRIGGER users_recovery_codes ON users;
CREATE TRIGGER users_recovery_codes BEFORE UPDATE OF totp_secret ON users FOR EACH ROW
    WHEN (OLD.totp_secret IS DISTINCT FROM NEW.totp_secret
        AND current_setting('flynn.reencrypting', true) IS DISTINCT FROM 'on')
    EXECUTE FUNCTION delete_recovery_codes();
