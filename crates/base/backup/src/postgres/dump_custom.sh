# Runs pg_dump with further options. Forced row-level security also binds the owner of a table, so pg_dump refuses such a
# table. Its --enable-row-security would silently leave rows out.
dump_custom() {
  pg_dump --format=custom --no-owner --no-acl "$@" && return

  local statements
  statements=$(psql -XAtc "SELECT format('  ALTER TABLE %s NO FORCE ROW LEVEL SECURITY;', oid::regclass)
    FROM pg_class WHERE relforcerowsecurity AND row_security_active(oid) ORDER BY 1" 2>/dev/null) || return 1
  [ -z "$statements" ] || cat >&2 <<END

Forced row-level security hides rows from the app's own role. Dump a copy of the database instead:
  flynn create -r '' COPY
  flynn -a COPY resource clone APP/postgres
  flynn -a COPY pg psql
$statements
  \q
  flynn -a COPY pg dump -f FILE
After restoring that dump, run the same statements without NO. A cluster backup needs none of this.
END
  return 1
}
