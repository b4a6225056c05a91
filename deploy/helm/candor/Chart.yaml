# Candor on Kubernetes. README.md beside this file describes the installation.
apiVersion: v2
name: candor
description: A replicated, tamper-evident audit ledger with a verified result cache for AI inference
type: application
version: 0.7.0
appVersion: 0.6.0
# Pods are numbered from 1, and know their number.
kubeVersion: ">=1.28.0-0"
