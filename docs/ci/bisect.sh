#!/bin/sh
# For `git bisect run sh bisect.sh FAILURE [BUILD COMMAND...]`. Exit code 125 skips a commit.
[ -f "$1" ] || { echo "usage: bisect.sh FAILURE [BUILD COMMAND...]" >&2; exit 255; }
failure=$1
shift
"$@"
case $? in
0) ;;
126 | 127) exit 255 ;;
*) exit 125 ;;
esac
output=$(NO_COLOR=1 tribunal replay "$failure")
code=$?
printf '%s\n' "$output"
case "$code $output" in
[01]" FIXED"*) exit 0 ;;
"1 STILL FAILS"*) exit 1 ;;
12[67]* | 130*) exit 255 ;;
*) exit 125 ;;
esac
