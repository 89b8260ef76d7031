-- Creates every extension that the manual names, with a view that uses them. Only a superuser can call pgstattuple.
CREATE EXTENSION cube;
CREATE EXTENSION dblink;
CREATE EXTENSION earthdistance;
CREATE EXTENSION hstore;
CREATE EXTENSION pg_prewarm;
CREATE EXTENSION pg_stat_statements;
CREATE EXTENSION pg_trgm;
CREATE EXTENSION pgrowlocks;
CREATE EXTENSION pgstattuple;
CREATE EXTENSION postgis;
CREATE EXTENSION vector;

CREATE TABLE places (id uuid DEFAULT uuid_generate_v4() PRIMARY KEY, tags hstore, shape geometry, embedding vector(2));
CREATE INDEX ON places USING gist (shape);
CREATE INDEX ON places USING hnsw (embedding vector_l2_ops);
INSERT INTO places VALUES (DEFAULT, 'kind=>harbour', 'SRID=4326;POINT(1 0)', '[3,4]');
INSERT INTO spatial_ref_sys (srid, auth_name) VALUES (990000, 'shop');

CREATE VIEW extensions_work AS
SELECT tags -> 'kind' = 'harbour'
  AND round(ST_X(ST_Transform(shape, 3857))) = 111319
  AND EXISTS (SELECT FROM spatial_ref_sys WHERE srid = 990000)
  AND embedding <-> '[0,0]' = 5
  AND similarity('cod', 'cod') = 1
  AND length(digest('cod', 'sha256')) = 32
  AND earth_distance(ll_to_earth(0, 0), ll_to_earth(0, 1)) > 100000
  AND pg_prewarm('places') = 1
  AND EXISTS (SELECT FROM pg_stat_statements)
  AND NOT EXISTS (SELECT FROM pgrowlocks('places'))
  AND EXISTS (SELECT FROM dblink_get_pkey('places'))
FROM places;
