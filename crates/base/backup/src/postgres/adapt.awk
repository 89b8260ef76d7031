# Adapts the SQL of a dump from another server to an app's database, whose role owns everything but is no superuser.
# Only the beginnings of statements are looked at: rows, strings and the bodies of functions pass unchanged. Lines keep their
# numbers.
#
# Appends the names of the objects that the dump creates to the file `objects`, as statements for replace.sql. Fails if the
# SQL is not complete. A restore may run this several times, so the file `left-out` remembers what has been reported.

BEGIN {
  IDENTIFIER = "((\"[^\"]*\")+|[A-Za-z_\200-\377][A-Za-z0-9_$\200-\377]*)"
  NAME = "^" IDENTIFIER "(\\." IDENTIFIER ")?"
  POLICY = "^CREATE POLICY " IDENTIFIER " ON " IDENTIFIER "(\\." IDENTIFIER ")?( AS RESTRICTIVE)?( FOR [A-Z]+)? TO "
  for (byte = 1; byte < 256; byte++) HEX[sprintf("%c", byte)] = sprintf("%02x", byte)
  schema = "public"
  owner = dumping_role = ENVIRON["DUMPING_ROLE"]
  while ((getline earlier < "left-out") > 0) reported[earlier] = 1
  close("left-out")
}

function refuse(reason) {
  print reason > "/dev/stderr"
  is_refused = 1
  exit 1
}

