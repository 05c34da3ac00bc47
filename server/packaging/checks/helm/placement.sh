# shellcheck shell=bash disable=SC2154
# Where the scheduler puts members; options.sh runs it. The added nodes have no kubelet.

members_spread() {
  local values=(--set=nodeSelector.pool=spread --set='tolerations[0].operator=Exists')
  # The two nodes of zone a are the largest, so the scheduler would prefer them.
  jq -n '("a1", "a2", "b1", "c1") | {
    apiVersion: "v1", kind: "Node",
    metadata: {name: ., labels:
      {pool: "spread", "kubernetes.io/hostname": ., "topology.kubernetes.io/zone": .[:1]}},
    status: {capacity: {cpu: "8", memory: (if . < "b" then "64Gi" else "1Gi" end), pods: "110"}}
  }' | k create --filename=- >/dev/null
  deploy zones "${values[@]}" --set=spread.zones=even
  eventually prints "a b c" zones_of zones-quoin
  deploy nodes "${values[@]}" --set=spread.nodes=exclusive,replicas=5
  eventually prints "a a b c unschedulable" zones_of nodes-quoin
  h uninstall zones nodes
  kubectl delete nodes --selector=pool=spread >/dev/null
  ok "members are spread over zones, and exclusive ones share no node"
}

zones_of() {
  k get pods --selector="quoin/member-of=$1" --output=json | jq -r '[.items[]
    | .spec.nodeName[:1] // .status.conditions[0].reason | ascii_downcase] | sort | join(" ")'
}
