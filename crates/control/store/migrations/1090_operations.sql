-- Long operations, which any controller continues. Earlier versions ignore both tables.
CREATE TABLE operations (
  operation_id uuid PRIMARY KEY,
  app_id uuid NOT NULL REFERENCES apps,
  kind text NOT NULL,
  description text NOT NULL,
  author text NOT NULL,
  state text NOT NULL DEFAULT 'running',
  -- The name, description and state of each step, in order.
  steps jsonb NOT NULL,
  -- The input of the steps, and their notes for each other. It is not encrypted, so it never holds a secret.
  data jsonb NOT NULL,
  is_cancelled boolean NOT NULL DEFAULT false,
  is_irreversible boolean NOT NULL DEFAULT false,
  -- How often the current step was begun.
  attempts integer NOT NULL DEFAULT 0,
  retry_reason text NOT NULL DEFAULT '',
  progress_bytes bigint NOT NULL DEFAULT 0,
  error text NOT NULL DEFAULT '',
  result jsonb NOT NULL DEFAULT '{}',
  messages text[] NOT NULL DEFAULT '{}',
  -- Grows each time a controller claims the operation. Writes with an earlier term are refused.
  term bigint NOT NULL DEFAULT 0,
  leased_until timestamptz NOT NULL DEFAULT now(),
  created_at timestamptz NOT NULL DEFAULT now(),
  ended_at timestamptz
);
CREATE INDEX operations_app_idx ON operations (app_id, created_at);
CREATE INDEX operations_unfinished_idx ON operations (created_at) WHERE ended_at IS NULL;

-- The apps, resources and other objects that unfinished operations work on.
CREATE TABLE operation_locks (
  object_id uuid PRIMARY KEY,
  operation_id uuid NOT NULL REFERENCES operations ON DELETE CASCADE
);
