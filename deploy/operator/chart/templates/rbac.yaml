apiVersion: v1
kind: ServiceAccount
metadata: { name: regent-operator }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: { name: regent-operator }
rules:
  - { apiGroups: [regent.internal], resources: [regentclusters], verbs: [list, watch] }
  - { apiGroups: [regent.internal], resources: [regentclusters/status], verbs: [patch] }
  - { apiGroups: [""], resources: [secrets], verbs: [get, list, create, patch, update, delete] }
  - { apiGroups: [""], resources: [services], verbs: [get, list, create, patch, delete] }
  # It cannot delete a volume.
  - { apiGroups: [""], resources: [persistentvolumeclaims], verbs: [get, list, create, patch] }
  - { apiGroups: [""], resources: [pods], verbs: [list, patch, delete] }
  # For psql and reloads. A WebSocket needs `get`.
  - { apiGroups: [""], resources: [pods/exec], verbs: [get, create] }
  - { apiGroups: [apps], resources: [statefulsets], verbs: [get, list, create, patch, delete] }
  - { apiGroups: [discovery.k8s.io], resources: [endpointslices], verbs: [get, list, create, patch, delete] }
  - { apiGroups: [policy], resources: [poddisruptionbudgets], verbs: [get, list, create, patch, delete] }
  - { apiGroups: [events.k8s.io], resources: [events], verbs: [create, patch] }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: { name: regent-operator }
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: regent-operator }
subjects:
  - { kind: ServiceAccount, name: regent-operator, namespace: {{ quote .Release.Namespace }} }
