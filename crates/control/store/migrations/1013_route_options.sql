-- The fields of a route that Go Flynn lacks, such as `https_redirect`, under their names in the API.
ALTER TABLE http_routes ADD COLUMN options jsonb NOT NULL DEFAULT '{}';
ALTER TABLE tcp_routes ADD COLUMN options jsonb NOT NULL DEFAULT '{}';
