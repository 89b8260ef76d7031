# Passes the output of pg_dumpall on. After each table, adds a statement that fails unless the table has all of its rows.
{ print }
table != "" && $0 == "\\." {
  # The table of an extension also has the extension's own rows.
  printf "SELECT ('only ' || count(*) || ' of %.0f rows came back')::int FROM ONLY %s HAVING count(*) < %.0f;\n", rows, table, rows
  table = ""
}
table != "" { rows++; next }
/^-- Data for Name: / { heading = NR }
NR == heading + 3 && match($0, /^COPY ("[^"]*"|[^ "])+/) { table = substr($0, 6, RLENGTH - 5); rows = 0 }
/^-- PostgreSQL database cluster dump complete$/ { trailer = NR }
END { if (!trailer || NR > trailer + 2) { print "error: the dump is not complete" >"/dev/stderr"; exit 1 } }
