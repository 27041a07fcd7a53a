apiVersion: v2
name: jangada
description: A file store that is replicated with Raft
type: application
version: 0.1.3
appVersion: "0.1.3"
# For the `sleep` action of lifecycle hooks.
kubeVersion: ">=1.30.0-0"
keywords: [raft, storage, coordination]
