apiVersion: v2
name: tollgate
description: A replicated, in-memory, transactional risk store
type: application
version: 0.1.0
appVersion: 0.1.0
kubeVersion: ">=1.25.0-0"
