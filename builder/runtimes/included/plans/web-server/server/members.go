package main

import (
	"errors"
	"net/http"

	"github.com/caddyserver/caddy/v2"
	"github.com/caddyserver/caddy/v2/modules/caddyhttp"
	"github.com/caddyserver/caddy/v2/modules/caddyhttp/reverseproxy"
)

func init() {
	caddy.RegisterModule(&Members{})
	caddy.RegisterModule(&Once{})
}

const choiceKey = "stead_choice"

// choice is the routing state of one request. The route is looked up for each attempt, because the
// service may have moved.
type choice struct {
	routes *watchedFiles[table]
	host   string
	path   string
	first  uint32
	tries  uint32

	retried bool
	isHeld  bool // whether the last attempt found no member, so that nothing was sent

	group          string
	split          *split // nil unless an update is being checked
	side           side
	hasChangedSide bool // whether the other side has already reported a missing asset
	isProbe        bool // probes are not counted
}

// followsSplit reports whether the current attempt goes to the side that the split has chosen.
// Retries use the route's usual addresses.
func (c *choice) followsSplit() bool { return c.split != nil && c.tries == 1 }

// Members selects the upstream for each attempt: the local host first, then the others in turn.
type Members struct{}

// CaddyModule describes the module.
func (*Members) CaddyModule() caddy.ModuleInfo {
	return caddy.ModuleInfo{ID: "http.reverse_proxy.upstreams.stead",
		New: func() caddy.Module { return new(Members) }}
}

// GetUpstreams is called once for each attempt.
func (*Members) GetUpstreams(r *http.Request) ([]*reverseproxy.Upstream, error) {
	chosen, ok := caddyhttp.GetVar(r.Context(), choiceKey).(*choice)
	if !ok {
		return nil, errors.New("a request without a route")
	}
	address := chosen.next()
	chosen.isHeld = address == ""
	if address == "" {
		return []*reverseproxy.Upstream{}, nil
	}
	return []*reverseproxy.Upstream{{Dial: address}}, nil
}

// next returns the next address to try, or "" if no member is known.
func (c *choice) next() string {
	routes, try := c.routes.get(), c.tries
	c.tries++
	if c.followsSplit() {
		if c.side == candidateSide {
			return c.split.Candidate
		}
		return c.split.Control[c.first%uint32(len(c.split.Control))]
	}
	if routes == nil {
		return ""
	}
	matched := routes.find(c.host, c.path)
	if matched == nil || len(matched.Addresses) == 0 {
		return ""
	}
	if matched.site != nil && matched.Group != c.group {
		return "" // the request has not passed the rules of this site
	}
	if !matched.Local {
		try += c.first
	}
	return matched.Addresses[try%uint32(len(matched.Addresses))]
}

// Once allows a single retry after a broken connection. More could crash a service repeatedly.
type Once struct{}

// CaddyModule describes the module.
func (*Once) CaddyModule() caddy.ModuleInfo {
	return caddy.ModuleInfo{ID: "http.matchers.stead_once",
		New: func() caddy.Module { return new(Once) }}
}

// MatchWithError reports whether the request can be retried.
func (*Once) MatchWithError(r *http.Request) (bool, error) {
	chosen, ok := caddyhttp.GetVar(r.Context(), choiceKey).(*choice)
	if ok && chosen.isHeld {
		return true, nil // Caddy asks again about the error of an earlier attempt
	}
	if !ok || (r.Method != http.MethodGet && r.Method != http.MethodHead) || chosen.retried {
		return false, nil
	}
	chosen.retried = true
	return true, nil
}

var (
	_ caddyhttp.RequestMatcherWithError = (*Once)(nil)
	_ reverseproxy.UpstreamSource       = (*Members)(nil)
)
