-- Projects, and the catalogues of their templates. Earlier versions ignore all of this.

CREATE TABLE projects (
  id uuid PRIMARY KEY DEFAULT uuid_generate_v4(),
  name text NOT NULL UNIQUE,
  team text NOT NULL REFERENCES teams (name) ON DELETE CASCADE,
  -- The variables that its files refer to, including the generated secrets.
  env jsonb NOT NULL DEFAULT '{}',
  -- The description that was applied last, and the work of an unfinished apply. Both are encrypted as a whole.
  applied jsonb,
  pending jsonb,
  -- The app and the id of the newest operation.
  operation_app_id uuid,
  operation_id uuid,
  -- The branch that it follows, with its keys.
  branch jsonb,
  -- The author of a push that is still to be applied, and a count of all pushes.
  pushed_by text,
  push_count bigint NOT NULL DEFAULT 0,
  last_push text NOT NULL DEFAULT ''
);

CREATE TABLE project_apps (
  id uuid PRIMARY KEY REFERENCES apps,
  project_id uuid NOT NULL REFERENCES projects ON DELETE CASCADE,
  -- The app's name in the project's file.
  service text NOT NULL,
  -- The names under which the project's jobs find it.
  short_names text[] NOT NULL DEFAULT '{}',
  UNIQUE (project_id, service)
);

-- An app is a member unless it is deleted, or in another team than its project.
CREATE VIEW project_members AS
  SELECT m.* FROM project_apps m JOIN projects p ON p.id = m.project_id JOIN apps a ON a.app_id = m.id
  WHERE a.deleted_at IS NULL AND a.team = p.team;

-- The order of a build that deploys nothing, and the code that it has produced.
CREATE TABLE project_builds (
  id uuid PRIMARY KEY REFERENCES builds ON DELETE CASCADE,
  request jsonb NOT NULL,
  result jsonb
);

-- The folders that clients have sent for such builds, in pieces. They are deleted when their apply ends.
CREATE TABLE project_uploads (
  id uuid,
  position integer,
  uploader text NOT NULL,
  content bytea NOT NULL,
  created_at timestamptz NOT NULL DEFAULT now(),
  PRIMARY KEY (id, position)
);

CREATE TABLE catalogues (
  id uuid PRIMARY KEY DEFAULT uuid_generate_v4(),
  name text NOT NULL UNIQUE,
  url text NOT NULL,
  branch text NOT NULL
);

CREATE TABLE templates (
  catalogue_id uuid REFERENCES catalogues ON DELETE CASCADE,
  name text,
  description text NOT NULL,
  source jsonb NOT NULL,
  PRIMARY KEY (catalogue_id, name)
);
