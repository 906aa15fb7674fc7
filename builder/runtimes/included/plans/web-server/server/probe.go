package main

import (
	"net/http"
	"net/http/cookiejar"
	"net/netip"
	"net/url"

	"github.com/caddyserver/caddy/v2/modules/caddyhttp"
)

const (
	probeHeader = "Stead-Probe"
	groupHeader = "Stead-Group" // the service group that a probe was routed to, or noGroup
	noGroup     = "none"

	maxProbeRedirects = 10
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

// serveProbe requests the home page, and follows the redirects that stay within its service group.
// The service alone chooses the further paths, so a local user cannot use a probe to reach others.
func (h *Routes) serveProbe(w http.ResponseWriter, r *http.Request, matched *route, host string,
	next caddyhttp.Handler) error {
	if matched == nil {
		w.Header().Set(groupHeader, noGroup)
		w.WriteHeader(http.StatusNotFound)
		return nil
	}
	w.Header().Set(groupHeader, matched.Group)
	page := &url.URL{Scheme: "http", Host: host, Path: "/"}
	if r.TLS != nil {
		page.Scheme = "https"
	}
	cookies, _ := cookiejar.New(nil)
	for redirects := 0; page != nil; redirects++ {
		request := r.Clone(r.Context())
		request.Host, request.RequestURI = page.Host, page.RequestURI()
		request.URL = &url.URL{Path: page.Path, RawPath: page.RawPath, RawQuery: page.RawQuery}
		request.Header = http.Header{"User-Agent": {"stead"}} // a probe has no credentials
		for _, cookie := range cookies.Cookies(page) {
			request.AddCookie(cookie)
		}
		h.startChoice(request, matched, hostOf(page.Host)).isProbe = true
		var target *url.URL
		writer := &statusWriter{header: http.Header{}}
		writer.onStatus = func(status int) {
			cookies.SetCookies(page, (&http.Response{Header: writer.header}).Cookies())
			if status/100 == 3 {
				target = h.resolveRedirect(page, writer.header.Get("Location"), matched.Group)
			}
			if target != nil && redirects == maxProbeRedirects {
				target, status = nil, http.StatusLoopDetected
			}
			if target == nil {
				w.WriteHeader(status)
				http.NewResponseController(w).Flush() // the page may be an endless stream
			}
		}
		if err := next.ServeHTTP(writer, request); err != nil {
			return h.Settings.explainError(request, err)
		}
		page = target
	}
	return nil
}

// resolveRedirect returns the target of a redirect, or nil unless the same group serves it.
func (h *Routes) resolveRedirect(page *url.URL, location, group string) *url.URL {
	target, err := page.Parse(location)
	routes := h.routes.get()
	if err != nil || location == "" || routes == nil || target.Port() != "" {
		return nil
	}
	if target.Scheme != page.Scheme && target.Scheme != "http" {
		return nil
	}
	target.Scheme = page.Scheme // a visitor would be redirected to HTTPS again
	if target.Path == "" {
		target.Path = "/"
	}
	if found := routes.find(hostOf(target.Host), target.Path); found == nil || found.Group != group {
		return nil
	}
	return target
}

// statusWriter reports the final status of a response, and discards its body.
type statusWriter struct {
	header   http.Header
	onStatus func(int)
}

func (w *statusWriter) Header() http.Header            { return w.header }
func (w *statusWriter) Write(body []byte) (int, error) { return len(body), nil }
func (w *statusWriter) Flush()                         {}

func (w *statusWriter) WriteHeader(status int) {
	if status >= http.StatusOK {
		w.onStatus(status)
	}
}
