-- A backup adds its cluster's key here. The controller deletes it once it has encrypted everything with its own.
CREATE TABLE former_keys (key text PRIMARY KEY);

-- The id of the key with which all secrets are encrypted. Empty until they are.
CREATE TABLE encrypted_with (key_id text PRIMARY KEY);
