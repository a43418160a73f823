{{- if include "chronik.hasSecrets" . -}}
apiVersion: v1
kind: Secret
metadata:
  {{- include "chronik.metadata" (list . "-settings") | nindent 2 }}
data: {{ include "chronik.secretData" . }}
---
# The hook that checks the settings runs before Helm changes the Secret above, so it has its own.
apiVersion: v1
kind: Secret
metadata:
  {{- include "chronik.metadata" (list . "-settings-check") | nindent 2 }}
  annotations:
    helm.sh/hook: {{ .Release.IsUpgrade | ternary "pre-upgrade,pre-rollback" "pre-rollback" }}
    helm.sh/hook-weight: "-1"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
data: {{ include "chronik.secretData" . }}
{{- end }}
