#!/bin/sh
# Creates the certificates of Temporal's server and of its clients in a new folder: create-certificates.sh FOLDER
# The authority's key is deleted, so nobody can issue another certificate.
set -eu
umask 077

folder=$1
days=3650

if ! command -v openssl >/dev/null; then
  echo "Temporal's certificates need the program openssl: install it, and run this script again." >&2
  exit 1
fi
if [ -e "$folder" ] && ! rmdir "$folder" 2>/dev/null; then
  echo "$folder lacks a certificate or a key: delete that folder, and run this script again." >&2
  exit 1
fi

# openssl reports its progress on stderr: only a failure is shown.
openssl() {
  said=$(command openssl "$@" 2>&1) && return
  printf '%s\n' "Cannot create Temporal's certificates:" "$said" >&2
  exit 1
}

work=$(mktemp -d "$folder.XXXXXX")
trap 'rm -rf "$work"' EXIT
cd "$work"

cat >openssl.cnf <<'END'
[req]
distinguished_name = name
[name]
[ca]
basicConstraints = critical, CA:true
keyUsage = critical, keyCertSign
subjectKeyIdentifier = hash
[server]
extendedKeyUsage = serverAuth
subjectAltName = DNS:temporal, DNS:localhost, IP:127.0.0.1
authorityKeyIdentifier = keyid
[client]
extendedKeyUsage = clientAuth
authorityKeyIdentifier = keyid
END

for name in ca server client; do
  openssl ecparam -name prime256v1 -genkey -noout -out "$name.key"
done
openssl req -config openssl.cnf -new -key ca.key -subj "/CN=replace-etcd authority" \
  -x509 -sha256 -days "$days" -extensions ca -out ca.crt
for name in server client; do
  openssl req -config openssl.cnf -new -key "$name.key" -subj "/CN=replace-etcd $name" -out request
  openssl x509 -req -in request -CA ca.crt -CAkey ca.key -CAserial serial -CAcreateserial \
    -sha256 -days "$days" -extfile openssl.cnf -extensions "$name" -out "$name.crt"
done
rm ca.key openssl.cnf request serial
mv "$work" "$folder"
