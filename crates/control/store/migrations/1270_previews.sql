ALTER TABLE repositories
  -- The repository's web address, and an encrypted token for the statuses of its commits.
  ADD status_url text,
  ADD account_key text,
  -- The settings for previews that an admin has last set. Nothing else takes data out of a protected app.
  ADD approved_previews jsonb;

CREATE TABLE previews (
  id uuid PRIMARY KEY DEFAULT uuid_generate_v4(),
  parent_id uuid NOT NULL REFERENCES apps,
  name text NOT NULL,
  -- The preview ends when its parent gets another team or another repository.
  team text NOT NULL,
  git_url text NOT NULL,

  -- What webhooks and people ask for. Each change raises the version.
  version bigint NOT NULL DEFAULT 1,
  request jsonb NOT NULL,
  approved_commit text NOT NULL DEFAULT '',
  is_closed boolean NOT NULL,
  requested_at timestamptz NOT NULL DEFAULT now(),
  -- The provider's time of the last event. A closed row stays for a while, so that a late event does not open it again.
  event_at timestamptz,

  -- What the controller has done about it.
  app_id uuid UNIQUE REFERENCES apps,
  progress jsonb NOT NULL DEFAULT '{}',
  created_at timestamptz NOT NULL DEFAULT now(),
  UNIQUE (parent_id, name)
);

-- A seed is an app without jobs, whose databases are the copies.
CREATE TABLE preview_seeds (
  id uuid PRIMARY KEY,
  parent_id uuid NOT NULL REFERENCES apps,
  team text NOT NULL,
  -- Empty for unmasked data.
  mask text NOT NULL,
  app_id uuid REFERENCES apps,
  operation_id uuid,
  is_ready boolean NOT NULL DEFAULT false,
  -- Somebody has asked for a newer one.
  is_stale boolean NOT NULL DEFAULT false,
  error text NOT NULL DEFAULT '',
  created_at timestamptz NOT NULL DEFAULT now()
);
CREATE INDEX preview_seeds_parent_idx ON preview_seeds (parent_id);
