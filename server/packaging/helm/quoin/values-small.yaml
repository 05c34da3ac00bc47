# A preset for up to about 100,000 keys and 100 MiB of values: helm install -f values-small.yaml
manageSpace: true
flags:
  quota-backend-bytes: 268435456
  wal-kept-bytes: 67108864
resources:
  requests: {cpu: 50m, memory: 256Mi}
  limits: {memory: 256Mi}
# Three quotas and the log, twice: a member that repairs itself keeps its damaged files.
persistence: {size: 2Gi}
backup: {size: 4Gi}
jobs:
  resources:
    requests: {cpu: 10m, memory: 64Mi}
