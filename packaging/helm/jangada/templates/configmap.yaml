apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "jangada.metadata" (list . "") | nindent 2 }}
  annotations:
    jangada/founders: {{ include "jangada.founders" . | quote }}
    {{- if (.Values.salvage).cluster }}
    jangada/salvage: {{ toJson .Values.salvage | quote }}
    {{- end }}
data:
  # A file that running servers follow, so that scaling restarts none of them.
  replicas: {{ .Values.replicas | quote }}
  jangada.toml: |
    {{- include "jangada.settings" . | trim | nindent 4 }}
