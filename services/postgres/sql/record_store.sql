-- Records of sagas, idempotency keys and distributed transactions, if a database stores them instead of a cluster.
-- Several processes can start at once, so each one waits for its turn.
SELECT pg_advisory_xact_lock(hashtextextended('quorate record store', 0));
CREATE TABLE IF NOT EXISTS quorate_record_store (
    key text COLLATE "C" PRIMARY KEY,
    value bytea NOT NULL,
    revision bigint NOT NULL,       -- the commit that last changed it
    lease bigint                    -- the row counts as deleted when this lease has expired
);
CREATE TABLE IF NOT EXISTS quorate_lease (
    id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    lifetime interval NOT NULL,
    expires_at timestamptz NOT NULL
);
CREATE SEQUENCE IF NOT EXISTS quorate_revision;

-- Writes all rows, if no row has changed since the expected revision (0: it does not exist). Otherwise returns the keys of
-- those that have.
CREATE OR REPLACE FUNCTION quorate_commit(
    expected_keys text[], expected_revisions bigint[],
    new_keys text[], new_values bytea[], new_leases bigint[], deleted_keys text[],
    OUT new_revision bigint, OUT conflicts text[]
) LANGUAGE plpgsql AS $$
BEGIN
    -- One commit at a time, so that the order of the revisions is that of the commits.
    PERFORM pg_advisory_xact_lock(hashtextextended('quorate record store', 0));
    -- In one statement, because a lease can expire between two. Its rows would stay forever.
    WITH expired AS (DELETE FROM quorate_lease WHERE expires_at <= clock_timestamp() RETURNING id)
        DELETE FROM quorate_record_store USING expired WHERE lease = expired.id;
    SELECT array_agg(expected.key ORDER BY expected.key) INTO conflicts
        FROM unnest(expected_keys, expected_revisions) AS expected (key, revision)
        LEFT JOIN quorate_record_store AS found ON found.key = expected.key COLLATE "C"
            AND (found.lease IS NULL OR EXISTS (SELECT FROM quorate_lease WHERE id = found.lease))
        WHERE coalesce(found.revision, 0) <> expected.revision;
    IF conflicts IS NOT NULL THEN
        RETURN;
    END IF;
    IF EXISTS (SELECT FROM unnest(new_leases) AS lease WHERE lease <> 0
               AND NOT EXISTS (SELECT FROM quorate_lease WHERE id = lease)) THEN
        RAISE EXCEPTION 'the lease has expired';
    END IF;
    new_revision := nextval('quorate_revision');
    DELETE FROM quorate_record_store WHERE key = ANY (deleted_keys);
    INSERT INTO quorate_record_store (key, value, revision, lease)
        SELECT key, value, new_revision, nullif(lease, 0)
        FROM unnest(new_keys, new_values, new_leases) AS new (key, value, lease)
        ON CONFLICT (key) DO UPDATE
        SET value = excluded.value, revision = excluded.revision, lease = excluded.lease;
END $$;
-- Processes replace a function with a lower version.
COMMENT ON FUNCTION quorate_commit IS 'version 1';
