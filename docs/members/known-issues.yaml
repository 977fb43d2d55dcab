# A member can panic if it is asked for its status while it is being removed.
issues:
  - &panic
    signature: crash-log/crash[failed to find local ID]/register/command
    ticket: etcd#21966
    owner: etcd
    expires: 2030-12-31
  - <<: *panic
    signature: crash-log/unexpected-exit[failed to find local ID]/register/command
