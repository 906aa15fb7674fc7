package main

import (
	"net/http"
	"net/netip"
)

const (
	probeHeader = "Stead-Probe"
	groupHeader = "Stead-Group" // the service group that a probe was routed to, or noGroup
	noGroup     = "none"
)

// isProbe reports whether Stead on this host is checking that a domain reaches its service. A probe
// is exempt from redirects and from the site's rules, and learns only the group and the status.
func isProbe(r *http.Request) bool {
	if _, ok := r.Header[probeHeader]; !ok {
		return false
	}
	peer, _ := netip.ParseAddrPort(r.RemoteAddr)
	return peer.Addr().Unmap().IsLoopback() && r.Header.Get("X-Forwarded-For") == "" &&
		r.Method == http.MethodGet && r.RequestURI == "/"
}

// statusWriter passes on the status of a response, and discards its headers and body.
type statusWriter struct {
	client http.ResponseWriter
	header http.Header
}

func (w *statusWriter) Header() http.Header            { return w.header }
func (w *statusWriter) Write(body []byte) (int, error) { return len(body), nil }
func (w *statusWriter) Flush()                         {}

func (w *statusWriter) WriteHeader(status int) {
	if status >= http.StatusOK {
		w.client.WriteHeader(status)
		http.NewResponseController(w.client).Flush() // the page may be an endless stream
	}
}
