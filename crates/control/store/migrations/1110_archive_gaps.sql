-- Earlier versions insert only the first eight columns, and ignore these.
ALTER TABLE archived_logs
    -- Before compression.
    ADD COLUMN size_bytes bigint NOT NULL DEFAULT 0,
    -- Only in the first piece of a series that replaces another one: the end of that series, and why it has ended.
    ADD COLUMN gap_from timestamptz,
    ADD COLUMN gap_reason text NOT NULL DEFAULT '';
CREATE INDEX archived_logs_gap_idx ON archived_logs (instance) WHERE gap_from IS NOT NULL;
