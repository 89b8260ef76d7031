CREATE TABLE IF NOT EXISTS migrations (ran_at timestamptz);
CREATE TABLE IF NOT EXISTS customers (email text);
INSERT INTO migrations VALUES (now());
