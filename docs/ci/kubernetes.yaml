# Searches every night with new seeds: pod i is shard i + 1 of 8, and all pods share a volume with the
# corpus. After the last one, run this in any pod that mounts the volume:
#   tribunal report merge /runs/JOB_UID --html /runs/JOB_UID/index.html
# The image is that of the release's Dockerfile (docs/how-to/install.md), with your project and its servers added.
apiVersion: batch/v1
kind: CronJob
metadata:
  name: tribunal
spec:
  schedule: "17 2 * * *"
  jobTemplate:
    spec:
      completionMode: Indexed
      completions: 8
      parallelism: 8
      # Kubernetes (1.29 or newer) does not retry a shard that fails, and lets the others go on.
      backoffLimitPerIndex: 0
      template:
        spec:
          restartPolicy: Never
          containers:
            - name: tribunal
              image: registry.example/tribunal:latest
              command: [sh, -ec]
              args:
                - |
                  shard=$((JOB_COMPLETION_INDEX + 1))
                  out=/runs/$JOB_UID/$shard
                  # New failures must outlive the pod, so their folder is a copy on the volume.
                  mkdir -p "$out/suite.failures"
                  [ ! -d tribunal/suite.failures ] || cp -R tribunal/suite.failures "$out"
                  # `env` undoes the effect of `&` on signals, which the nodes would inherit.
                  env --default-signal \
                    tribunal search tribunal/suite.yaml --for 1h --keep-going --corpus /corpus --shard "$shard/8" --seed-corpus "$out/suite.failures" --out /tmp/runs &
                  # If the pod is stopped, the search ends early, and its results are still kept.
                  trap 'kill $! 2>/dev/null || true' TERM
                  while wait $!; status=$?; kill -0 $! 2>/dev/null; do :; done
                  # The volume gets no data and no core dumps of nodes, which may contain secrets.
                  tribunal report artifacts /tmp/runs --small "$out" --full "$out"
                  exit "$status"
              # Each job has a directory of its own, so that the results of earlier jobs do not count.
              env:
                - name: JOB_UID
                  valueFrom: { fieldRef: { fieldPath: "metadata.labels['batch.kubernetes.io/controller-uid']" } }
              volumeMounts:
                - { name: runs, mountPath: /runs, subPath: runs }
                - { name: runs, mountPath: /corpus, subPath: corpus }
          volumes:
            - name: runs
              persistentVolumeClaim:
                claimName: tribunal-runs
