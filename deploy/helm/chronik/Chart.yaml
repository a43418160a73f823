apiVersion: v2
name: chronik
description: A Kafka-compatible, replicated, durable event log
type: application
version: 0.19.0
appVersion: 0.19.0
# Pods have the label apps.kubernetes.io/pod-index from this version on.
kubeVersion: ">=1.28.0-0"
keywords: [kafka, streaming]
