-- Routers follow the configuration by the stream of events, as they follow certificates.
INSERT INTO event_types VALUES ('acme_config') ON CONFLICT DO NOTHING;
