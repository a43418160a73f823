{{/*
The settings with secrets, as a JSON object. Everyone who may read pods sees their arguments, so
these go through a Secret.
*/}}
{{- define "chronik.secretSettings" -}}
{{- $names := `(password|passphrase|secret|secret\.key|jaas\.config|user\.info|keystore\.key|certificate\.chain|certificates)$` -}}
{{- $secrets := dict -}}
{{- range $key, $value := include "chronik.settings" . | fromJson -}}
  {{- if and $value (or (regexMatch $names (lower $key)) (regexMatch "://[^,]*@" $value)) -}}
    {{- /* An address in Azure has the form CONTAINER@ACCOUNT. */ -}}
    {{- if ne $key "bucket" }}{{ $_ := set $secrets $key $value }}{{ end -}}
  {{- end -}}
{{- end -}}
{{- toJson $secrets -}}
{{- end -}}

{{/* All other settings, as a JSON object. */}}
{{- define "chronik.publicSettings" -}}
{{- $settings := include "chronik.settings" . | fromJson -}}
{{- range $key, $_ := include "chronik.secretSettings" . | fromJson -}}
  {{- $_ := unset $settings $key -}}
{{- end -}}
{{- toJson $settings -}}
{{- end -}}

{{/* "true" if a setting has a secret, or else "". */}}
{{- define "chronik.hasSecrets" -}}
{{ if include "chronik.secretSettings" . | fromJson }}true{{ end }}
{{- end -}}

{{/* The data of a Secret whose keys are the variables of those settings. */}}
{{- define "chronik.secretData" -}}
{{- $data := dict -}}
{{- range $key, $value := include "chronik.secretSettings" . | fromJson -}}
  {{- $_ := set $data (print "CHRONIK_" ($key | upper | replace "." "_")) (b64enc $value) -}}
{{- end -}}
{{- toJson $data -}}
{{- end -}}

{{/*
A text that changes with the secrets, so that the pods are replaced. Everyone who may read pods sees
it. derivePassword is scrypt, which makes guessing a weak password from it slow.
*/}}
{{- define "chronik.secretsDigest" -}}
{{ derivePassword 1 "maximum" (include "chronik.secretData" .) .Release.Name .Release.Namespace | sha256sum }}
{{- end -}}
