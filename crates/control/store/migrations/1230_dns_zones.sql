-- The zones in which the controller writes the records of DNS challenges.
CREATE TABLE dns_zones (
  id uuid PRIMARY KEY DEFAULT uuid_generate_v4(),
  name text NOT NULL UNIQUE,
  provider text NOT NULL,
  env jsonb NOT NULL,
  name_servers text[] NOT NULL
);
