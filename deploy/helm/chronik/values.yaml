# docs/deploy/kubernetes.md describes the tasks. values.schema.json refuses unknown keys.

# The number of nodes. One or two do not survive a failure.
replicas: 3

image:
  repository: chronik
  tag: ""  # the chart's appVersion by default
  pullPolicy: IfNotPresent
  pullSecrets: []  # names of secrets

# The volume of each pod. To change the size later, see "Grow the volumes" in the manual.
storage:
  size: 20Gi
  className: ""  # the cluster's default
  # A second volume for the write-ahead log. To add or remove it later, see "A volume for the WAL".
  wal:
    size: ""  # such as 2Gi; empty for none
    className: ""  # that of the first volume
    use: true  # false moves the log back to the first volume

# A node sizes its buffers by the memory limit, and uses the rest as page cache.
resources:
  requests: {cpu: 500m, memory: 2Gi}
  limits: {memory: 2Gi}

# Configuration keys of the nodes, such as num.partitions: 6. `helm upgrade` refuses an unknown key.
# Passwords and other secrets reach the pods through a Secret. To use one of your own, see env.
# To replace a lost cluster, set restore.await: true, so that clients wait for `chronik restore`.
config: {}
env: []  # further variables, as in a container

# Topics, ACLs, quotas and schemas in the format of `chronik apply`: a map, or the text of a file
# (--set-file apply=cluster.yaml). A change of it restarts no pod, and nothing is deleted.
apply: null

tls:
  # A secret with tls.crt, tls.key and ca.crt. With it, all ports use TLS.
  secret: ""
  # The issuer from which cert-manager fills that secret: {name: …, kind: ClusterIssuer}.
  issuerRef: {}
  # TLS between nodes. Upgrade a running cluster to prefer first, then to required.
  cluster: required

auth:
  # A secret with the first user's password in the key "password". With it, clients log in and
  # need permissions. It needs tls.secret, and creates the user only in a new cluster.
  secret: ""
  user: admin

clients:
  # The port whose protocol follows from tls.secret and auth.secret: 9092 or 9093.
  port: 9092
  # While clients move to that port, the other one stays open without a login: plaintext or tls.
  # See "Secure a running cluster" in the manual.
  old: ""
  # The names that nodes give to clients: services, whose addresses never change, or pods. The
  # default is services, but pods with tls.secret, whose certificate may lack the other names.
  names: ""

# A listener for clients outside of Kubernetes, with a service for each pod.
external:
  type: ""  # NodePort or LoadBalancer
  # The name that clients connect to. {id} stands for the pod's number; load balancers need it.
  host: ""
  firstNodePort: 30090  # of pod 0; pod 1 has the next one
  annotations: {}  # of the services, also with {id}
  sourceRanges: []  # the networks that load balancers admit
  anonymous: false  # allows external access without auth.secret

bucket:
  url: ""  # s3://NAME/PREFIX or abfss://CONTAINER@ACCOUNT.dfs.core.windows.net/PREFIX
  endpoint: ""  # of a store that is not AWS or Azure
  region: ""
  # A secret with AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or for Azure with AZURE_STORAGE_KEY
  # or AZURE_STORAGE_SAS_TOKEN. To use the role of the service account instead, set
  # bucket.credentials: instance in config.
  secret: ""

schemaRegistry: false  # serves the schema registry on port 8081

# The label of a pod whose value is its node's rack; "" for no racks. Kubernetes copies this label
# from the machine to the pod from version 1.35 on.
rackLabel: topology.kubernetes.io/zone

monitoring:
  podMonitor: false  # for the Prometheus Operator
  alerts: false  # a PrometheusRule
  dashboard: false  # a ConfigMap with the label grafana_dashboard
  labels: {}  # of these objects, for the selectors of Prometheus
  # With auth.secret: a secret with the "username" and "password" of a user who may describe the
  # cluster.
  secret: ""

# shutdown.max.ms in seconds. The pods' grace period follows from it.
shutdownSeconds: 60
disruptionBudget: true  # evictions take one pod at a time

# Closes the cluster port to all but the nodes, and opens the other ports to everyone. Leave it off
# if a policy of your own covers these pods: what policies allow adds up.
networkPolicy: false

# The numbers of the pods that start no node, so that commands can use their volumes, such as [0].
# See "Maintenance" in the manual.
maintenance: []

# The values from here on, and env, also apply to the pods of hooks and of `helm test`, except for
# anti-affinity and volumes with a claim.

# Whether each pod must have a machine of its own (required), or may share one (preferred).
antiAffinity: preferred
affinity: {}  # replaces antiAffinity
topologySpreadConstraints: []  # replace the spreading over zones
nodeSelector: {}
tolerations: []
priorityClassName: ""
podLabels: {}
podAnnotations: {}
serviceAccountAnnotations: {}
volumes: []  # further volumes
volumeMounts: []

# On OpenShift, set runAsUser, runAsGroup and fsGroup to null.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch  # otherwise each start visits every file
  seccompProfile: {type: RuntimeDefault}

clusterDomain: cluster.local
nameOverride: ""  # replaces chronik in names and selectors, for a second chart in a release
fullnameOverride: ""  # the name of the objects; by default from the release's name
