package main

import (
	"io"
	"net/http"
	"sync/atomic"

	"github.com/caddyserver/caddy/v2/modules/caddyhttp"
)

// protectUpload returns a writer whose response leaves the body of an HTTP/1 request alone.
//
// By default, Go discards and closes the body when the response starts. The transport may still be
// reading the body, if only to see its end, and would then abort the response. Caddy's
// enable_full_duplex is not used because it also applies to the proxy's own errors and redirects,
// and Go panics if it reuses a full-duplex connection after an unread body (golang/go#68560).
func protectUpload(w http.ResponseWriter, r *http.Request) http.ResponseWriter {
	if r.ProtoMajor != 1 || r.ContentLength == 0 {
		return w
	}
	body := &upload{ReadCloser: r.Body}
	r.Body = body
	return &duplexWriter{caddyhttp.ResponseWriterWrapper{ResponseWriter: w}, body}
}

type upload struct {
	io.ReadCloser
	isComplete atomic.Bool
}

func (u *upload) Read(buffer []byte) (int, error) {
	size, err := u.ReadCloser.Read(buffer)
	if err == io.EOF {
		u.isComplete.Store(true)
	}
	return size, err
}

type duplexWriter struct {
	caddyhttp.ResponseWriterWrapper
	body *upload
}

func (w *duplexWriter) WriteHeader(status int) {
	if status >= http.StatusOK {
		err := http.NewResponseController(w.ResponseWriter).EnableFullDuplex()
		if err != nil || !w.body.isComplete.Load() {
			w.Header().Set("Connection", "close") // the service may never read the rest
		}
	}
	w.ResponseWriterWrapper.WriteHeader(status)
}
