-- A lost cluster goes back to a time. Earlier versions ignore all of this.

-- The index in the bucket repeats all base copies whenever it grows.
CREATE INDEX archived_logs_bases_idx ON archived_logs (instance, at) WHERE is_base;

-- The last trial replay of each server's log. An empty error stands for success.
CREATE TABLE replay_proofs (
    instance text PRIMARY KEY,
    tried_at timestamptz NOT NULL,
    error text NOT NULL
);

-- Copies of the platform between two backups. Recorded before the first byte is written, so that every file has a row.
CREATE TABLE interim_copies (
    id text PRIMARY KEY,
    created_at timestamptz NOT NULL,
    -- It is the first copy that knows of some database or volume.
    has_new_items boolean NOT NULL,
    is_good boolean NOT NULL DEFAULT false,
    error text NOT NULL DEFAULT ''
);
