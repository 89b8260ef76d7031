-- Backups of earlier releases lack the table.
SELECT to_regclass('public.former_keys') IS NOT NULL AS has_keys \gset
\if :has_keys
SELECT key FROM public.former_keys;
\endif
