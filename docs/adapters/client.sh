#!/bin/bash
# An adapter: talks to the server of docs/tutorial. Reads and writes one JSON object per line.
# Needs curl. It is slow, because it starts curl for each operation.
field() { # A string or number from a flat JSON object.
  local pattern="\"$1\":\"?([^],}\"]*)"
  [[ $line =~ $pattern ]] && echo "${BASH_REMATCH[1]}"
}
answer() { echo "{\"id\":$(field id),\"type\":$1}"; }

while IFS= read -r line; do
  case "$(field type)" in
    open) addr=$(field addr) patience=$(field timeout_ms) && answer '"ok"' && continue ;;
    close) answer '"ok"' && continue ;;
  esac
  f=$(field f) key=$(field key)
  case "$f" in
    read) call=(-X GET) ;;
    write) call=(-X PUT --data "$(field value)") ;;
    cas)
      pattern='"value":\[([^,]*),([^]]*)\]'
      [[ $line =~ $pattern ]]
      call=(-X POST --data "${BASH_REMATCH[1]} ${BASH_REMATCH[2]}") ;;
    *) answer '"fail","error":"not-supported"' && continue ;;
  esac
  seconds=$(printf '%d.%03d' $((patience / 1000)) $((patience % 1000)))
  reply=$(curl -s --noproxy '*' --max-time "$seconds" -w '\n%{http_code}' "${call[@]}" "http://$addr/$key")
  code=$? status=${reply##*$'\n'} text=${reply%$'\n'*}
  case "$code $status $f" in
    "0 200 read") # Only numbers are valid values.
      if [[ $text =~ ^(-?[0-9]+)[[:space:]]*$ ]]; then answer "\"ok\",\"value\":${BASH_REMATCH[1]}"
      else answer '"info","error":"bad-answer"'; fi ;;
    "0 404 read") answer '"ok","value":null' ;;
    "0 200 "*) answer '"ok"' ;;
    "0 409 "*) answer '"fail","error":"precondition-failed"' ;;
    "7 "*) answer '"fail","error":"refused"' ;; # curl could not connect: nothing was sent.
    *) answer "\"info\",\"error\":\"curl $code, status $status\"" ;; # The request may have arrived.
  esac
done
