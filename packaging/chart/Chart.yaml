apiVersion: v2
name: tollgate
description: An in-memory, transactional risk store, as a cluster whose nodes each have all the data
type: application
version: 0.1.0
appVersion: 0.1.0
kubeVersion: ">=1.25.0-0"
