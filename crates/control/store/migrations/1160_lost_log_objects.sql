-- Only in a base copy whose own object, or a piece of whose log, has vanished from the bucket: the last time that the copy can
-- still restore. Earlier versions ignore this column.
ALTER TABLE archived_logs ADD COLUMN usable_until timestamptz;
