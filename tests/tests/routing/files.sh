#!/bin/sh
# Writes the certificates and password files of the routing tests into the current directory.
set -eu

authority() {
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj "/CN=$1" -keyout "$1.key" -out "$1.crt"
}

# issue NAME CA EXTENSION
issue() {
    echo "$3" >extension.cnf
    openssl req -new -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj "/O=Shop/CN=$1" -keyout "$1.key" |
        openssl x509 -req -CA "$2.crt" -CAkey "$2.key" -out "$1.crt" -extfile extension.cnf
}

authority ca
authority other-ca
for name in first second third; do
    issue $name ca 'subjectAltName=DNS:*.shop.test'
done
issue backend ca 'subjectAltName=DNS:tls.default.svc'
issue alice ca 'extendedKeyUsage=clientAuth'
issue mallory other-ca 'extendedKeyUsage=clientAuth'
# Without an extension, OpenSSL before 3.2 writes X.509 version 1.
for pair in bob:ca eve:other-ca; do
    openssl req -new -newkey rsa:2048 -nodes -subj "/CN=${pair%:*}" -keyout "${pair%:*}.key" |
        openssl x509 -req -CA "${pair#*:}.crt" -CAkey "${pair#*:}.key" -out "${pair%:*}.crt"
done

htpasswd -cb auth md5 secret
htpasswd -bB auth bcrypt secret
htpasswd -bs auth sha1 secret
htpasswd -b5 auth sha512 secret
htpasswd -bd auth des secret
echo "openssl:$(openssl passwd -apr1 secret)" >>auth
