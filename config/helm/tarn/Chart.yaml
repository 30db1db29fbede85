apiVersion: v2
name: tarn
description: A cluster of Tarn, a Kafka-compatible broker for disaster recovery
type: application
version: 0.5.0
appVersion: "0.5.0"
# For the label apps.kubernetes.io/pod-index.
kubeVersion: ">=1.28.0-0"
