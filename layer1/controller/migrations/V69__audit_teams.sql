-- The teams whose admins see an entry. The column is not part of the hash, so older controllers still verify the chain.
ALTER TABLE audit_entries ADD COLUMN teams text[] NOT NULL DEFAULT '{}';

-- Until now, a team's admins saw the successful changes below /teams/TEAM. `detail` is searched as text, because jsonb
-- refuses some of the escapes that it may contain.
UPDATE audit_entries SET teams = ARRAY[substring(detail FROM '"team":"([^"]+)"')]
    WHERE app_id IS NULL AND outcome = 'succeeded' AND request LIKE '% /teams/%' AND detail ~ '"team":"[^"]+"';
