-- Apps and resources that are marked as deleted, but still have their data. Earlier versions never purge them.
CREATE TABLE deleted_objects (
    id uuid PRIMARY KEY,
    -- 'app', or the name of a provider.
    kind text NOT NULL,
    app_id uuid NOT NULL REFERENCES apps,
    -- A resource that was deleted with its app comes back with it.
    is_part_of_app boolean NOT NULL,
    -- Whether the credentials of a resource, or the one-off jobs of an app, have stopped.
    is_stopped boolean NOT NULL DEFAULT false,
    deleted_at timestamptz NOT NULL DEFAULT now(),
    purge_at timestamptz NOT NULL,
    -- The parts of an app that have no row any more.
    data jsonb NOT NULL
);

CREATE TABLE early_purges (
    description text NOT NULL,
    purged_at timestamptz NOT NULL DEFAULT now()
);
