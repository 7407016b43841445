# A patch for the StatefulSet of ../kubernetes.yaml: TLS, with certificates that follow their Secret.
spec:
  template:
    spec:
      containers:
        - name: agent
          env:
            - name: TRIO_GOSSIP_TLS_CERT
              value: /etc/trio-gossip-tls/tls.crt
            - name: TRIO_GOSSIP_TLS_KEY
              value: /etc/trio-gossip-tls/tls.key
            - name: TRIO_GOSSIP_TLS_CA
              value: /etc/trio-gossip-tls/ca.pem
            - name: TRIO_GOSSIP_TLS_PACKETS
              value: "true"
            - name: TRIO_GOSSIP_TLS_WATCH
              value: "true"
          volumeMounts:
            - name: tls  # the whole folder: Kubernetes never updates a file that has a subPath
              mountPath: /etc/trio-gossip-tls
              readOnly: true
      volumes:
        - name: tls
          projected:
            defaultMode: 0440
            sources:
              - secret:
                  name: gossip-tls
                  items:
                    - {key: tls.crt, path: tls.crt}
                    - {key: tls.key, path: tls.key}
              # Not the Secret's ca.crt: during a change of the CA, members must trust two.
              - configMap:
                  name: gossip-trust
                  items:
                    - {key: ca.pem, path: ca.pem}
