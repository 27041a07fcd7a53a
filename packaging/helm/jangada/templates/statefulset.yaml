{{- include "jangada.check" . }}
{{- $name := include "jangada.name" . }}
{{- $scheme := ternary "HTTPS" "HTTP" .Values.tls.https }}
{{- $s3 := include "jangada.s3" . | fromYaml }}
{{- $secrets := include "jangada.optionalSecrets" . | fromYaml }}
{{- $salvage := .Values.salvage | default dict }}
{{- $others := dict "matchLabels" (include "jangada.selector" . | fromYaml) }}
{{- $apart := dict "labelSelector" $others "topologyKey" .Values.antiAffinity.topologyKey -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "jangada.metadata" (list . "") | nindent 2 }}
spec:
  replicas: {{ .Values.replicas }}
  serviceName: {{ $name }}-peers
  # No server is ready without the others, so none can wait for the one before it. Updates still
  # take one pod at a time.
  podManagementPolicy: Parallel
  minReadySeconds: {{ .Values.minReadySeconds }}
  selector:
    matchLabels:
      {{- include "jangada.selector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- merge (include "jangada.selector" . | fromYaml) .Values.podLabels | toYaml | nindent 8 }}
      annotations:
        checksum/settings: {{ include "jangada.settings" . | sha256sum | quote }}
        {{- with .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      {{- with include "jangada.serviceAccount" . }}
      serviceAccountName: {{ quote . }}
      {{- end }}
      automountServiceAccountToken: false
      # Their variables would begin with JANGADA_, like settings.
      enableServiceLinks: false
      terminationGracePeriodSeconds: {{ .Values.terminationGracePeriodSeconds }}
      securityContext:
        {{- toYaml .Values.podSecurityContext | nindent 8 }}
      affinity:
        podAntiAffinity:
          {{- if eq .Values.antiAffinity.mode "required" }}
          requiredDuringSchedulingIgnoredDuringExecution:
            {{- list $apart | toYaml | nindent 12 }}
          {{- else }}
          preferredDuringSchedulingIgnoredDuringExecution:
            {{- list (dict "weight" 100 "podAffinityTerm" $apart) | toYaml | nindent 12 }}
          {{- end }}
        {{- with .Values.nodeAffinity }}
        nodeAffinity:
          {{- toYaml . | nindent 10 }}
        {{- end }}
      {{- range $key := list "imagePullSecrets" "nodeSelector" "tolerations" "topologySpreadConstraints" "priorityClassName" }}
      {{- with get $.Values $key }}
      {{- dict $key . | toYaml | nindent 6 }}
      {{- end }}
      {{- end }}
      {{- if $salvage.cluster }}
      initContainers:
        - name: salvage
          {{- include "jangada.image" . | nindent 10 }}
          command: [/bin/sh, -ec]
          # A data folder gets its `log` last, so an interrupted copy is repeated.
          args:
            - |
              old=/var/lib/jangada/{{ $salvage.from | default "data" }} new=/var/lib/jangada/{{ $salvage.cluster }}
              if [ "$POD_NAME" != {{ $name }}-{{ $salvage.pod }} ] || [ -d $new/log ]; then
                echo "there is nothing to salvage in this pod"
              elif [ -d $old ]; then
                exec jangada salvage $old $new --cluster {{ $salvage.cluster }}
              else
                echo "$old does not exist, so this server waits for the others"
              fi
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
          terminationMessagePolicy: FallbackToLogsOnError
          securityContext:
            {{- toYaml .Values.securityContext | nindent 12 }}
          resources:
            {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/jangada}
      {{- end }}
      containers:
        - name: jangada
          {{- include "jangada.image" . | nindent 10 }}
          args:
            - serve
            - --config=/etc/jangada/config/jangada.toml
            - --pod=$(POD_NAME).{{ include "jangada.domain" . }}
            {{- with $salvage.cluster }}
            # In the ConfigMap, this would reach an old pod that restarts, which would create the folder empty.
            - --data=/var/lib/jangada/{{ . }}
            {{- end }}
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            {{- with .Values.env }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            - {name: http, containerPort: 3000}
            - {name: peers, containerPort: 4000}
            {{- if $s3 }}
            - {name: s3, containerPort: 3500}
            {{- end }}
          startupProbe:
            httpGet: {path: /livez, port: http, scheme: {{ $scheme }}}
            {{- toYaml .Values.probes.startup | nindent 12 }}
          # It needs no majority: restarting the servers that are left would not bring one back.
          livenessProbe:
            httpGet: {path: /livez, port: http, scheme: {{ $scheme }}}
            {{- toYaml .Values.probes.liveness | nindent 12 }}
          readinessProbe:
            httpGet: {path: /readyz, port: http, scheme: {{ $scheme }}}
            {{- toYaml .Values.probes.readiness | nindent 12 }}
          {{- with .Values.drainSeconds }}
          lifecycle:
            preStop:
              sleep: {seconds: {{ . }}}
          {{- end }}
          terminationMessagePolicy: FallbackToLogsOnError
          securityContext:
            {{- toYaml .Values.securityContext | nindent 12 }}
          resources:
            {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/jangada}
            - {name: config, mountPath: /etc/jangada/config, readOnly: true}
            - {name: tls, mountPath: /etc/jangada/tls, readOnly: true}
            - {name: tokens, mountPath: /etc/jangada/tokens, readOnly: true}
            {{- range $volume, $_ := $secrets }}
            - {name: {{ $volume }}, mountPath: /etc/jangada/{{ $volume }}, readOnly: true}
            {{- end }}
            {{- with .Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        - name: config
          configMap:
            name: {{ $name }}
        - name: tls
          secret:
            secretName: {{ .Values.tls.existingSecret | default (printf "%s-tls" $name) | quote }}
            defaultMode: 0440
        - name: tokens
          secret:
            secretName: {{ .Values.tokens.existingSecret | default (printf "%s-tokens" $name) | quote }}
            defaultMode: 0440
        {{- range $volume, $secret := $secrets }}
        - name: {{ $volume }}
          secret:
            secretName: {{ quote $secret }}
            defaultMode: 0440
        {{- end }}
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.persistence.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.persistence.size }}
