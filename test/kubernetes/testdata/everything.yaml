replicas: 4
image: {repository: registry.example.com/chronik, tag: "1", pullSecrets: [pull]}
storage: {size: 1Ti, className: fast}
config:
  log.retention.ms: 2592000000
  auto.create.topics.enable: false
  log.cleaner.min.cleanable.ratio: 0.25
  ssl.principal.mapping.rules: 'RULE:^CN=(.*?),.*$/$1/L,DEFAULT'
  delegation.token.secret.key: 0123456789abcdef
networkPolicy: true
env: [{name: TZ, value: UTC}]
apply:
  topics:
    orders: {partitions: 6, config: {retention.ms: 2592000000}}
tls: {secret: certificates, issuerRef: {name: ca, kind: ClusterIssuer}}
auth: {secret: admin}
external:
  type: LoadBalancer
  host: kafka-{id}.example.com
  annotations: {external-dns.alpha.kubernetes.io/hostname: "kafka-{id}.example.com"}
  sourceRanges: [192.0.2.0/24]
bucket: {url: "s3://archive/a", endpoint: "https://store.example.com", region: here, secret: store}
schemaRegistry: true
monitoring: {podMonitor: true, alerts: true, dashboard: true, labels: {release: prometheus}, secret: scraper}
antiAffinity: required
nodeSelector: {disk: ssd}
tolerations: [{key: dedicated, operator: Exists}]
podLabels: {team: "1"}
podAnnotations: {note: "a: {{ b }}"}
serviceAccountAnnotations: {role: archive}
volumes: [{name: audit, emptyDir: {}}]
volumeMounts: [{name: audit, mountPath: /audit}]
