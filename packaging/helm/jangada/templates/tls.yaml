{{- if not .Values.tls.existingSecret }}
{{- $name := include "jangada.name" . }}
{{- /* A salvaged cluster has an authority of its own. The old one stays for `helm rollback`. */}}
{{- $salvaged := (.Values.salvage).cluster }}
{{- $suffix := list "-authority" $salvaged | compact | join "-" }}
{{- $authority := (lookup "v1" "Secret" .Release.Namespace (print $name $suffix)).data }}
{{- if not $authority }}
  {{- $cluster := $salvaged | default uuidv4 }}
  {{- $made := genCAWithKey (printf "jangada cluster %s" $cluster) 7300 (genPrivateKey "ecdsa") }}
  {{- $authority = dict "cluster" (b64enc $cluster) "ca.crt" (b64enc $made.Cert) "ca.key" (b64enc $made.Key) }}
{{- end }}
{{- /* All pods mount one secret, so one certificate serves them all, however many they become. */}}
{{- $servers := printf "*.%s.jangada" (b64dec $authority.cluster) }}
{{- $pods := printf "*.%s" (include "jangada.domain" .) }}
{{- $names := concat (list $servers $pods "localhost") (include "jangada.hosts" . | splitList ",") }}
{{- range (include "jangada.s3" . | fromYaml).domains }}
  {{- $names = concat $names (list . (printf "*.%s" .)) }}
{{- end }}
{{- /* A client that connects to an IP address ignores the DNS names of a certificate. */}}
{{- $addresses := list }}
{{- range .Values.tls.hosts }}
  {{- if regexMatch `:|^((25[0-5]|(2[0-4]|1\d|[1-9])?\d)\.){4}$` (print . ".") }}
    {{- $addresses = append $addresses . }}
    {{- $names = without $names . }}
  {{- end }}
{{- end }}
{{- $inputs := concat (list $names .Values.tls.days .Values.tls.generation (get $authority "ca.crt")) $addresses | toJson | sha256sum }}
{{- $present := lookup "v1" "Secret" .Release.Namespace (printf "%s-tls" $name) }}
{{- $data := $present.data }}
{{- if ne $inputs (dig "metadata" "annotations" "checksum/inputs" "" $present) }}
  {{- $signer := buildCustomCert (get $authority "ca.crt") (get $authority "ca.key") }}
  {{- $made := genSignedCertWithKey "jangada server" (prepend $addresses "127.0.0.1" | uniq) $names (int .Values.tls.days) $signer (genPrivateKey "ecdsa") }}
  {{- $data = dict "tls.crt" (b64enc $made.Cert) "tls.key" (b64enc $made.Key) "ca.crt" (get $authority "ca.crt") }}
{{- end }}
# No pod mounts this. The volumes belong to its cluster, so it stays as long as they do, and a
# manifest that was rendered without access to it cannot replace it.
apiVersion: v1
kind: Secret
metadata:
  {{- include "jangada.metadata" (list . $suffix) | nindent 2 }}
  annotations:
    helm.sh/resource-policy: keep
immutable: true
data:
  {{- toYaml $authority | nindent 2 }}
---
apiVersion: v1
kind: Secret
metadata:
  {{- include "jangada.metadata" (list . "-tls") | nindent 2 }}
  annotations:
    checksum/inputs: {{ $inputs | quote }}
type: kubernetes.io/tls
data:
  {{- toYaml $data | nindent 2 }}
{{- end }}
