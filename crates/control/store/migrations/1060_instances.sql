-- Database instances are apps, and their tenants are resources.

-- Has at most one row. It signs the certificates of the instances.
CREATE TABLE database_authority (
  id uuid PRIMARY KEY DEFAULT '00000000-0000-0000-0000-000000000001',
  certificate text NOT NULL,
  key text NOT NULL
);

-- A tenant is removed at this time. Its creation keeps postponing the time, and deletes the row when it records the resource.
CREATE TABLE tenant_removals (
  external_id text PRIMARY KEY,
  due_at timestamptz NOT NULL
);

-- Only a backup fills this table. The restored controller loads each dump into its tenant, and deletes it.
CREATE TABLE saved_dumps (
  external_id text,
  position bigint,
  -- The tenant's own limits, which are the same in all of its rows.
  limits jsonb NOT NULL,
  bytes bytea NOT NULL,
  PRIMARY KEY (external_id, position)
);
