package main

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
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

// streamSegmentSize marks the connections of WebSockets and event streams, for which a restart does
// not wait. The service's host can read it from the socket, and no network arrives at this size by
// itself. It must match STREAM_SEGMENT_SIZES in the supervisor's connections.py.
const streamSegmentSize = 1187

// A request counts as an error if its client gives up after abandonDuration, or if the service
// breaks off the response within hangDuration. During a split with a control, it also counts if it
// is still waiting after hangDuration. Without a control, clients of long polls may give up.
const (
	hangDuration    = 15 * time.Second
	abandonDuration = 5 * time.Second
)

// Connections is the transport for upstream connections.
type Connections struct {
	reverseproxy.HTTPTransport

	current atomic.Pointer[pool]
	streams *http.Transport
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
	c.streams = c.Transport.Clone()
	c.streams.DisableKeepAlives = true
	c.streams.DialContext = c.dialWith(syscall.IPPROTO_TCP, syscall.TCP_MAXSEG, streamSegmentSize)
	return nil
}

func (c *Connections) newPool() *pool {
	created := &pool{c.Transport.Clone(), c.Transport.Clone(), time.Now()}
	created.candidate.DialContext = c.dialWith(syscall.IPPROTO_IP, syscall.IP_TTL, candidateTTL)
	return created
}

type dialFunc = func(ctx context.Context, network, address string) (net.Conn, error)

// dialWith returns a function that opens connections which a socket option marks.
func (c *Connections) dialWith(level, option, value int) dialFunc {
	mark := func(_, _ string, connection syscall.RawConn) error {
		var optionErr error
		err := connection.Control(func(fd uintptr) {
			optionErr = syscall.SetsockoptInt(int(fd), level, option, value)
		})
		return errors.Join(err, optionErr)
	}
	dialer := net.Dialer{Timeout: time.Duration(c.DialTimeout), Control: mark}
	return func(ctx context.Context, network, address string) (net.Conn, error) {
		connection, err := dialer.DialContext(ctx, network, address)
		if err == nil {
			return connection, nil
		}
		// Only Caddy's own dialer returns the kind of error that Caddy retries for every method.
		unmarked, caddyErr := c.Transport.DialContext(ctx, network, address)
		if caddyErr != nil {
			return nil, caddyErr
		}
		if option == syscall.TCP_MAXSEG {
			return unmarked, nil // the service has just begun to listen
		}
		unmarked.Close() // it has reached the old instance
		return nil, err
	}
}

// isStream reports whether a request opens a WebSocket or an event stream.
func isStream(r *http.Request) bool {
	return r.Header.Get("Upgrade") != "" || strings.Contains(r.Header.Get("Accept"), "text/event-stream")
}

// RoundTrip sends a request and rotates the pool. In-flight requests keep their connections.
func (c *Connections) RoundTrip(r *http.Request) (*http.Response, error) {
	if old := c.current.Load(); time.Since(old.created) >= connectionAge &&
		c.current.CompareAndSwap(old, c.newPool()) {
		go old.usual.CloseIdleConnections()
		go old.candidate.CloseIdleConnections()
	}
	c.SetScheme(r)
	chosen, ok := caddyhttp.GetVar(r.Context(), choiceKey).(*choice)
	if ok && chosen.followsSplit() {
		return c.roundTripSplit(r, chosen)
	}
	transport := c.current.Load().usual
	if isStream(r) {
		transport = c.streams
	}
	response, err := transport.RoundTrip(r)
	if ok && err == nil && !chosen.isProbe {
		watchBody(r, response, &requestCounts.forGroup(chosen.group).total)
	}
	return response, err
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
	requestCounts.writeSoon()
	var once sync.Once
	finish := func(isCounted, isError bool) {
		once.Do(func() {
			if isCounted {
				counter.add(client, time.Since(started), isError)
			}
			counter.pending.Add(-1)
			requestCounts.writeSoon()
		})
	}
	// Without a control, a hanging request cannot be told from a long poll.
	group, hasControl := requestCounts.forGroup(chosen.group), len(chosen.split.Control) > 0
	if hasControl {
		defer time.AfterFunc(hangDuration, func() { finish(true, true) }).Stop()
	}
	response, err := transport.RoundTrip(r)
	if r.Context().Err() != nil {
		finish(time.Since(started) >= abandonDuration && (hasControl || !group.hasLongPolls()), true)
	} else {
		finish(true, err != nil || response.StatusCode >= http.StatusInternalServerError)
	}
	if err == nil && time.Since(started) < hangDuration {
		watchBody(r, response, counter, &group.total)
	}
	return response, err
}

// watchBody adds an error to the counters if the service breaks off a successful response. Streams
// are exempt, because every restart ends them.
func watchBody(r *http.Request, response *http.Response, counters ...*count) {
	if response.StatusCode < http.StatusOK || response.StatusCode >= http.StatusInternalServerError ||
		response.Body == http.NoBody ||
		strings.HasPrefix(response.Header.Get("Content-Type"), "text/event-stream") {
		return
	}
	response.Body = &watchedBody{response.Body, r, time.Now(), counters}
}

type watchedBody struct {
	io.ReadCloser
	request  *http.Request
	started  time.Time
	counters []*count
}

func (b *watchedBody) Read(buffer []byte) (int, error) {
	size, err := b.ReadCloser.Read(buffer)
	if err != nil && err != io.EOF && b.request.Context().Err() == nil &&
		time.Since(b.started) < hangDuration {
		for _, counter := range b.counters {
			counter.forClient(clientAddress(b.request)).errors.Add(1)
		}
		b.counters = nil
		requestCounts.writeSoon()
	}
	return size, err
}

var _ http.RoundTripper = (*Connections)(nil)
