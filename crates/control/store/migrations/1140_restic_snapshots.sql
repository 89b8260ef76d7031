-- The copy of a large volume is a snapshot in a repository of restic. Its repository is recorded before the first byte is
-- written. Earlier versions ignore this column.
ALTER TABLE backup_copies ADD COLUMN snapshot jsonb;
