{{- if .Values.networkPolicy -}}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "chronik.metadata" (list . "") | nindent 2 }}
spec:
  podSelector:
    matchLabels:
      {{- include "chronik.selector" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: 9291}]
      from:
        - podSelector:
            matchLabels:
              {{- include "chronik.selector" . | nindent 14 }}
    # A policy closes every port that it does not name. These stay open to all.
    - ports:
        {{- range include "chronik.listeners" . | fromJsonArray }}
        - {port: {{ .port }}}
        {{- end }}
        - {port: 6092}
        {{- if .Values.schemaRegistry }}
        - {port: 8081}
        {{- end }}
{{- end }}
