for bundle in /etc/ssl/certs/ca-certificates.crt /etc/pki/tls/certs/ca-bundle.crt /etc/ssl/ca-bundle.pem /etc/ssl/cert.pem; do
  if [ -z "${SSL_CERT_FILE-}" ] && [ -s "$bundle" ]; then export SSL_CERT_FILE="$bundle"; fi
done
