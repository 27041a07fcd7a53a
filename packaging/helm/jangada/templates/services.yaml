# Gives each pod its name. Servers need each other to become ready, so the names cannot wait for that.
apiVersion: v1
kind: Service
metadata:
  {{- include "jangada.metadata" (list . "-peers") | nindent 2 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    {{- include "jangada.selector" . | nindent 4 }}
  ports:
    - {name: http, port: 3000, targetPort: http}
    - {name: peers, port: 4000, targetPort: peers}
---
# For clients: the servers that are ready.
apiVersion: v1
kind: Service
metadata:
  {{- include "jangada.metadata" (list . "") | nindent 2 }}
  {{- with .Values.service.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  selector:
    {{- include "jangada.selector" . | nindent 4 }}
  ports:
    - name: {{ ternary "https" "http" .Values.tls.https }}
      port: {{ .Values.service.port }}
      targetPort: http
      {{- with .Values.service.nodePort }}
      nodePort: {{ . }}
      {{- end }}
    {{- with include "jangada.s3" . | fromYaml }}
    - {name: s3, port: {{ .port }}, targetPort: s3{{ with .nodePort }}, nodePort: {{ . }}{{ end }}}
    {{- end }}
