suite: etcd-members
about: etcd stays linearizable while its members are replaced
runs:
  - name: etcd
    target:
      type: command
      options:
        install: apt-get install etcd-server etcd-client curl
        vary: { snapshot: [100000, 50] }
        env:
          ETCD_NAME: "{{node.id}}"
          ETCD_DATA_DIR: "{{data_dir}}/etcd"
          ETCD_SNAPSHOT_COUNT: "{{vary.snapshot}}"
          ETCD_LISTEN_CLIENT_URLS: "http://{{node.addr}}"
          ETCD_ADVERTISE_CLIENT_URLS: "http://{{node.addr}}"
          ETCD_LISTEN_PEER_URLS: "http://{{node.host}}:2380"
          ETCD_INITIAL_ADVERTISE_PEER_URLS: "http://{{node.host}}:2380"
        command: [etcd, --initial-cluster, "{{cluster:$id=http://$host:2380}}"]
        status: ["{{suite.dir}}/ctl.sh", "{{node.addr}}", status]
        members:
          add: [etcdctl, --endpoints, "{{node.addr}}", member, add, "{{member.id}}", --peer-urls, "http://{{member.host}}:2380"]
          remove: ["{{suite.dir}}/ctl.sh", "{{node.addr}}", remove, "{{member.host}}"]
          join: [etcd, --initial-cluster-state, existing, --initial-cluster, "{{members:$id=http://$host:2380}}"]
          add_first: true
        client:
          adapter: [python3, "{{suite.dir}}/client.py"]
          env: { PYTHONPATH: "{{suite.dir}}/../models" }
          operations: [read, write, cas]
    workload: register
    nodes: 3
    nemesis:
      - auto
      - { type: command, name: move-leader, impact: routine, nodes: leader, inject: ["{{suite.dir}}/ctl.sh", "{{node.addr}}", move-leader] }
      - { type: command, name: defragment, impact: routine, inject: [etcdctl, --endpoints, "{{node.addr}}", defrag] }
