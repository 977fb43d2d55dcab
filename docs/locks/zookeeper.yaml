# kazoo's lock on three ZooKeeper nodes, with default timers. docs/how-to/lock-library.md explains it.
suite: zookeeper-lock
runs:
  - name: kazoo
    target:
      type: command
      options:
        command: [java, -Xmx128m, -XX:TieredStopAtLevel=1, -cp, "/usr/share/java/zookeeper.jar:/usr/share/java/slf4j-simple.jar",
                  org.apache.zookeeper.server.quorum.QuorumPeerMain, zoo.cfg]
        files:
          myid: "{{node.index}}"
          zoo.cfg: |
            dataDir={{data_dir}}
            clientPort={{node.port}}
            initLimit=10
            syncLimit=5
            admin.enableServer=false
            server.1={{peer.n1.host}}:2888:3888
            server.2={{peer.n2.host}}:2888:3888
            server.3={{peer.n3.host}}:2888:3888
        durable_setup: true
        client:
          adapter: [python3, "{{suite.dir}}/zookeeper.py"]
          operations: [try-acquire, renew, release]
    workload: { type: mutex, held_until: session }
    nodes: 3
    fabric: switch
    nemesis: auto
