apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
staticPodPath: /etc/kubernetes/manifests
volumePluginDir: /opt/flex
authentication: {x509: {clientCAFile: /etc/kubernetes/pki/ca.crt}}
authorization: {mode: AlwaysAllow}
clusterDNS: [10.0.0.1]
clusterDomain: cluster.local
resolvConf: ""

# The node's root may set no sysctl of the machine, and its cgroup has no controllers.
featureGates: {KubeletInUserNamespace: true}
cgroupDriver: cgroupfs
cgroupsPerQOS: false
enforceNodeAllocatable: []
makeIPTablesUtilChains: false

# The machine's swap and disk are not the node's to manage.
failSwapOn: false
localStorageCapacityIsolation: false
evictionHard: {nodefs.available: "0%"}
imageGCHighThresholdPercent: 100
