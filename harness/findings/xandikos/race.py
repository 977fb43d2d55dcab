#!/usr/bin/env python3
"""Sends concurrent writes with the same If-Match to Xandikos, and counts how many of them succeed.

Usage: race.py HOST:PORT
"""

import sys
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from http.client import HTTPConnection

ROUNDS = 200
WRITERS = 4
# Xandikos compares the old event with the new one between its check and its lock, so a large event widens the race.
ATTENDEES = "".join(f"ATTENDEE:mailto:{number}@example.invalid\r\n" for number in range(100))
address = sys.argv[1]


def write(name: str, headers: dict[str, str]) -> tuple[int, str]:
    with closing(HTTPConnection(address, timeout=30)) as connection:
        event = (
            f"BEGIN:VCALENDAR\r\nVERSION:2.0\r\nPRODID:test\r\nBEGIN:VEVENT\r\nUID:race\r\nSUMMARY:{name}\r\n"
            f"{ATTENDEES}DTSTAMP:20260101T000000Z\r\nDTSTART:20260101T090000Z\r\nEND:VEVENT\r\nEND:VCALENDAR\r\n"
        )
        connection.request("PUT", "/user/calendars/calendar/race.ics", event, {"Content-Type": "text/calendar", **headers})
        response = connection.getresponse()
        response.read()
        return response.status, response.getheader("ETag", "")


counts: Counter[int] = Counter()
with ThreadPoolExecutor(WRITERS) as pool:
    for number in range(ROUNDS):
        status, etag = write(f"round {number}", {})
        if status not in (201, 204):
            sys.exit(f"cannot write the event: status {status}")
        writes = [pool.submit(write, f"round {number} writer {writer}", {"If-Match": etag}) for writer in range(WRITERS)]
        counts[sum(future.result()[0] == 204 for future in writes)] += 1
for successes, count in sorted(counts.items()):
    print(f"{successes} of {WRITERS} writes succeeded: {count} of {ROUNDS} rounds")
