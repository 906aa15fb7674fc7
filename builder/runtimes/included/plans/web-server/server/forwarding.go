package main

import (
	"net/http"
	"net/netip"
	"slices"
	"strings"

	"github.com/caddyserver/caddy/v2/modules/caddyhttp"
)

// forwardingHeaders are those that frameworks accept from a proxy, besides X-Forwarded-*.
var forwardingHeaders = []string{"Client-Ip", "X-Client-Ip", "X-Cluster-Client-Ip",
	"True-Client-Ip", "Forwarded-For", "Front-End-Https", "X-Url-Scheme", "X-Scheme",
	"X-Original-Url", "X-Rewrite-Url", "X-Script-Name"}

func isFromTrustedProxy(r *http.Request) bool {
	trusted, _ := caddyhttp.GetVar(r.Context(), caddyhttp.TrustedProxyVarKey).(bool)
	return trusted
}

// replaceForwardingHeaders removes what a visitor claims about the origin of a request. Caddy then
// adds X-Forwarded-For, X-Forwarded-Host and X-Forwarded-Proto.
func replaceForwardingHeaders(r *http.Request) {
	client := clientAddress(r)
	r.Header.Del("Forwarded") // most load balancers pass the visitor's value on
	r.Header.Set("X-Real-Ip", client)
	if isFromTrustedProxy(r) {
		trimForwardedFor(r.Header, client)
		return
	}
	for name := range r.Header {
		if strings.HasPrefix(name, "X-Forwarded") || slices.Contains(forwardingHeaders, name) {
			delete(r.Header, name)
		}
	}
}

// trimForwardedFor removes the addresses before the client's, which the client has supplied.
func trimForwardedFor(header http.Header, client string) {
	hops := strings.Split(strings.Join(header.Values("X-Forwarded-For"), ","), ",")
	for index, hop := range slices.Backward(hops) {
		address, err := netip.ParseAddr(hostOf(strings.TrimSpace(hop)))
		if err == nil && address.WithZone("").String() == client {
			header.Set("X-Forwarded-For", strings.TrimSpace(strings.Join(hops[index:], ",")))
			return
		}
	}
}
