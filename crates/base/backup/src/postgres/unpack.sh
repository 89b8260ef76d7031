# Turns the file `dump` into plain SQL in UTF-8 or its own encoding, an archive of pg_dump, or a folder of pg_dump.
# Only the programs that the images of all releases have may be taken for granted: gzip, tar, iconv and perl.

refuse() {
  printf '%s\n' "$@" >&2
  exit 1
}

# Prints bytes of the dump in hexadecimal. Takes the offset and the length.
bytes_at() { od -An -tx1 -j "$1" -N "$2" dump 2>/dev/null | tr -d ' \n' || true; }
is_tar() { [ "$(bytes_at 257 5)" = 7573746172 ]; }
# The tar format of pg_dump. Unpacked, it is no valid folder if it has large objects of PostgreSQL 17.
is_tar_format() { is_tar && [ "$(tar --list --file=dump 2>&1 | sed -n '1p; $p')" = $'toc.dat\nrestore.sql' ]; }
is_archive() { [ -d dump ] || is_tar_format || [ "$(bytes_at 0 5)" = 5047444d50 ]; }
# Returns whether a line at the beginning of the dump matches.
begins_with() { LC_ALL=C grep -qaE -e "$1" <(head -c 2000 dump); }

# The copy in a cluster's backup has a line of JSON before the archive.
is_stored_copy() { [ "$(bytes_at "$(head -n 1 dump | wc -c)" 5)" = 5047444d50 ]; }

# Replaces the dump with the output of a command that reads the dump.
filter() { "$@" <dump >filtered && mv filtered dump; }

decompress() {
  command -v "$1" >/dev/null ||
    refuse "the dump is packed with $1, which the database's image lacks" \
      "Unpack it on your computer: $1 -dc FILE | flynn pg restore"
  filter "$1" -dc || refuse "the dump is damaged or not complete: $1 cannot unpack it"
}

bunzip() {
  filter perl -MIO::Uncompress::Bunzip2=bunzip2 -e 'bunzip2("-", "-", MultiStream => 1, Transparent => 0, Strict => 1)
    or exit 1' || refuse "the dump is damaged or not complete: bzip2 cannot unpack it"
}

# A dump has no subfolders, so only the last part of each name counts.
extract_zip() {
  perl -MIO::Uncompress::Unzip -e '
    my $zip = IO::Uncompress::Unzip->new("dump", Transparent => 0, Strict => 1) or exit 1;
    my $status;
    do {
      my $path = $zip->getHeaderInfo->{Name};
      if ($path !~ m{[/\\]$|^__MACOSX/}) {
        my $name = "members/" . ($path =~ s{.*[/\\]}{}sr);
        die "two files have the name of $path\n" if -e $name;
        open(my $file, ">", $name) or die "$path: $!\n";
        while (($status = $zip->read(my $block, 65536)) > 0) { print $file $block or die "$path: $!\n" }
        close($file) && $status == 0 or exit 1;
      }
    } while (($status = $zip->nextStream) > 0);
    exit($status < 0)' && LC_ALL=C grep -qa $'PK\x05\x06' <(tail -c 70000 dump)
}

extract_tar() { tar --extract --no-same-owner --file=dump --directory=members; }

# Replaces a tar or zip file with the one dump that it holds.
extract() {
  rm -rf members
  mkdir members
  "extract_$1" || refuse "the dump is damaged or not complete: the $1 file cannot be unpacked"
  rm dump
  # macOS adds files with attributes.
  find members \( -name '._*' -o -name .DS_Store -o -type l \) ! -type d -delete

  local files
  mapfile -d '' files < <(find members -type f -name toc.dat -print0)
  if [ ${#files[@]} = 1 ]; then
    mv "${files[0]%/toc.dat}" dump
    # pg_restore takes the end of a truncated file for the end of the table.
    find dump -name '*.gz' -exec gzip --test {} + || refuse "the dump is damaged or not complete"
    return
  fi

  mapfile -d '' files < <(find members -type f -print0)
  if [ -n "$(find members -name PG_VERSION)" ]; then
    refuse "this is a copy of a server's data directory, not a dump" "$DUMP_ONE_DATABASE"
  elif [ ${#files[@]} != 1 ]; then
    refuse "the $1 file holds ${#files[@]} files, not one dump" "Unpack it, and restore the dump of one database."
  fi
  mv "${files[0]}" dump
}

unpack() {
  for _ in 1 2 3 4; do
    if [ -d dump ]; then return; fi
    case $(bytes_at 0 6) in
      1f8b*) decompress gzip ;;
      425a683*) bunzip ;;
      fd377a585a00) decompress xz ;;
      28b52ffd* | 502a4d18*) decompress zstd ;;
      04224d18*) decompress lz4 ;;
      504b0304*) extract zip ;;
      7b22*) if is_stored_copy; then filter tail -n +2; else return 0; fi ;;
      377abcaf271c) refuse "the dump is packed with 7-Zip" "Unpack it on your computer, and restore the result." ;;
      526172211a07) refuse "the dump is packed with RAR" "Unpack it on your computer, and restore the result." ;;
      *) if is_tar && ! is_tar_format; then extract tar; else return 0; fi ;;
    esac
  done
}

