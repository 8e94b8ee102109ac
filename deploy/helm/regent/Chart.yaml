apiVersion: v2
name: regent
description: High availability for PostgreSQL across regions
version: 1.2.0
appVersion: 1.2.0
kubeVersion: ">=1.27.0-0"