# Notes the statements that end or begin in text without quotes and comments.
function scan_code(code) {
  if (code ~ /[^ \t\r]/) in_statement = code !~ /;[ \t\r]*$/
  semicolons += gsub(/;/, "", code)
}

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
      if (!match(text, /(^|[^A-Za-z0-9_])[Ee]'|['"]|--|\/\*|\$([A-Za-z_][A-Za-z0-9_]*)?\$/)) return scan_code(text)
      token = substr(text, RSTART, RLENGTH)
      scan_code(substr(text, 1, RSTART - 1))
      if (token == "--") return
      # In 'E' and "E'", the first character opens the quote.
      if (token ~ /^['"]./) { token = substr(token, 1, 1); RLENGTH = 1 }
      closer = token == "/*" ? "*/" : token ~ /[Ee]'$/ ? "\\'" : token
      if (token != "/*") in_statement = 1
      text = substr(text, RSTART + RLENGTH)
    }
  }
}

function leave_out(what) {
  is_left_out = 1
  if (what == "" || reported[what]++) return
  print "Left out: " what "." > "/dev/stderr"
  print what >> "left-out"
}

# Some extensions are in the schema `public` of every database. If the dump expects one elsewhere, its functions get
# stand-ins there. An extension that the server lacks may not be needed.
function create_extension(name, schema) {
  gsub(/[";']/, "", name)
  gsub(/[";']/, "", schema)
  return "DO $flynn$ DECLARE f record; BEGIN " \
    "BEGIN " $0 " EXCEPTION WHEN OTHERS THEN RAISE WARNING 'left out the extension %: %', " literal(name) ", SQLERRM; END; " \
    "FOR f IN SELECT p.* FROM pg_extension e JOIN pg_depend d ON d.refobjid = e.oid AND d.classid = 'pg_proc'::regclass " \
    "JOIN pg_proc p ON p.oid = d.objid WHERE extname = " literal(name) " AND extname IN ('uuid-ossp', 'pgcrypto') AND NOT p.proretset " \
    "AND " literal(schema) " NOT IN ('public', 'pg_catalog') AND extnamespace = 'public'::regnamespace LOOP " \
    "EXECUTE format('CREATE OR REPLACE FUNCTION %I.%I(%s) RETURNS %s LANGUAGE sql %s AS $body$ SELECT public.%I(%s) $body$', " \
    literal(schema) ", f.proname, pg_get_function_arguments(f.oid), pg_get_function_result(f.oid), " \
    "CASE f.provolatile WHEN 'i' THEN 'IMMUTABLE' ELSE 'VOLATILE' END, f.proname, " \
    "(SELECT string_agg('$' || n, ', ') FROM generate_series(1, f.pronargs) n)); END LOOP; END $flynn$;"
}

# Returns text as an expression. Escapes would depend on standard_conforming_strings, and on the encoding, in which a
# character may end with the byte of a backslash.
function literal(text,    digits, i) {
  for (i = 1; i <= length(text); i++) digits = digits HEX[substr(text, i, 1)]
  return "pg_catalog.convert_from(pg_catalog.decode('" digits "', 'hex'), pg_catalog.pg_client_encoding())"
}

function note(kind, name) {
  print "INSERT INTO pg_temp.flynn_dumped VALUES (" literal(kind) ", " literal(schema) ", " literal(name) ");" >> "objects"
}

# Notes the name that follows the keywords which have just matched.
function note_name(kind,    rest) {
  rest = substr($0, RLENGTH + 1)
  if (toupper(rest) !~ /^IF NOT EXISTS/ && match(rest, NAME)) note(kind, substr(rest, 1, RLENGTH))
}

# Takes the schema for new objects from the search path that follows the keywords which have just matched.
function follow_search_path(    path) {
  path = substr($0, RLENGTH + 1)
  gsub(/'/, "", path)
  sub(/^"?\$user"?, */, "", path)
  schema = match(path, NAME) ? substr(path, 1, RLENGTH) : "public"
  if (toupper(schema) == "DEFAULT") schema = "public"
}

# Indexes, triggers and the like need no note, because they go with their tables.
function note_object() {
  if (match(upper, /^[ \t]*CREATE +((UNLOGGED +|FOREIGN +)?TABLE|(MATERIALIZED +)?VIEW|(UNLOGGED +)?SEQUENCE|TYPE|DOMAIN) +/)) note_name("relation")
  else if (match(upper, /^[ \t]*CREATE +(FUNCTION|PROCEDURE|AGGREGATE) +/)) note_name("routine")
  else if (match(upper, /^CREATE (COLLATION|CONVERSION|PUBLICATION|SERVER|OPERATOR (CLASS|FAMILY)|TEXT SEARCH [A-Z]+) /)) note_name(tolower(substr(upper, 8, RLENGTH - 8)))
  else if (match(upper, /^CREATE OPERATOR .* \(/)) note("operator", substr($0, 17, RLENGTH - 18))
  else if (/^SELECT pg_catalog\.lo_create\('[0-9]+'\);/) note("large object", substr($0, 30, index($0, ")") - 31))
  else if (/^SET client_encoding = '[A-Za-z0-9_]*';\r?$/) print >> "objects"
  # Scripts, and dumps from before 2018, do not qualify names. If a change of the schema is missed here, flynn_check notices.
  else if (match(upper, /^[ \t]*SET +((SESSION|LOCAL) +)?(SEARCH_PATH( *=| +TO)|SCHEMA) */)) follow_search_path()
  else if (match(upper, /^[ \t]*SELECT +(PG_CATALOG\.)?SET_CONFIG *\( *'SEARCH_PATH' *, */)) follow_search_path()
  else if (upper ~ /^[ \t]*RESET +(SEARCH_PATH|ALL)/) schema = "public"
}

# The app takes the place of the table's owner, so it also does in the table's policies.
function adapt_policy(    adapted, rest, role, name) {
  if (!match($0, POLICY)) return $0
  adapted = substr($0, 1, RLENGTH)
  rest = substr($0, RLENGTH + 1)
  while (match(rest, "^" IDENTIFIER)) {
    name = role = substr(rest, 1, RLENGTH)
    rest = substr(rest, RLENGTH + 1)
    gsub(/^"|"$/, "", name)
    adapted = adapted (name == owner ? "CURRENT_USER" : role)
    if (sub(/^, /, "", rest)) adapted = adapted ", "
  }
  return adapted rest
}

# Returns whether this is a statement of pg_dump --clean. Those fail on partitions, and on whatever is newer than the dump.
function is_cleaning() {
  return in_preamble && !/ CASCADE;$/ && /^(DROP |ALTER .* DROP |CREATE OR REPLACE VIEW |SELECT pg_catalog\.lo_unlink)/
}

# Returns whether this statement publishes all tables, or comments on a publication that was left out for that reason.
function publishes_all_tables(    name, rest) {
  if (!match($0, /^(CREATE|ALTER|COMMENT ON) PUBLICATION /)) return 0
  rest = substr($0, RLENGTH + 1)
  if (!match(rest, "^" IDENTIFIER)) return 0
  name = substr(rest, 1, RLENGTH)
  rest = substr(rest, RLENGTH + 1)

  if (rest ~ /^ FOR ALL TABLES/) left_out_publications[name] = 1
  return (name in left_out_publications) || rest ~ /^ ADD TABLES IN SCHEMA /
}

function adapt_statement() {
  if (is_cleaning()) leave_out("")
  # The whole restore is one transaction.
  else if (upper ~ /^(BEGIN|START|COMMIT)( TRANSACTION| WORK)?;/) leave_out("")
  else if (upper ~ /^ROLLBACK( TRANSACTION| WORK)?;/) refuse("the dump undoes itself with ROLLBACK in line " NR)
  else if (/^(CREATE|DROP) DATABASE / || (is_pg_dump && /^(ALTER|COMMENT ON) DATABASE /)) leave_out("the name and the settings of the database")
  else if (/^ALTER .* OWNER TO [^;]*;\r?$/ || /^SET SESSION AUTHORIZATION /) leave_out("the owners of objects, which now belong to the app")
  else if (/^(GRANT|REVOKE|ALTER DEFAULT PRIVILEGES) .*;\r?$/ && (!/ PUBLIC;/ || / ON DATABASE | FOR ROLE /)) leave_out("the privileges of other roles")
  else if (/^(CREATE|ALTER|DROP|COMMENT ON) EVENT TRIGGER /) leave_out("event triggers, which need a superuser")
  else if (/^(CREATE|ALTER|DROP|COMMENT ON) SUBSCRIPTION /) leave_out("subscriptions, which need a superuser")
  else if (publishes_all_tables()) leave_out("the publishing of all tables of the database or of a schema, which needs a superuser")
  else if (/^(COMMENT ON (EXTENSION|SCHEMA public IS)|DROP EXTENSION|SET (transaction_timeout|default_tablespace)) /) leave_out("")
  else if (/^SELECT \* FROM pg_catalog\.pg_restore_(relation|attribute)_stats\(/) leave_out("")
  else if (/^CREATE SCHEMA ("|[^ ]*;\r?$)/) sub(/^CREATE SCHEMA /, "&IF NOT EXISTS ", line)
  else if (/^CREATE EXTENSION IF NOT EXISTS [^ ]* WITH SCHEMA [^ ]*;\r?$/) { sub(/\r$/, ""); line = create_extension($6, $9) }
  else if (/^CREATE POLICY /) line = adapt_policy()
}

function read_comment() {
  if ($0 == "-- PostgreSQL database dump") is_pg_dump = in_preamble = lacks_end = 1
  else if ($0 == "-- PostgreSQL database dump complete") in_preamble = lacks_end = 0
  else if (sub(/^-- Dumped by the role /, "")) owner = dumping_role = $0
  else if (/^-- (Data for )?Name: /) {
    in_preamble = 0
    sub(/; Tablespace: .*/, "")
    owner = sub(/.*; Owner: /, "") && $0 != "-" ? $0 : dumping_role
  }
}

in_rows { print; if ($0 ~ /^\\\.\r?$/) in_rows = 0; next }

{ is_start = closer == "" && !in_statement }

is_start && /^--/ { print; read_comment(); next }

# Another connection would be outside of the transaction.
is_start && /^\\(c|connect) / {
  if (database != "" && database != $0) refuse("the dump has several databases, but an app's dump must have one")
  database = $0
  print ""
  next
}

is_start && /^\\/ {
  print (/^\\(un)?restrict / && !ENVIRON["HAS_RESTRICT"]) ? "" : $0
  in_rows = tolower($0) ~ /^\\copy .*from stdin/
  next
}

{
  semicolons = 0
  scan($0)
  # A name may contain line breaks.
  for (breaks = ""; closer == "\"" && length(breaks) < 100 && (getline more) > 0; breaks = breaks "\n") {
    scan(more)
    $0 = $0 "\n" more
  }
  line = $0

  if (is_start && (in_statement || semicolons)) {
    has_statements = 1
    upper = toupper(substr($0, 1, 300))
    if (upper !~ /^INSERT / && semicolons == (in_statement ? 0 : 1)) adapt_statement()
    if (upper ~ /^[ \t]*CREATE /) has_definitions = 1

    # A script that drops or renames tables expects to find them.
    if (!is_left_out && upper ~ /^[ \t]*(DROP |ALTER .* RENAME TO )/ && upper !~ /DROP .*IF EXISTS/ && !is_pg_dump) printf "" > "is-script"
    if (!is_left_out) note_object()
  }

  print is_left_out ? breaks : line
  if (closer == "" && !in_statement) is_left_out = 0
  if (closer == "" && tolower($0) ~ /^(copy .*|[ \t)]*)from stdin/) in_rows = 1
}

END {
  if (is_refused) exit 1
  if (lacks_end) refuse("the dump is not complete: its last line is missing")
  if (in_rows) refuse("the dump is not complete: it ends in the rows of a table")
  if (closer != "") refuse("the dump is not complete, or not SQL: it ends in a string or a comment")
  if (!has_statements) refuse("the dump is empty: it has no statements")
  if (ENVIRON["REPLACE"] && !has_definitions && !is_pg_dump) refuse("the file creates nothing, so it cannot replace the database")
}
