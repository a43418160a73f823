{{/*
Lets a variable or a volume do without its secret or ConfigMap. A hook runs before the upgrade that
may create them.
*/}}
{{- define "chronik.optional" -}}
{{- range $key, $value := . -}}
  {{- if and (kindIs "map" $value) (has $key (list "secret" "configMap" "secretKeyRef" "configMapKeyRef")) -}}
    {{- $_ := set $value "optional" true -}}
  {{- else if or (kindIs "map" $value) (kindIs "slice" $value) -}}
    {{- include "chronik.optional" $value -}}
  {{- end -}}
{{- end -}}
{{- end -}}

{{/* The spec of a hook's pod. The arguments are the context, the command and its own variables. */}}
{{- define "chronik.hookPod" -}}
{{- $ := first . -}}
{{- $v := $.Values -}}
{{- /* A claim belongs to the nodes: the hook might wait for it for ever. */ -}}
{{- $own := dict "env" (deepCopy $v.env) "volumes" list "mounts" list -}}
{{- range $volume := deepCopy $v.volumes -}}
  {{- if not (or $volume.persistentVolumeClaim $volume.ephemeral) -}}
    {{- $_ := set $own "volumes" (append $own.volumes $volume) -}}
    {{- range $v.volumeMounts -}}
      {{- if eq .name $volume.name }}{{ $_ := set $own "mounts" (append $own.mounts .) }}{{ end -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- include "chronik.optional" $own -}}
{{ include "chronik.pod" $ }}
{{- /* If each machine has a node, what keeps the nodes apart would leave none for the hook. */}}
{{- with omit $v.affinity "podAntiAffinity" }}
affinity: {{ toJson . }}
{{- end }}
restartPolicy: Never
containers:
  - name: chronik  # as in the nodes' pods, for annotations and variables that name it
    {{- include "chronik.container" $ | nindent 4 }}
    args:
      {{- range index . 1 }}
      - {{ toJson . }}
      {{- end }}
    {{- if and (has "--check-settings" (index . 1)) (include "chronik.hasSecrets" $) }}
    envFrom: [{secretRef: {name: {{ include "chronik.name" $ }}-settings-check}}]
    {{- end }}
    env: {{ concat (last .) $own.env | default list | toJson }}
    resources:
      requests: {cpu: 10m, memory: 64Mi}
      {{- /* A quota of the namespace may require a limit of the CPU. */}}
      limits: {{ merge (dict "memory" "256Mi") (pick ($v.resources.limits | default dict) "cpu") | toJson }}
    volumeMounts:
      {{- with include "chronik.secretMounts" $ }}{{ trim . | nindent 6 }}{{ end }}
      {{- range $own.mounts }}
      - {{ toJson . }}
      {{- end }}
      - {name: chronik-release, mountPath: /release, readOnly: true}
volumes:
  {{- with $v.tls.secret }}
  - {name: tls, secret: {secretName: {{ quote . }}, optional: true, items: [{key: ca.crt, path: ca.crt}]}}
  {{- end }}
  {{- with $v.auth.secret }}
  - {name: auth, secret: {secretName: {{ quote . }}, optional: true}}
  {{- end }}
  {{- range $own.volumes }}
  - {{ toJson . }}
  {{- end }}
  - {name: chronik-release, configMap: {name: {{ include "chronik.name" $ }}, optional: true}}
{{- end -}}

{{/*
A Job that must succeed before Helm changes anything. The arguments are the context, the Job's
name, Helm's events, the command and its variables.
*/}}
{{- define "chronik.hook" -}}
{{- $ := first . -}}
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "chronik.metadata" (list $ (print "-" (index . 1))) | nindent 2 }}
  annotations:
    helm.sh/hook: {{ index . 2 }}
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: 0
  template:
    metadata:
      {{- include "chronik.podMetadata" (list $ (index . 1)) | nindent 6 }}
    spec:
      {{- include "chronik.hookPod" (list $ (index . 3) (index . 4)) | nindent 6 }}
{{- end -}}
