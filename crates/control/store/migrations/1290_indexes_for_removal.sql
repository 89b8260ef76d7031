-- Before PostgreSQL removes a release or a volume, it looks for the rows that refer to it. Earlier versions need no change.
CREATE INDEX IF NOT EXISTS deployments_old_release_idx ON deployments (old_release_id);
CREATE INDEX IF NOT EXISTS deployments_new_release_idx ON deployments (new_release_id);
CREATE INDEX IF NOT EXISTS scale_requests_release_idx ON scale_requests (release_id);
CREATE INDEX IF NOT EXISTS job_cache_release_idx ON job_cache (release_id);
CREATE INDEX IF NOT EXISTS job_volumes_volume_idx ON job_volumes (volume_id);
