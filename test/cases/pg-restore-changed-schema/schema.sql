CREATE EXTENSION hstore;
CREATE SCHEMA "other one";
CREATE TYPE mood AS ENUM ('well', 'not so well');
CREATE DOMAIN small AS int CHECK (VALUE < 10);
CREATE TYPE pair AS (a int, b mood);
CREATE TYPE span AS RANGE (subtype = float8);
CREATE COLLATION plain (locale = 'C');
CREATE TEXT SEARCH CONFIGURATION words (COPY = english);
CREATE TABLE "Fish; DROP" (id uuid PRIMARY KEY DEFAULT uuid_generate_v4(), "a ""b""" hstore, mood mood DEFAULT 'well');
CREATE TABLE "other one"."line
break" (n int GENERATED ALWAYS AS IDENTITY, fish uuid REFERENCES "Fish; DROP", text text);
INSERT INTO "Fish; DROP" ("a ""b""") VALUES ('a=>1'), ('b=>"c d"');
INSERT INTO "other one"."line
break" (fish, text) SELECT id, E'COMMIT;\n\\.\n' FROM "Fish; DROP";
CREATE VIEW seen AS SELECT count(*) FROM "Fish; DROP";
CREATE MATERIALIZED VIEW cached AS TABLE seen;
CREATE TABLE readings (id serial, year int, PRIMARY KEY (id, year)) PARTITION BY LIST (year);
CREATE TABLE readings_2030 PARTITION OF readings FOR VALUES IN (2030);
INSERT INTO readings (year) VALUES (2030);
CREATE TABLE remarks (id int, year int, FOREIGN KEY (id, year) REFERENCES readings);
CREATE TABLE shelves (id serial PRIMARY KEY, name text);
INSERT INTO shelves (name) VALUES ('Käse');
CREATE VIEW grouped AS SELECT id, name FROM shelves GROUP BY id;
CREATE FUNCTION touch() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
RETURN NEW;
END;
$$;
CREATE FUNCTION same(mood, mood) RETURNS boolean LANGUAGE sql BEGIN ATOMIC SELECT $1 = $2; END;
CREATE OPERATOR === (function = same, leftarg = mood, rightarg = mood);
CREATE AGGREGATE total(int) (sfunc = int4pl, stype = int);
CREATE CAST (mood AS int) WITH INOUT;
CREATE PUBLICATION news FOR TABLE shelves;
CREATE STATISTICS both_columns ON id, name FROM shelves;
ALTER TABLE shelves ENABLE ROW LEVEL SECURITY;
CREATE POLICY own ON shelves FOR SELECT TO CURRENT_USER USING (true);
COMMENT ON POLICY own ON shelves IS 'mine';
SELECT lo_from_bytea(4242, 'large');
