package main

import (
	"crypto/sha256"
	"crypto/subtle"
	"encoding/hex"
	"fmt"
	"html"
	"net/http"
	"net/netip"
	"slices"

	"github.com/caddyserver/caddy/v2/modules/caddyhttp"
)

const maintenancePage = `<!doctype html>
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<meta name="color-scheme" content="light dark">
<title>Down for maintenance</title>
<body style="font-family: system-ui, sans-serif; max-width: 36em; margin: 20vh auto; padding: 1em">
<h1>Down for maintenance</h1>
<p>%s</p>
`

// site holds the rules for the domains of one service. An empty value disables its rule.
type site struct {
	CanonicalDomain string   `json:"canonical-domain"`
	AllowFrom       []string `json:"allow-from"`
	PasswordSHA256  string   `json:"password-sha256"`
	Maintenance     string   `json:"maintenance"` // the message on the maintenance page

	networks []netip.Prefix
}

// parseNetworks parses AllowFrom. An invalid entry matches no client.
func (s *site) parseNetworks() {
	for _, text := range s.AllowFrom {
		if network, err := netip.ParsePrefix(text); err == nil {
			s.networks = append(s.networks, network)
		} else if address, err := netip.ParseAddr(text); err == nil {
			s.networks = append(s.networks, netip.PrefixFrom(address, address.BitLen()))
		}
	}
}

// intercept responds in place of the service if a rule requires it, and reports whether it did.
func (s *site) intercept(w http.ResponseWriter, r *http.Request) bool {
	switch {
	case !s.admits(r) && s.PasswordSHA256 != "":
		w.Header().Set("WWW-Authenticate", `Basic realm="restricted", charset="UTF-8"`)
		http.Error(w, "This site requires a password.", http.StatusUnauthorized)
	case !s.admits(r):
		http.Error(w, "This site is not available from your address.", http.StatusForbidden)
	case s.Maintenance != "":
		w.Header().Set("Content-Type", "text/html; charset=utf-8")
		w.Header().Set("Cache-Control", "no-store")
		w.Header().Set("Retry-After", "60")
		w.WriteHeader(http.StatusServiceUnavailable)
		fmt.Fprintf(w, maintenancePage, html.EscapeString(s.Maintenance))
	default:
		if s.hasPassword(r) {
			r.Header.Del("Authorization") // the service must not take it for a login of its own
		}
		return false
	}
	return true
}

// admits reports whether the site is public, or the client has an allowed address or the password.
func (s *site) admits(r *http.Request) bool {
	if len(s.AllowFrom) == 0 && s.PasswordSHA256 == "" {
		return true
	}
	client, _ := netip.ParseAddr(clientAddress(r))
	isListed := slices.ContainsFunc(s.networks,
		func(network netip.Prefix) bool { return network.Contains(client.Unmap().WithZone("")) })
	return isListed || s.hasPassword(r)
}

// hasPassword reports whether the request has the site's password, with any user name.
func (s *site) hasPassword(r *http.Request) bool {
	_, password, ok := r.BasicAuth()
	if !ok || s.PasswordSHA256 == "" {
		return false
	}
	digest := sha256.Sum256([]byte(password))
	return subtle.ConstantTimeCompare(hex.AppendEncode(nil, digest[:]),
		[]byte(s.PasswordSHA256)) == 1
}

// clientAddress returns the IP address of the client, as reported by a trusted proxy if any.
func clientAddress(r *http.Request) string {
	address, _ := caddyhttp.GetVar(r.Context(), caddyhttp.ClientIPVarKey).(string)
	return address
}
