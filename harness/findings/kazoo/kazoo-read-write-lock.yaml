suite: kazoo-read-write-lock
about: whether kazoo's read-write lock wakes its waiters
runs:
  - name: mutex
    target:
      type: command
      options:
        command: [java, -Xmx128m, -XX:TieredStopAtLevel=1, -cp, "/usr/share/java/zookeeper.jar:/usr/share/java/slf4j-simple.jar",
                  org.apache.zookeeper.server.ZooKeeperServerMain, zoo.cfg]
        files:
          zoo.cfg: |
            dataDir={{data_dir}}
            preAllocSize=1024
            clientPortAddress={{node.host}}
            clientPort={{node.port}}
            admin.enableServer=false
        durable_setup: true
        client:
          adapter: [python3, "{{suite.dir}}/read_write_lock.py"]
          env: { PYTHONPATH: "{{suite.dir}}/../../../docs/models" }
          operations: [try-acquire, renew, release]
          supports: [share, wait, readers]
    nodes: 1
    workload: { type: mutex, held_until: session, liveness: { wake_within: 3s } }
    nemesis: auto
