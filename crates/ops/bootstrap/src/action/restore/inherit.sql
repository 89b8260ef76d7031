-- The old cluster may still exist, and shares its blob store's bucket with this one. This marks the blobs there, so that neither
-- a purge nor a garbage collection of the new cluster removes them. It starts in the controller's database.
SELECT min(substring(external_id FROM ':([^:]*)$')) AS blobstore, count(*) > 0 AS has_blobstore
FROM (
  SELECT external_id FROM resources r JOIN app_resources link USING (resource_id) JOIN apps a USING (app_id)
  WHERE a.name = 'blobstore' AND starts_with(external_id, '/databases/')
    AND num_nonnulls(r.deleted_at, link.deleted_at, a.deleted_at) = 0
  ORDER BY link.created_at LIMIT 1
) first_resource \gset
\if :has_blobstore
\connect :"blobstore"

-- The first schema of Go Flynn has all files in the database.
SELECT EXISTS (SELECT FROM pg_attribute WHERE attrelid = to_regclass('files') AND attname = 'external_id') AS has_buckets \gset
\if :has_buckets
SET client_min_messages = warning;
CREATE TABLE IF NOT EXISTS inherited_blobs (external_id uuid PRIMARY KEY);
SELECT format('ALTER TABLE inherited_blobs OWNER TO %s', relowner::regrole) FROM pg_class WHERE oid = 'files'::regclass \gexec

INSERT INTO inherited_blobs SELECT external_id FROM files WHERE external_id IS NOT NULL AND backend <> 'postgres'
ON CONFLICT DO NOTHING;

SELECT EXISTS (TABLE inherited_blobs) AS has_inherited \gset
\if :has_inherited
\warn 'Warning: the old cluster may still use its files in the bucket of the blob store, so this cluster deletes none of them. Once the old cluster is gone for good, type flynn -a blobstore run /bin/flynn-blobstore adopt'
\endif
\endif
\endif
