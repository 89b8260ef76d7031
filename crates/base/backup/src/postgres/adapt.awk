# Adapts the SQL of a dump from another server to an app's database, whose role owns everything but is no superuser.
# Only the beginnings of statements are looked at: rows, strings and the bodies of functions pass unchanged. Lines keep their
# numbers.

# Follows quotes and comments through a line. Afterwards, `closer` is the text that ends the open one.
function scan(text,    token) {
  while (text != "") {
    if (closer == "\\'") {
      if (!match(text, /\\.|''|'/)) return
      if (RLENGTH == 1) closer = ""
      text = substr(text, RSTART + RLENGTH)
    } else if (closer != "") {
      if (!index(text, closer)) return
      text = substr(text, index(text, closer) + length(closer))
      closer = ""
    } else {
      if (!match(text, /(^|[^A-Za-z0-9_])[Ee]'|['"]|--|\/\*|\$([A-Za-z_][A-Za-z0-9_]*)?\$/)) return
      token = substr(text, RSTART, RLENGTH)
      if (token == "--") return
      # In 'E' and "E'", the first character opens the quote.
      if (token ~ /^['"]./) { token = substr(token, 1, 1); RLENGTH = 1 }
      closer = token == "/*" ? "*/" : token ~ /[Ee]'$/ ? "\\'" : token
      text = substr(text, RSTART + RLENGTH)
    }
  }
}

function leave_out(what) {
  is_left_out = 1
  if (what != "" && !reported[what]++) print "Left out: " what "." > "/dev/stderr"
}

# Some extensions are in the schema `public` of every database. If the dump expects one elsewhere, its functions get
# stand-ins there. An extension that the server lacks may not be needed.
function create_extension(name, schema) {
  gsub(/[";']/, "", name)
  gsub(/[";']/, "", schema)
  return "DO $flynn$ DECLARE f record; BEGIN " \
    "BEGIN " $0 " EXCEPTION WHEN OTHERS THEN RAISE WARNING 'left out the extension " name ": %', SQLERRM; END; " \
    "FOR f IN SELECT p.* FROM pg_extension e JOIN pg_depend d ON d.refobjid = e.oid AND d.classid = 'pg_proc'::regclass " \
    "JOIN pg_proc p ON p.oid = d.objid WHERE extname = '" name "' AND extname IN ('uuid-ossp', 'pgcrypto') AND NOT p.proretset " \
    "AND '" schema "' NOT IN ('public', 'pg_catalog') AND extnamespace = 'public'::regnamespace LOOP " \
    "EXECUTE format('CREATE OR REPLACE FUNCTION %I.%I(%s) RETURNS %s LANGUAGE sql %s AS $body$ SELECT public.%I(%s) $body$', " \
    "'" schema "', f.proname, pg_get_function_arguments(f.oid), pg_get_function_result(f.oid), " \
    "CASE f.provolatile WHEN 'i' THEN 'IMMUTABLE' ELSE 'VOLATILE' END, f.proname, " \
    "(SELECT string_agg('$' || n, ', ') FROM generate_series(1, f.pronargs) n)); END LOOP; END $flynn$;"
}

in_rows { print; if ($0 ~ /^\\\.\r?$/) in_rows = 0; next }

{ line = $0 }

closer == "" && !is_left_out && $0 !~ /;.*;/ {
  if (/^ALTER .* OWNER TO [^;]*;\r?$/ || /^SET SESSION AUTHORIZATION /) leave_out("the owners of objects, which now belong to the app")
  else if (/^(GRANT|REVOKE|ALTER DEFAULT PRIVILEGES) .*;\r?$/ && !/ PUBLIC;/) leave_out("the privileges of other roles")
  else if (/^(CREATE|ALTER|DROP|COMMENT ON) EVENT TRIGGER /) leave_out("event triggers, which need a superuser")
  else if (/^(COMMENT ON (EXTENSION|SCHEMA public IS)|DROP EXTENSION|SET transaction_timeout) /) leave_out("")
  else if (/^CREATE SCHEMA ("|[^ ]*;\r?$)/) sub(/^CREATE SCHEMA /, "&IF NOT EXISTS ", line)
  else if (/^CREATE EXTENSION IF NOT EXISTS [^ ]* WITH SCHEMA [^ ]*;\r?$/) { sub(/\r$/, ""); line = create_extension($6, $9) }
}

{
  print is_left_out ? "" : line
  scan($0)
  if (closer == "" && /;/) is_left_out = 0
  if (closer == "" && tolower($0) ~ /^(\\?copy .*|[ \t)]*)from stdin/) in_rows = 1
}
