// Prints an answer as it comes, by HTTP/3: http3_client AUTHORITY.pem ADDRESS URL. It is built with the modules of the web server.
package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"io"
	"log"
	"net/http"
	"os"
	"time"

	"github.com/quic-go/quic-go"
	"github.com/quic-go/quic-go/http3"
)

func main() {
	authority, _ := os.ReadFile(os.Args[1])
	trusted := x509.NewCertPool()
	trusted.AppendCertsFromPEM(authority)
	client := http.Client{Timeout: 2 * time.Minute, Transport: &http3.Transport{
		TLSClientConfig: &tls.Config{RootCAs: trusted},
		QUICConfig:      &quic.Config{KeepAlivePeriod: time.Second},
		Dial: func(ctx context.Context, _ string, secure *tls.Config, config *quic.Config) (*quic.Conn, error) {
			return quic.DialAddrEarly(ctx, os.Args[2], secure, config)
		},
	}}
	answer, err := client.Get(os.Args[3])
	if err == nil {
		_, err = io.Copy(os.Stdout, answer.Body)
	}
	if err != nil {
		log.Fatal(err)
	}
}
