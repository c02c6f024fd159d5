#!/bin/sh
# Responds to one HTTP request, and prints it to the container's log, which is descriptor 3.

read -r method target _ || exit
request="request $method $target"
headers=
while read -r name value && [ -n "${name%?}" ]; do
    headers="$headers$request $name ${value%?}
"
done
printf %s "$headers" | awk '{ $4 = tolower($4); print }' >&3

location=
case $target in
/status/*) code=${target#/status/} ;;
/from/*\?*) code=302 location=${target#*\?} ;;
*missing*) code=404 ;;
*) code=200 ;;
esac
[ "$target" != /hook ] || echo "HTTP hook" >>/state/trace
printf 'HTTP/1.1 %s Status\r\nConnection: close\r\nContent-Length: 0\r\n' "$code"
[ -z "$location" ] || printf 'Location: %s\r\n' "$location"
printf '\r\n'
