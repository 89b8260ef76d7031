-- Some authorities take only accounts that are bound to one on their website (RFC 8555 section 7.3.4).
ALTER TABLE acme_config
  ADD COLUMN eab_kid text NOT NULL DEFAULT '',
  ADD COLUMN eab_hmac_key text NOT NULL DEFAULT '';
