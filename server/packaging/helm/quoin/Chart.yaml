apiVersion: v2
name: quoin
description: An etcd-compatible key-value store whose members manage their own membership
type: application
version: 0.12.33
appVersion: 0.12.33
kubeVersion: ">=1.27.0-0"
keywords: [etcd, key-value, raft]
