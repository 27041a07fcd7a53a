{{- $s3 := include "jangada.s3" . | fromYaml }}
{{- if and $s3 (not $s3.existingSecret) }}
{{- $present := lookup "v1" "Secret" .Release.Namespace (printf "%s-s3" (include "jangada.name" .)) }}
# The access keys on the volumes are void without it, so it stays as long as they do, and a manifest
# that was rendered without access to it cannot replace it.
apiVersion: v1
kind: Secret
metadata:
  {{- include "jangada.metadata" (list . "-s3") | nindent 2 }}
  annotations:
    helm.sh/resource-policy: keep
immutable: true
data:
  s3-secret: {{ dig "data" "s3-secret" (randAlphaNum 43 | b64enc) $present | quote }}
{{- end }}
