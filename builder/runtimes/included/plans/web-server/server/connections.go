package main

import (
	"context"
	"errors"
	"net"
	"net/http"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/caddyserver/caddy/v2"
	"github.com/caddyserver/caddy/v2/modules/caddyhttp"
	"github.com/caddyserver/caddy/v2/modules/caddyhttp/reverseproxy"
)

func init() {
	caddy.RegisterModule(&Connections{})
}

// connectionAge is how long an upstream connection is reused. During an update, only new
// connections reach the new instance. It is also shorter than servers' idle timeouts (gunicorn: 2
// s), so that no request is sent on a connection that is being closed.
const connectionAge = time.Second

// candidateTTL marks the connections that are meant for the new instance while the old one is still
// serving on the same port. It must match CANDIDATE_TTL in the supervisor's reuseport_filter.py.
const candidateTTL = 83

// During a split, a request counts as an error if it is still waiting after hangDuration, or if its
// client gives up after abandonDuration.
const (
	hangDuration    = 15 * time.Second
	abandonDuration = 5 * time.Second
)

// Connections is the transport for upstream connections.
type Connections struct {
	reverseproxy.HTTPTransport

	current atomic.Pointer[pool]
}

type pool struct {
	usual, candidate *http.Transport
	created          time.Time
}

// CaddyModule describes the module.
func (*Connections) CaddyModule() caddy.ModuleInfo {
	return caddy.ModuleInfo{ID: "http.reverse_proxy.transport.stead",
		New: func() caddy.Module { return new(Connections) }}
}

// Provision prepares the module.
func (c *Connections) Provision(ctx caddy.Context) error {
	if err := c.HTTPTransport.Provision(ctx); err != nil {
		return err
	}
	c.Transport.IdleConnTimeout = connectionAge
	c.current.Store(c.newPool())
	return nil
}

func (c *Connections) newPool() *pool {
	created := &pool{c.Transport.Clone(), c.Transport.Clone(), time.Now()}
	created.candidate.DialContext = c.dialCandidate
	return created
}

func (c *Connections) dialCandidate(ctx context.Context, network, address string) (net.Conn, error) {
	dialer := net.Dialer{Timeout: time.Duration(c.DialTimeout), Control: markForCandidate}
	connection, err := dialer.DialContext(ctx, network, address)
	if err == nil {
		return connection, nil
	}
	// Only Caddy's own dialer returns the kind of error that Caddy retries for every method.
	unmarked, caddyErr := c.Transport.DialContext(ctx, network, address)
	if caddyErr != nil {
		return nil, caddyErr
	}
	unmarked.Close() // it has reached the old instance
	return nil, err
}

func markForCandidate(_, _ string, connection syscall.RawConn) error {
	var optionErr error
	err := connection.Control(func(fd uintptr) {
		optionErr = syscall.SetsockoptInt(int(fd), syscall.IPPROTO_IP, syscall.IP_TTL, candidateTTL)
	})
	return errors.Join(err, optionErr)
}

// RoundTrip sends a request and rotates the pool. In-flight requests keep their connections.
func (c *Connections) RoundTrip(r *http.Request) (*http.Response, error) {
	if old := c.current.Load(); time.Since(old.created) >= connectionAge &&
		c.current.CompareAndSwap(old, c.newPool()) {
		go old.usual.CloseIdleConnections()
		go old.candidate.CloseIdleConnections()
	}
	c.SetScheme(r)
	if chosen, ok := caddyhttp.GetVar(r.Context(), choiceKey).(*choice); ok && chosen.followsSplit() {
		return c.roundTripSplit(r, chosen)
	}
	return c.current.Load().usual.RoundTrip(r)
}

// roundTripSplit sends a request to its side of a split, and counts the result for that side.
func (c *Connections) roundTripSplit(r *http.Request, chosen *choice) (*http.Response, error) {
	transport := c.current.Load().usual
	if chosen.side == candidateSide {
		transport = c.current.Load().candidate
	}
	if chosen.hasChangedSide {
		return transport.RoundTrip(r)
	}
	counter := requestCounts.forSide(chosen.group, chosen.split.ID, chosen.side)
	client, started := clientAddress(r), time.Now()
	counter.pending.Add(1)
	requestCounts.splitChanged.Store(true)
	finish := func(isCounted, isError bool) {
		if isCounted {
			counter.add(client, time.Since(started), isError)
		}
		counter.pending.Add(-1)
		requestCounts.splitChanged.Store(true)
	}
	// Without a control, a hanging request cannot be told from a long poll.
	hasControl := len(chosen.split.Control) > 0
	hang := time.AfterFunc(hangDuration, func() { finish(hasControl, true) })
	response, err := transport.RoundTrip(r)
	if !hang.Stop() {
		return response, err
	}
	if r.Context().Err() != nil {
		finish(hasControl && time.Since(started) >= abandonDuration, true)
	} else {
		finish(true, err != nil || response.StatusCode >= http.StatusInternalServerError)
	}
	return response, err
}

var _ http.RoundTripper = (*Connections)(nil)
