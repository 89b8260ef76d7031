-- Stored releases hold copies of a resource's variables under each prefix that it has had in the app.
ALTER TABLE app_resources ADD COLUMN former_names text[] NOT NULL DEFAULT '{}';
