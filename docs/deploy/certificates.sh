#!/bin/sh
# certificates.sh NAME...: create NAME.pem and NAME.key for each member in the current directory.
# The first call also creates the CA (ca.pem and ca.key), which later calls reuse.
set -eu
umask 077
settings=$(mktemp)
trap 'rm -f "$settings" "$settings.request" "$settings.member"' EXIT
cat >"$settings" <<'END'
[req]
distinguished_name = subject
[subject]
[authority]
basicConstraints = critical, CA:TRUE
keyUsage = critical, keyCertSign, cRLSign
subjectKeyIdentifier = hash
[member]
basicConstraints = critical, CA:FALSE
keyUsage = critical, digitalSignature
extendedKeyUsage = serverAuth, clientAuth
subjectKeyIdentifier = hash
authorityKeyIdentifier = keyid
END

request() {
    openssl req -new -config "$settings" -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes "$@"
}

if [ ! -e ca.key ]; then
    request -x509 -extensions authority -days 3650 -subj "/CN=trio-gossip CA" \
        -keyout ca.key -out ca.pem
fi
for name in "$@"; do
    request -subj "/CN=trio-gossip member" -keyout "$name.key" -out "$settings.request"
    { cat "$settings"; echo "subjectAltName = DNS:$name"; } >"$settings.member"
    openssl x509 -req -in "$settings.request" -CA ca.pem -CAkey ca.key -days 365 \
        -set_serial "0x$(openssl rand -hex 16)" -extfile "$settings.member" -extensions member \
        -out "$name.pem"
done
