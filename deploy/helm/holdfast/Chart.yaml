apiVersion: v2
name: holdfast
description: A Redis proxy that keeps clients connected during a Sentinel failover
type: application
version: 0.1.0
# The default image tag, which "make image" sets.
appVersion: latest
# The preStop hook "sleep" is enabled by default from 1.30.
kubeVersion: ">=1.30.0-0"
keywords: [redis, valkey, sentinel, proxy]
