# What must change without a restart of the pods, such as the number of nodes, is not in their template.
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "chronik.metadata" (list . "") | nindent 2 }}
data:
  voters: {{ include "chronik.voters" . | quote }}
  replicas: {{ int .Values.replicas | quote }}
  {{- include "chronik.vetoes" . | indent 2 | trimPrefix "  " }}
  {{- range .Values.maintenance | default list | uniq }}
  maintenance-{{ int . }}: ""
  {{- end }}
  {{- if .Values.maintenance }}
  # For `chronik recover`, which needs the settings of the node. The secrets are in its environment.
  node.toml: |
    {{- range $key, $value := include "chronik.publicSettings" . | fromJson }}
    {{ toJson $key }} = {{ toJson $value }}
    {{- end }}
  {{- end }}
{{- with .Values.apply }}
{{- if and (kindIs "string" .) (not (regexMatch "[:{]" (toString .))) }}
  {{- fail "apply is the content of the file, not its name: use --set-file apply=FILE" }}
{{- else if kindIs "map" . }}
  {{- include "chronik.exact" (list . "apply") }}
{{- end }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "chronik.metadata" (list $ "-apply") | nindent 2 }}
data:
  cluster.yaml: {{ kindIs "string" . | ternary . (toPrettyJson .) | toJson }}
{{- end }}