DUMP_ONE_DATABASE="Dump one database with pg_dump, and restore that: pg_dump --format=custom --file=FILE DATABASE"
WITHOUT_POWERSHELL="Dump again with pg_dump --file=FILE instead of >, and restore with flynn pg restore -f FILE."

# PowerShell reads a program's output in the console's code page. If the text is UTF-8 again when it is written in such a
# code page, each of its special characters has become two or three wrong ones.
is_garbled() {
  LC_ALL=C grep -qaP '[\x80-\xff]' dump || return 1
  for page in CP437 CP850 CP852 CP866 CP1252; do
    if iconv -f UTF-8 -t $page dump 2>/dev/null | iconv -f UTF-8 -t UTF-16 >/dev/null 2>&1; then return 0; fi
  done
  return 1
}

# Undoes what editors and shells of Windows do to text.
decode() {
  local has_mark=true
  case $(bytes_at 0 3) in
    fffe* | feff*) filter iconv -f UTF-16 -t UTF-8 || refuse "the dump is damaged or not complete: it is not valid UTF-16" ;;
    efbbbf) filter tail -c +4 ;;
    *) has_mark=false ;;
  esac

  if $has_mark; then
    if is_archive; then
      refuse "the dump is damaged: it was saved as text, as PowerShell does with >" "$WITHOUT_POWERSHELL"
    elif begins_with '^-- PostgreSQL database dump' && is_garbled; then
      refuse "the dump is damaged: PowerShell has garbled its special characters" "$WITHOUT_POWERSHELL"
    fi
    filter env LC_ALL=C sed "1,30s/^SET client_encoding = '[A-Z0-9_]*';/SET client_encoding = 'UTF8';/"
  fi

  # pg_dump ends no line of its own with a carriage return, so the lines in strings have got one too.
  if ! is_archive && begins_with $'^-- PostgreSQL database dump\r$'; then
    filter env LC_ALL=C sed 's/\r$//'
  fi
}

check_kind() {
  local start
  start=$(head -c 200 dump | tr -d '\0' | LC_ALL=C tr -s ' \t\r\n' ' ')
  case ${start# } in
    '') [ "$(stat -c %s dump)" -gt 200 ] || refuse "the dump is empty" ;;
    REDIS[0-9]* | VALKEY[0-9]*) refuse "this is a dump of Redis, not of PostgreSQL" "Use flynn redis restore." ;;
    $'\x6d\xe2\x99\x81'*) refuse "this is a dump of MongoDB, not of PostgreSQL" "Use flynn mongodb restore." ;;
    'SQLite format 3'* | 'PRAGMA '*) refuse "this is from SQLite, not from PostgreSQL" "Convert it, for example with pgloader." ;;
    age-encryption.org* | '-----BEGIN '* | Salted__*) refuse "the file is encrypted" "Decrypt it, and restore the result." ;;
    'version https://git-lfs'*) refuse "this is a pointer of Git LFS, not a dump" "Fetch the dump with git lfs pull." ;;
    '<'*) refuse "this is HTML or XML, not a dump" "A download may have saved an error page. It begins: $start" ;;
    '{'* | '['*) refuse "this is JSON, not a dump" "A download may have saved an error message. It begins: $start" ;;
  esac

  if begins_with '^-- PostgreSQL database cluster dump'; then
    refuse "this is a dump of a whole server, from pg_dumpall" "$DUMP_ONE_DATABASE"
  elif begins_with '^-- (MySQL|MariaDB|phpMyAdmin SQL) [Dd]ump|^/\*M?![0-9]{5}'; then
    refuse "this is a dump of MySQL, not of PostgreSQL" "Use flynn mysql restore, or convert it, for example with pgloader."
  elif LC_ALL=C grep -qaP '\x00' dump; then
    # psql would skip the rest of such a line.
    refuse "the file is damaged, or not a dump: it is neither SQL nor an archive of pg_dump"
  fi
}

