-- The backups that the cluster makes by itself. Earlier versions ignore all of this.

-- Has one row.
CREATE TABLE backup_settings (
    id integer PRIMARY KEY DEFAULT 1,
    settings jsonb NOT NULL DEFAULT '{}',
    -- Ends the ids of this cluster's backups. A restored cluster gets another one.
    writer text NOT NULL DEFAULT left(gen_random_uuid()::text, 6),
    -- The next backup is due at the schedule's first time after this one. A new or just updated cluster is left alone.
    scheduled_after timestamptz NOT NULL DEFAULT now() + '6 hours',
    -- Without a good backup, the alarm counts from here.
    expected_since timestamptz NOT NULL DEFAULT now() + '6 hours'
);
INSERT INTO backup_settings DEFAULT VALUES;

CREATE TABLE stored_backups (
    id text PRIMARY KEY,
    state text NOT NULL DEFAULT 'waiting',
    created_at timestamptz NOT NULL DEFAULT now(),
    without_volumes boolean NOT NULL,
    -- Recorded before the first byte is written, so that every file has a row.
    place jsonb,
    size_bytes bigint NOT NULL DEFAULT 0,
    error text NOT NULL DEFAULT '',
    left_out text[] NOT NULL DEFAULT '{}',
    contents jsonb
);
CREATE UNIQUE INDEX stored_backups_waiting_idx ON stored_backups (state) WHERE state = 'waiting';

-- A series is a log without a gap, with the base copies that were made meanwhile.
CREATE TABLE archived_logs (
    id uuid PRIMARY KEY,
    instance text NOT NULL,
    series uuid NOT NULL,
    origin text NOT NULL,
    is_base boolean NOT NULL,
    -- A piece of the log ends here. A base copy needs the log from here on.
    position bigint NOT NULL,
    file_start bigint NOT NULL,
    -- A piece has all commits before this time. A base copy has none after it.
    at timestamptz NOT NULL
);
CREATE INDEX archived_logs_time_idx ON archived_logs (instance, is_base, at);
CREATE INDEX archived_logs_series_idx ON archived_logs (series, is_base, at);

CREATE TABLE archive_failures (
    instance text,
    is_base boolean,
    error text NOT NULL,
    since timestamptz NOT NULL DEFAULT now(),
    PRIMARY KEY (instance, is_base)
);

-- A bootstrap from a backup keeps the apps stopped until their data is back.
CREATE TABLE held_formations (
    app_id uuid NOT NULL,
    release_id uuid NOT NULL,
    processes jsonb NOT NULL
);
