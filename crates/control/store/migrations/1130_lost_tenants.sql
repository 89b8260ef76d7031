-- An operator has given up the instance of these resources. The new instance of the same name lacks them, and must never get
-- them as empty databases, whose copies would displace the last good ones. Earlier versions ignore this table.
CREATE TABLE lost_tenants (
    resource_id uuid PRIMARY KEY REFERENCES resources ON DELETE CASCADE
);

-- Names each database and volume that the purge has deleted, with its last good copy.
ALTER TABLE early_purges ADD COLUMN losses text NOT NULL DEFAULT '';
