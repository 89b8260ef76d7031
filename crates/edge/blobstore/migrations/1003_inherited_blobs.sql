-- The blobs that the cluster of a backup had in buckets. That cluster may still exist and use them, so they are never removed.
-- A bootstrap from a backup fills this table, and creates it if the backup is older.
CREATE TABLE IF NOT EXISTS inherited_blobs (external_id uuid PRIMARY KEY);
