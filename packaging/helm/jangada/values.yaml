# docs/kubernetes.md explains how to install, scale and repair a cluster.

# The number of servers: 1, or 3 to 9. Change it here, not with `kubectl scale`.
replicas: 3

# How many of the first pods found the cluster: 3, or 1 if it begins with one replica. The chart
# remembers that, but `helm template` cannot: set it to 1 there before you add to a single replica.
# Set it to 0 once the cluster runs: if every volume is lost, the pods then wait, and do not serve an
# empty store. No other change is possible.
founders: null

image:
  # What packaging/Containerfile builds, in your registry.
  repository: jangada
  # The default is the chart's appVersion.
  tag: ""
  # Overrides the tag, as in sha256:0f3a...
  digest: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

# Those of `jangada serve --help`, as in `election-timeout: 1s..2s`. The chart sets those for
# identity, addresses and credentials. A change restarts the pods, one after the other.
settings:
  log-format: json

# Further environment variables.
env: []

tls:
  # A secret with tls.crt, tls.key and ca.crt. Without one, the chart makes an authority and a
  # certificate, and keeps them across upgrades. `helm template` cannot keep them: set this there.
  existingSecret: ""
  # Whether clients use HTTPS. Servers always use TLS among themselves.
  https: true
  # Names by which clients reach the cluster, besides those of its services.
  hosts: []
  # For how long the chart's certificate is valid.
  days: 1825
  # Raise this to renew the chart's certificate.
  generation: 1

tokens:
  # A secret with the key `tokens`, a file of `jangada token`. Without one, the chart makes the
  # tokens below, and keeps them across upgrades. `helm template` cannot keep them: set this there.
  existingSecret: ""
  # Names and roles. Each token is in the secret RELEASE-token-NAME.
  generate:
    admin: [read, write, admin]
    metrics: [metrics]

s3:
  # An S3 port, with HTTPS if `tls.https` is on. See docs/s3.md.
  enabled: false
  # Its port in the service.
  port: 3500
  # A secret with the key `s3-secret`, from which the secrets of access keys derive. Without one, the
  # chart makes it, and keeps it. `helm template` cannot keep it: set this there.
  existingSecret: ""
  # Domains below which a host name is a bucket. The chart's certificate covers them.
  domains: []

persistence:
  # Twice the bytes of all files, plus 1 GiB. Kubernetes refuses to change these in a StatefulSet.
  size: 10Gi
  # The default is that of the Kubernetes cluster.
  storageClass: ""

service:
  type: ClusterIP
  port: 3000
  annotations: {}

resources:
  requests:
    cpu: 250m
    memory: 512Mi
  limits:
    memory: 2Gi

# `required` never puts two servers into one domain of the topologyKey, and leaves pods pending if
# there are too few. `preferred` also works on a single node.
antiAffinity:
  mode: preferred
  topologyKey: kubernetes.io/hostname
nodeAffinity: {}
nodeSelector: {}
tolerations: []
topologySpreadConstraints: []
priorityClassName: ""

# Lets one pod be evicted at a time. A cluster of one has no budget: it would block every drain.
podDisruptionBudget:
  enabled: true

# How long a restarted server must be ready before the next one is restarted.
minReadySeconds: 10
# How long a pod goes on serving after it is deleted, until the service sends it no more clients.
drainSeconds: 5
# Must exceed drainSeconds plus the setting `shutdown-timeout`.
terminationGracePeriodSeconds: 30

probes:
  # A server listens when it has read its disk. That may take minutes.
  startup: {periodSeconds: 2, timeoutSeconds: 2, failureThreshold: 900}
  liveness: {periodSeconds: 10, timeoutSeconds: 5, failureThreshold: 3}
  # An election must not take all pods out of the service.
  readiness: {periodSeconds: 2, timeoutSeconds: 2, failureThreshold: 3}

# These meet the `restricted` Pod Security Standard. On OpenShift, set the three numbers to null.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile:
    type: RuntimeDefault
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: [ALL]

podAnnotations: {}
podLabels: {}
fullnameOverride: ""
clusterDomain: cluster.local
