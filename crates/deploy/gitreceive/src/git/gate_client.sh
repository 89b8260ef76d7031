#!/bin/bash
# Connects standard input and output to HOST PORT through the gate, for ssh and for git's own protocol.
set -euo pipefail
[[ $2 =~ ^[1-9][0-9]*$ ]]
exec 3<>"/dev/tcp/127.0.0.1/$FLYNN_GATE_PORT"
printf -v port '\\x%02x' $(($2 >> 8 & 255)) $(($2 & 255))
printf '\4\1%b\0\0\0\1\0%s\0' "$port" "$1" >&3
dd bs=1 count=8 of=/dev/null status=none <&3
# This process may last until the gate closes, and the caller of git waits for the end of standard error.
cat <&3 2>/dev/null &
exec cat >&3
