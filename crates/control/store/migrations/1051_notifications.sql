CREATE TABLE notification_channels (
  id uuid PRIMARY KEY DEFAULT uuid_generate_v4(),
  kind text NOT NULL,
  -- NULL for a channel of the whole cluster.
  team text REFERENCES teams ON DELETE CASCADE,
  topics jsonb NOT NULL,
  secret_target text NOT NULL,
  signing_key text NOT NULL,
  last_attempt_at timestamptz,
  last_error text NOT NULL DEFAULT '',
  created_at timestamptz NOT NULL DEFAULT now()
);
CREATE TRIGGER removed AFTER DELETE ON notification_channels FOR EACH ROW EXECUTE FUNCTION record_removed_access();

-- Has at most one row.
CREATE TABLE notification_settings (
  id uuid PRIMARY KEY DEFAULT '00000000-0000-0000-0000-000000000001',
  settings jsonb NOT NULL
);

-- The open problems and the messages to send, as one versioned document.
CREATE TABLE notification_ledger (ledger jsonb NOT NULL);
INSERT INTO notification_ledger VALUES ('{}');
