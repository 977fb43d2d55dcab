# Redlock on five independent Redis servers grants a lock to two clients at once if the clocks of three jump,
# or if three restart empty. The lock's keys then expire or vanish while their owner's lease is still valid.
#
# M. Kleppmann, "How to do distributed locking" (2016), against S. Sanfilippo, "Is Redlock safe?". Locks last
# 3 s. Only holds that overlap within Redlock's own validity time (the duration minus the acquisition time and
# drift) are reported, so a slow client cannot cause this finding.
suite: redis-redlock
about: Redlock grants a lock twice when clocks jump or instances forget

defaults:
  nodes: 5
  clients: 5
  time: 10s
  timeout: 2s
  workload:
    { type: mutex, locks: 1, hold: 200ms..600ms, rest: 300ms..600ms, renew_share: 0, reenter_share: 0,
      try_share: 0, stranger_share: 0, long_share: 0, abandon_share: 0 }
  target: { type: redis, options: { mode: redlock, lock_ttl: 3s } }

runs:
  - name: three-clocks-jump
    nemesis:
      faults: [{ type: clock-jump, nodes: majority, by: 10s }]
      quiet: 700ms..1200ms
      hold: 700ms..1200ms
    expect: [double-hold]
    finding:
      source: Kleppmann (2016)
      says: >-
        {version}: Redlock grants a lock to two clients at once when the clocks of three of five
        instances jump ahead by 10 s: there the keys run out, and the next client finds a majority.

  - name: three-restart-empty
    # Held long enough for the instances to restart before the lock is released.
    workload:
      { type: mutex, locks: 1, hold: 1900ms..2300ms, renew_share: 0, reenter_share: 0, try_share: 0,
        stranger_share: 0, long_share: 0, abandon_share: 0 }
    nemesis:
      faults: [{ type: kill, nodes: majority }]
      quiet: 700ms..1200ms
      hold: 50ms..150ms
    expect: [double-hold]
    finding:
      source: Kleppmann (2016)
      says: >-
        {version}: Redlock grants a lock to two clients at once when three of five instances, which
        keep nothing on disk, are restarted while it is held.

  # Control: no fault, and no lock is held twice.
  - name: control-no-fault
    nemesis: none
    expect: valid
