package main

import (
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/caddyserver/caddy/v2"
	"github.com/caddyserver/caddy/v2/modules/caddyhttp"
	"go.uber.org/zap"
)

func init() {
	caddy.RegisterModule(&Routes{})
}

const (
	challenges = "/.well-known/acme-challenge/"
	healthPath = "/.well-known/stead/web-server" // for the plan's health check
)

var safeToken = regexp.MustCompile(`^[A-Za-z0-9_-]{1,128}$`)

// Routes selects the service for a request. It also responds to ACME challenges and redirects
// clients to HTTPS.
type Routes struct {
	Settings settings `json:"settings"`

	routes   *watchedFiles[table]
	store    *store
	releases *releases
	http3    []string // the value of Alt-Svc
	turn     atomic.Uint32
}

// CaddyModule describes the module.
func (*Routes) CaddyModule() caddy.ModuleInfo {
	return caddy.ModuleInfo{ID: "http.handlers.stead",
		New: func() caddy.Module { return new(Routes) }}
}

// Provision prepares the module.
func (h *Routes) Provision(ctx caddy.Context) error {
	logger, options := ctx.Logger(), h.Settings
	h.store, h.releases = storeOf(options.certificates()), releasesOf(options.state())
	h.routes = &watchedFiles[table]{
		files: []string{options.Routes},
		read: func(texts [][]byte) (table, error) {
			read, err := readTable(texts[0])
			if err == nil {
				h.releases.update(read.Routes, time.Now())
			}
			return read, err
		},
		failed: func(err error) { logger.Error("the routes cannot be read", zap.Error(err)) },
	}
	if h.routes.get() == nil {
		return fmt.Errorf("no routes in %s", options.Routes)
	}
	go h.pollRoutes(ctx)
	if options.Cfg.HTTP3 {
		h.http3 = []string{fmt.Sprintf(`h3=":%d"; ma=86400`, options.Cfg.HTTPSPort)}
	}
	return nil
}

// pollRoutes detects that a release was replaced even when there is no traffic.
func (h *Routes) pollRoutes(ctx caddy.Context) {
	for ticks := time.Tick(time.Second); ctx.Err() == nil; <-ticks {
		h.routes.get()
	}
}

func (h *Routes) ServeHTTP(w http.ResponseWriter, r *http.Request, next caddyhttp.Handler) error {
	if token, ok := strings.CutPrefix(r.URL.Path, challenges); ok && safeToken.MatchString(token) {
		if text, err := os.ReadFile(filepath.Join(h.Settings.Data, "challenges",
			token)); err == nil {
			w.Header().Set("Content-Type", "application/octet-stream")
			_, err = w.Write(text)
			return err
		}
	}
	host := hostOf(r.Host)
	if r.URL.Path == healthPath && host == "127.0.0.1" {
		caddyhttp.SetVar(r.Context(), caddyhttp.LogSkipVar, true)
		w.WriteHeader(http.StatusNoContent)
		return nil
	}
	replacer := r.Context().Value(caddy.ReplacerCtxKey).(*caddy.Replacer)
	if isStopping, _ := replacer.Get("http.shutting_down"); isStopping == true && r.ProtoMajor < 3 {
		w.Header().Set("Connection", "close") // send the client's next request to the new instance
	}
	var matched *route
	routes := h.routes.get()
	if routes != nil {
		matched = routes.find(host, r.URL.Path)
	}
	if isProbe(r) {
		return h.serveProbe(w, r, matched, host, next)
	}
	if matched == nil {
		return reject(r, http.StatusNotFound,
			"No service has this domain and path (web.domains of its configuration).",
			errors.New("no route"))
	}
	if matched.Path != "/" && hasParentSegment(r.URL.Path) {
		return reject(r, http.StatusBadRequest,
			`The path must not contain ".." (web.paths of the service).`,
			errors.New("parent segment"))
	}
	if location := h.findRedirect(r, routes, matched, host); location != "" {
		w.Header().Set("Location", location)
		if matched.site != nil && matched.site.CanonicalDomain != "" {
			w.Header().Set("Cache-Control", "no-cache") // the direction may be reversed later
		}
		w.Header().Set("Connection", "close")
		w.WriteHeader(http.StatusPermanentRedirect)
		return nil
	}
	if matched.site != nil && matched.site.intercept(w, r) {
		return nil
	}
	if h.http3 != nil && r.TLS != nil && r.ProtoMajor < 3 {
		w.Header()["Alt-Svc"] = h.http3
	}
	if err := h.Settings.limit(w, r); err != nil {
		return err
	}
	if h.Settings.Cfg.Compression {
		restoreIfMatch(r.Header)
	}
	replaceForwardingHeaders(r)
	chosen := h.startChoice(r, matched, host)
	if matched.Split != nil {
		chosen.split = matched.Split
		chosen.side = matched.Split.chooseSide()
		if len(matched.Split.Control) > 0 {
			next = chosen.withAssetsOfBothSides(next)
		}
	}
	forward := func(w http.ResponseWriter) error {
		if h.serveStatic(w, r, matched) {
			return nil
		}
		return h.Settings.explainError(r, h.releases.serve(w, r, matched.Group, h.routes, next))
	}
	return requestCounts.serve(protectUpload(w, r), matched.Group, clientAddress(r), forward)
}

// startChoice attaches the routing state to a request.
func (h *Routes) startChoice(r *http.Request, matched *route, host string) *choice {
	chosen := &choice{routes: h.routes, host: host, path: r.URL.Path, first: h.turn.Add(1),
		group: matched.Group}
	caddyhttp.SetVar(r.Context(), choiceKey, chosen)
	return chosen
}

// wasForwardedFromTLS reports whether a trusted load balancer received the request over HTTPS.
func wasForwardedFromTLS(r *http.Request) bool {
	return isFromTrustedProxy(r) && strings.EqualFold(r.Header.Get("X-Forwarded-Proto"), "https")
}

// findRedirect returns the URL of the request on the site's canonical domain and with HTTPS, or ""
// if the request needs no redirect.
func (h *Routes) findRedirect(r *http.Request, routes *table, matched *route, host string) string {
	domain := host
	// Redirect only to a domain of the same service, which also rules out loops.
	if matched.site != nil && matched.site.CanonicalDomain != "" {
		target := routes.find(matched.site.CanonicalDomain, r.URL.Path)
		if target != nil && target.Group == matched.Group {
			domain = matched.site.CanonicalDomain
		}
		// A new canonical domain may still be waiting for its certificate.
		if domain != host && h.store.get(domain) == nil && h.store.get(host) != nil {
			domain = host
		}
	}
	isSecure := r.TLS != nil || wasForwardedFromTLS(r)
	needsHTTPS := routes.Redirect && !isSecure && h.store.get(domain) != nil
	if domain == host && !needsHTTPS {
		return ""
	}
	scheme := "http://"
	if isSecure || needsHTTPS {
		scheme = "https://"
	}
	if port := h.Settings.Cfg.HTTPSPort; needsHTTPS && port != 443 {
		domain = net.JoinHostPort(domain, strconv.Itoa(port))
	} else if _, port, err := net.SplitHostPort(r.Host); err == nil && !needsHTTPS {
		domain = net.JoinHostPort(domain, port)
	}
	return scheme + domain + r.URL.RequestURI()
}

var (
	_ caddyhttp.MiddlewareHandler = (*Routes)(nil)
	_ caddy.Provisioner           = (*Routes)(nil)
)
