# The nodes with which the cluster begins. It can't be changed later: use `replicas`.
firstNodes: 3

# true: nodes join and leave by themselves, so `kubectl scale` works, their zones come from the machines, and a dead one is replaced.
# false: you commit each change, as docs/kubernetes.md describes. The default is true for `helm install`, and an upgrade keeps what
# is there. With `helm template` and Argo CD it is false.
automatic: ""

# With `automatic`: whether the nodes may delete a pod whose machine is dead, and its claim, so that it is refilled on another machine.
# They do that after config.cluster.dead_after_ms, which is 30m by default.
replaceVolumes: true

# The nodes that run now. The default is 3, and with `automatic` an upgrade keeps the number that runs. The chart deletes pods only
# if you set a number.
replicas: ""

# The first half of each node's id, a number. Clusters that are sites of one keyspace need different ones. It can't be changed later.
nodeIdPrefix: 0

image:
  repository: quoral
  # The default is the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

security:
  # "required": TLS and logins on all ports. "off": everyone who reaches a pod can read and change all data. A cluster
  # that is in use gets from one to the other in two upgrades, with "optional" between them. The way to "off" needs downtime.
  # The default is "required" for `helm install`, and an upgrade keeps what is there. `helm template` and Argo CD need a value.
  mode: ""
  # A Secret with the file cluster.key of `quoral key init`. Without it the chart makes the Secret NAME-key once, and never
  # changes or deletes it.
  existingSecret: ""
  # More names for the certificates of the nodes, such as that of a load balancer. Services and pods are named anyway.
  names: []
  # A Secret with tls.crt and tls.key, as cert-manager makes it, for the client and HTTP ports. It is mounted as /etc/quoral-tls.
  certificateSecret: ""
  # An image whose entry point is kubectl. It stores the key that the chart makes, so it sees that key. Hooks also check and set the
  # number of pods with it. The default is rancher/kubectl:v1.33.5.
  kubectlImage: ""

# To change these later, follow docs/kubernetes.md#growing-a-volume.
storage:
  size: 10Gi
  # The default is the storage class of the Kubernetes cluster.
  className: ""

resources:
  requests:
    cpu: 500m
    memory: 1Gi
  limits:
    memory: 2Gi

# "preferred": two nodes share a machine only if there are too few machines. "required": never.
antiAffinity: preferred

# Keys for the configuration of all nodes, by section. `quoral config show` prints them all. For example:
# config:
#   node:
#     durability: interval
#   bootstrap:
#     partitions: 1024
#   storage:
#     cache_bytes: 512MiB
#   http:
#     api: true
#     hosts: [db.example.com]     # services and pods are added
#   dynamodb:
#     listen: 0.0.0.0:8000        # the service gets this port too
# $(POD_NAME) in a value becomes the name of the pod. A text in TOML works too, but not for the sections node, listen and
# bootstrap.
config: {}

# How long a pod that is told to stop goes on while another node is not ready, or while it hands its data over. 0: it stops at once.
stopWaitSeconds: 3600

# A CronJob that runs `quoral backup create`. It needs one target: `existingClaim` or `s3.url`. In a secure cluster it logs in
# with the cluster's key.
backup:
  enabled: false
  schedule: "0 3 * * *"
  # Such as Europe/Berlin. The default is that of the Kubernetes controller.
  timeZone: ""
  # A backup is stopped after this time, because a pod that hangs or can't start blocks all later ones. 0: never.
  deadlineSeconds: 82800
  # An existing service account for its pods. The default is that of the nodes.
  serviceAccountName: ""
  # How long backups are kept. "": for ever.
  keep: 14d
  # The default is all keyspaces.
  keyspace: ""
  # A PersistentVolumeClaim. The backups go to its folder NAME. The chart makes no claim, so `helm uninstall` deletes no backup.
  existingClaim: ""
  s3:
    # s3://BUCKET/PREFIX
    url: ""
    # A Secret whose entries become variables: AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY.
    existingSecret: ""
    # Without such a Secret: use the role of the service account (IRSA, EKS Pod Identity) or of the machine.
    cloudCredentials: false
    region: ""
    # For other stores than Amazon's, such as https://s3.example.com.
    endpoint: ""
    # A ConfigMap with the file ca.crt, if the store's certificate is not from a public authority.
    caConfigMap: ""
  # The default requests 250m and 256Mi, with a limit of 512Mi.
  resources: {}

# A Deployment that runs `quoral mirror` for each other site, by its name. Switch it on after `quoral site add`, at one of the two sites.
# mirrors:
#   us:
#     enabled: true
#     # For each cluster that is secure: a Secret with the entries `ca.pem` and `token`, of a user with the rights monitor, read and write.
#     ownSecret: mirror-eu
#     siteSecret: mirror-us
#     # A PersistentVolumeClaim for the mirror's place. Without one, each new pod scans both sites.
#     existingClaim: mirror-us
#     # The default is all keyspaces that list the site.
#     keyspace: carts
#     # The default is the addresses that `site add` has stored.
#     at: ["us.example.com:7400"]
#     # The default requests 250m and 256Mi, with a limit of 512Mi.
#     resources: {}
mirrors: {}

# Lets the Prometheus Operator scrape all nodes.
serviceMonitor:
  enabled: false
  # The labels by which your Prometheus selects it, such as `release: prometheus`.
  labels: {}
  # The default is that of your Prometheus.
  interval: ""
  # For a secure cluster: a Secret with the entries `token`, of a user with the right `monitor`, and `ca.pem`.
  existingSecret: ""

# An existing service account for the nodes and their checks. With `automatic`, the chart gives it the rights of templates/automatic.yaml.
serviceAccountName: ""

nodeSelector: {}
tolerations: []
