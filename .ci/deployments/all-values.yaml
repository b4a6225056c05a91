# Turns on every part of the chart, for the linters.
policy: "candor-policy v1\n"
tenant: acme
permanentFields: [region]
secrets: {clientCa: clients}
certificate: {create: true, perPod: true, extraDnsNames: [ledger.example.com], extraIpAddresses: [192.0.2.7]}
monitoring: {enabled: true, gatewayTokenSecret: gateway-metrics}
networkPolicy: {clients: [{podSelector: {}}]}
env: &env [{name: AWS_REGION, value: eu-central-1}]
envFrom: &envFrom [{secretRef: {name: bucket}}]
serviceAccountName: candor
nodeSelector: {disk: ssd}
extraVolumes: [{name: archive, persistentVolumeClaim: {claimName: archive}}]
extraVolumeMounts: [{name: archive, mountPath: /archive}]
gateway: {enabled: true, config: "[auth]", extraDnsNames: [ai.example.com], podAnnotations: {team: ai}}
console: {enabled: true, files: {approvers: anna}, extraArgs: [--bucket=s3://audit/console], env: *env}
anchor: {enabled: true, envFrom: *envFrom}
backup: {enabled: true, scratch: {persistentVolumeClaim: {claimName: scratch}}, env: *env, envFrom: *envFrom}
recovery: {branch: second, generation: 1000000, acceptRecovery: [0a1b, 2c3d], reapplyFrom: [/data/node-1]}
