# Clients update events of Xandikos with If-Match. There are no faults. See README.md.
suite: xandikos-if-match
about: Xandikos accepts two concurrent writes with the same If-Match

defaults:
  target:
    type: command
    options: &options
      version: [python3, -c, "from importlib.metadata import version; print('Xandikos', version('xandikos'))"]
      install: pip install xandikos==0.4.11
      command: [python3, "{{suite.dir}}/server.py", serve, --defaults, -l, "{{node.host}}", -p, "{{node.port}}",
                -d, "{{data_dir}}/dav", --state-dir, "{{data_dir}}/state"]
      env: { XANDIKOS_FIX: "0" }
      client:
        http:
          headers: { Content-Type: text/calendar }
          resource:
            path: "/user/calendars/calendar/{{id}}.ics"
            body: "BEGIN:VCALENDAR\r\nVERSION:2.0\r\nPRODID:test\r\nBEGIN:VEVENT\r\nUID:{{id}}\r\nSUMMARY:{{value}}\r\n\
              DTSTAMP:20260101T000000Z\r\nDTSTART:20260101T090000Z\r\nEND:VEVENT\r\nEND:VCALENDAR\r\n"
            require: [update-if-match]
            except: [list, delete, delete-if-match, put-if-absent, read-if-changed]
  workload: { type: resource, favor: [update-if-match], errors: gap }
  nodes: 1
  clients: 16
  rate: 1000
  time: 40s
  timeout: 10s
  ready: 60s
  nemesis: []

runs:
  - name: concurrent-updates
    expect: [not-linearizable]
    finding:
      source: found by Tribunal, not yet confirmed by its authors
      says: "{version}: two concurrent writes with the same If-Match both succeed, and one of them is lost."

  # Control: the same load, but a write holds a lock from the check of its ETag until its commit.
  - name: control-patched
    target:
      type: command
      options: { <<: *options, env: { XANDIKOS_FIX: "1" } }
    expect: valid
