#!/bin/bash
# Usage: ctl.sh ADDRESS status | remove HOST | move-leader
# etcd identifies its members by numbers, which these commands look up.
set -euo pipefail
address=$1

ctl() { etcdctl --endpoints "$address" "$@"; }
number() { [[ $answer =~ \"$1\":\"([0-9]+) ]] && echo "${BASH_REMATCH[1]}" || echo 0; }

case $2 in
  status)
    answer=$(curl -fsSm2 -d '{}' "http://$address/v3/"{maintenance/status,cluster/member/list})
    role=follower
    [ "$(number member_id)" != "$(number leader)" ] || role=leader
    # A member has no name until it has started, so list the URLs.
    members=$(grep -o '"http://[^"]*:2380"' <<<"$answer" | paste -sd,)
    echo "{\"role\": \"$role\", \"applied\": $(number raftAppliedIndex), \"members\": [$members]}"
    ;;
  remove) ctl member remove "$(ctl member list | grep -F "//$3:2380" | cut -d, -f1)" ;;
  move-leader)
    own=$(ctl endpoint status | cut -d, -f2 | tr -d ' ')
    ctl move-leader "$(ctl member list | cut -d, -f1 | grep -vx "$own" | shuf -n1)"
    ;;
esac
