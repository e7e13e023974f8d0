#!/bin/sh
# Arguments: a lock file, the seconds to wait for it, and the command that pushes one file.
#
# Two servers that push the same file write into the same temporary file of pgBackRest, and the second one
# truncates it. The first can then rename a damaged file.
lock=$1 seconds=$2
shift 2
exec 9>>"$lock"
flock -E 75 -w "$seconds" 9
# Any other error means that the storage has no locks.
if [ $? = 75 ]; then
    # The holder has exceeded its time limit, so its host has failed. The next attempt locks a new file.
    rm -f -- "$lock"
    exit 75
fi
"$@" 9>&- || exit
# Nothing writes a file that is in the archive, so its lock is no longer needed.
rm -f -- "$lock" || true
