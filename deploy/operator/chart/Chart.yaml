apiVersion: v2
name: regent-operator
description: Runs the RegentCluster resources of its namespace
version: 1.2.0
appVersion: 1.2.0
kubeVersion: ">=1.27.0-0"
