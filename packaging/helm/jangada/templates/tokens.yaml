{{- if not .Values.tokens.existingSecret }}
{{- $lines := "" }}
{{- range $name, $roles := .Values.tokens.generate }}
{{- $suffix := printf "-token-%s" $name }}
{{- $present := lookup "v1" "Secret" $.Release.Namespace (print (include "jangada.name" $) $suffix) }}
{{- $token := dig "data" "token" "" $present | b64dec | default (randAlphaNum 43) }}
{{- $lines = printf "%s%s %s sha256:%s\n" $lines $name (join "," $roles) (sha256sum $token) }}
apiVersion: v1
kind: Secret
metadata:
  {{- include "jangada.metadata" (list $ $suffix) | nindent 2 }}
data:
  token: {{ b64enc $token | quote }}
---
{{- end }}
# Servers get only the hashes.
apiVersion: v1
kind: Secret
metadata:
  {{- include "jangada.metadata" (list . "-tokens") | nindent 2 }}
data:
  tokens: {{ b64enc $lines | quote }}
{{- end }}
