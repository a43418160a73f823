# It has no permissions in Kubernetes. A cloud can give it a role for the bucket.
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "chronik.metadata" (list . "") | nindent 2 }}
  {{- with .Values.serviceAccountAnnotations }}
  annotations: {{ toJson . }}
  {{- end }}
automountServiceAccountToken: false
