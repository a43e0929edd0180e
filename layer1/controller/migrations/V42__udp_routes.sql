-- UDP routes. They have port numbers of their own, beside those of TCP routes.
ALTER TABLE routes
    DROP CONSTRAINT routes_type_check,
    DROP CONSTRAINT routes_check,
    ADD CONSTRAINT routes_type_check CHECK (type IN ('http', 'tcp', 'udp')),
    ADD CONSTRAINT routes_check
        CHECK (type <> 'http' OR (domain <> '' AND length(domain) <= 255 AND port = 0));
CREATE UNIQUE INDEX routes_udp ON routes (port) WHERE type = 'udp' AND deleted_at IS NULL;
