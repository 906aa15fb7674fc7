// Uploads standard input by HTTP/3, and prints the answer: http3_client AUTHORITY.pem ADDRESS URL SIZE. It is built with the modules of the
// web server.
package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"log"
	"net/http"
	"os"
	"strconv"
	"time"

	"github.com/quic-go/quic-go"
	"github.com/quic-go/quic-go/http3"
)

func main() {
	authority, _ := os.ReadFile(os.Args[1])
	trusted := x509.NewCertPool()
	trusted.AppendCertsFromPEM(authority)
	client := http.Client{Timeout: time.Minute, Transport: &http3.Transport{
		TLSClientConfig: &tls.Config{RootCAs: trusted},
		QUICConfig:      &quic.Config{KeepAlivePeriod: time.Second},
		Dial: func(ctx context.Context, _ string, secure *tls.Config, config *quic.Config) (*quic.Conn, error) {
			defer fmt.Println("connected")
			return quic.DialAddr(ctx, os.Args[2], secure, config)
		},
	}}
	request, _ := http.NewRequest(http.MethodPost, os.Args[3], os.Stdin)
	request.ContentLength, _ = strconv.ParseInt(os.Args[4], 10, 64)
	answer, err := client.Do(request)
	if err == nil {
		_, err = io.Copy(os.Stdout, answer.Body)
	}
	if err != nil {
		log.Fatal(err)
	}
}
