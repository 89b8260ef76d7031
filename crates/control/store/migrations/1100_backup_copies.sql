-- Each database and each volume has copies of its own. Earlier versions ignore all of this.

-- The state stays as it is, so a file that returns to its bucket counts again.
ALTER TABLE stored_backups ADD COLUMN is_missing boolean NOT NULL DEFAULT false;

-- A copy can outlive the row of its backup, so there is no foreign key.
CREATE TABLE backup_copies (
    id uuid PRIMARY KEY DEFAULT gen_random_uuid(),
    backup_id text NOT NULL,
    -- The id of a resource or of a volume.
    item uuid NOT NULL,
    kind text NOT NULL,
    description text NOT NULL,
    created_at timestamptz NOT NULL,
    state text NOT NULL DEFAULT 'writing',
    error text NOT NULL DEFAULT '',
    is_missing boolean NOT NULL DEFAULT false,
    -- Recorded before the first byte is written, so that every file has a row.
    place jsonb,
    size_bytes bigint NOT NULL DEFAULT 0,
    -- The first member of the copy's archive, which describes the item.
    contents jsonb NOT NULL DEFAULT '{}',
    -- The start of the first backup that has not found the item any more.
    gone_since timestamptz,
    UNIQUE (item, backup_id)
);
CREATE INDEX backup_copies_backup_idx ON backup_copies (backup_id);

-- The items whose last copy is not good, once for each of their apps. A copy that waits for its proof has no error yet.
CREATE VIEW backup_problems AS
SELECT item, description, app_id, CASE WHEN is_missing THEN 'its file is missing' ELSE error END AS reason
FROM (
    SELECT DISTINCT ON (item) item, description, is_missing, error FROM backup_copies
    WHERE state <> 'writing' AND gone_since IS NULL ORDER BY item, created_at DESC
) last
JOIN (
    SELECT resource_id AS item, app_id FROM app_resources a JOIN resources r USING (resource_id)
    WHERE a.deleted_at IS NULL AND r.deleted_at IS NULL
    UNION SELECT volume_id, app_id FROM volumes WHERE state = 'created'
) owners USING (item)
JOIN apps USING (app_id)
WHERE apps.deleted_at IS NULL AND (is_missing OR error <> '');
