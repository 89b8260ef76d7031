# Creates a database in the directory $1. Unlike mariadb-install-db, it adds time zones, which Django needs, and leaves
# out the help texts and the schema `sys`, which apps cannot read.
set -euo pipefail

{
  echo "CREATE DATABASE mysql;"
  echo "USE mysql;"
  echo "SET @auth_root_socket = 'nobody';"
  cat /usr/share/mariadb/mariadb_{system_tables,performance_tables,system_tables_data}.sql
  mariadb-tzinfo-to-sql --skip-write-binlog /usr/share/zoneinfo 2>/dev/null
  cat <<'SQL'
CREATE DATABASE flynn;
CREATE TABLE flynn.generation (id INT PRIMARY KEY, generation BIGINT UNSIGNED NOT NULL);
INSERT INTO flynn.generation VALUES (1, 0);
CREATE TABLE flynn.tenants (user CHAR(32) PRIMARY KEY, db CHAR(32) NOT NULL UNIQUE, limits TEXT NOT NULL) CHARSET ascii;
DELETE FROM mysql.proxies_priv;
FLUSH PRIVILEGES;
CREATE USER manager@localhost IDENTIFIED VIA unix_socket AS 'root';
GRANT ALL ON *.* TO manager@localhost WITH GRANT OPTION;
REVOKE READ_ONLY ADMIN ON *.* FROM manager@localhost;
CREATE USER dumper@localhost IDENTIFIED VIA unix_socket AS 'nobody';
GRANT SELECT, SHOW VIEW, TRIGGER, EXECUTE ON *.* TO dumper@localhost;
SQL
} >"$1.sql"

# The server replaces the shell, so that it ends when the peer cancels this script.
exec <"$1.sql"
rm "$1.sql"
exec mariadbd --no-defaults --bootstrap --datadir="$1" --log-warnings=0 --innodb-buffer-pool-size=32M
