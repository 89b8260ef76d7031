# Loads a dump of a tenant from standard input into an empty tenant, and leaves out what belongs to the server.
set -eo pipefail

# The list of contents needs a file, which is unlinked at once so that it goes with the process.
file=$(mktemp)
exec 3<>"$file"
rm "$file"
cat >&3
dump=/dev/fd/3

entry='^[0-9]+; [0-9]+ [0-9]+'
servers="$entry (COMMENT - EXTENSION|(COMMENT - SCHEMA|SCHEMA -) public) "
policies="$entry (POLICY|COMMENT .* POLICY .* ON) "
list=$(pg_restore --list $dump)

grep -avE "$servers|$policies" <<<"$list" |
  pg_restore --use-list=/dev/stdin --jobs=2 --exit-on-error --no-owner --no-acl --dbname="$PGDATABASE" $dump
grep -qaE "$policies" <<<"$list" || exit 0

# Policies name their roles. The former role is the owner of the dumped database, which every dump has.
FORMER_ROLE=$(pg_restore --list --create $dump | LC_ALL=C sed -nE "s/$entry DATABASE - [^ ]+ //p")
ROLES=$(psql -XAtc 'SELECT rolname FROM pg_roles')
export FORMER_ROLE ROLES

# Any other role could not connect to the database, so its policies had no effect. If this server lacks such a role, the
# superuser stands in, whom no policy binds.
rename_roles() {
  perl -0777 -pe '
    my %exists = map { $_ => 1 } split /\n/, $ENV{ROLES};
    my $name = qr/(?:"[^"]*")+|[a-z0-9_]+/;
    my $rename = sub {
      my $role = $_[0] =~ s/^"|"$//gr;
      $role eq $ENV{FORMER_ROLE} ? "CURRENT_USER" : $exists{$role} ? $_[0] : "postgres";
    };
    s{^(CREATE POLICY $name ON $name\.$name(?: AS RESTRICTIVE)?(?: FOR [A-Z]+)? TO )((?:$name)(?:, (?:$name))*)}{
      my ($head, $roles) = ($1, $2);
      $head . ($roles =~ s/($name)/$rename->("$1")/ger);
    }gme;
    s/^\\restrict (\w+)$//m and do { my $key = $1; s/^\\unrestrict $key$//m }'
}

# psql gets the SQL as one value in base64 and never reads it, because a dump could abuse the commands of psql.
grep -aE "$policies" <<<"$list" | pg_restore --use-list=/dev/stdin --no-owner --file=- $dump | rename_roles | base64 --wrap=0 |
  psql -X --quiet --set=ON_ERROR_STOP=1 --set=SHOW_CONTEXT=never --single-transaction \
    --command='CREATE TEMP TABLE flynn_policies (script text)' \
    --command='COPY flynn_policies FROM STDIN' \
    --command="DO \$\$
      DECLARE
        script bytea := (SELECT decode(script, 'base64') FROM flynn_policies);
      BEGIN
        EXECUTE convert_from(script, substring(encode(script, 'escape') FROM 'SET client_encoding = ''(\w+)'''));
      END \$\$"
