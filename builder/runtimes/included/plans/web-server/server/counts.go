package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"math/bits"
	"net/http"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/caddyserver/caddy/v2"
	"github.com/caddyserver/caddy/v2/modules/caddyhttp"
)

const (
	countsInterval = 5 * time.Second
	urgentInterval = 100 * time.Millisecond // while a rollout is waiting, or requests fail
	// after an instance exits; the supervisor reads every minute
	countsRetention = 10 * time.Minute
	longPollMemory  = 10 * time.Minute
	// These sizes are part of the file format. See the supervisor's model/traffic/responses.py.
	clientBuckets  = 16
	latencyBuckets = 16
	// Caddy reports this status if the client gives up before the response.
	statusClientClosed = 499
)

// counts holds this process's per-group counters for the supervisor's metrics and rollouts. Each
// proxy instance writes its own file.
type counts struct {
	groups       sync.Map // by name: *groupCounts
	changed      atomic.Bool
	urgentChange chan struct{}
	writing      sync.Mutex
}

type groupCounts struct {
	total count
	split atomic.Pointer[splitCounts] // of the latest split
	// the Unix time of the latest successful response that took abandonDuration or longer
	longPollAt atomic.Int64
}

// hasLongPolls reports whether the group's clients wait for so long that some normally give up.
func (g *groupCounts) hasLongPolls() bool {
	return time.Since(time.Unix(g.longPollAt.Load(), 0)) < longPollMemory
}

type splitCounts struct {
	id    string
	sides [2]count
}

// count holds a number of responses, their errors and their time to first byte.
type count struct {
	waitedUS  atomic.Int64
	pending   atomic.Int64                 // the requests of a split that have no response yet
	clients   [clientBuckets]clientCount   // by a hash of the address
	latencies [latencyBuckets]atomic.Int64 // bucket n: below 2^n ms
}

type clientCount struct{ requests, errors atomic.Int64 }

func (c *count) forClient(address string) *clientCount {
	return &c.clients[crc32.ChecksumIEEE([]byte(address))%clientBuckets]
}

func (c *count) add(client string, waited time.Duration, isError bool) {
	bucket := c.forClient(client)
	bucket.requests.Add(1)
	if isError {
		bucket.errors.Add(1)
	}
	c.waitedUS.Add(waited.Microseconds())
	c.latencies[min(bits.Len64(uint64(waited.Milliseconds())), latencyBuckets-1)].Add(1)
}

func (c *count) encode() object {
	var requests, errors, latencies []int64
	var allRequests, allErrors int64
	for i := range c.clients {
		// Read the errors first, so that they never exceed the requests.
		errors = append(errors, c.clients[i].errors.Load())
		requests = append(requests, c.clients[i].requests.Load())
		allRequests, allErrors = allRequests+requests[i], allErrors+errors[i]
	}
	for i := range c.latencies {
		latencies = append(latencies, c.latencies[i].Load())
	}
	return object{"requests": allRequests, "errors": allErrors, "waited_us": c.waitedUS.Load(),
		"client_requests": requests, "client_errors": errors, "latencies": latencies,
		"pending": c.pending.Load()}
}

var requestCounts = counts{urgentChange: make(chan struct{}, 1)}

// writeSoon has the counters written within urgentInterval.
func (c *counts) writeSoon() {
	select {
	case c.urgentChange <- struct{}{}:
	default:
	}
}

func (c *counts) forGroup(group string) *groupCounts {
	entry, ok := c.groups.Load(group)
	if !ok {
		entry, _ = c.groups.LoadOrStore(group, new(groupCounts))
	}
	return entry.(*groupCounts)
}

// forSide returns the counter for one side of a split, discarding those of any earlier split.
func (c *counts) forSide(group, splitID string, side side) *count {
	latest := &c.forGroup(group).split
	for {
		current := latest.Load()
		if current != nil && current.id == splitID {
			return &current.sides[side]
		}
		latest.CompareAndSwap(current, &splitCounts{id: splitID})
	}
}

// startWriting periodically writes the counters to the directory until the process exits.
func (c *counts) startWriting(directory string) {
	if directory == "" {
		return
	}
	files, _ := filepath.Glob(filepath.Join(directory, "*.json*"))
	for _, file := range files {
		if info, err := os.Stat(file); err == nil && time.Since(info.ModTime()) > countsRetention {
			os.Remove(file)
		}
	}
	file := filepath.Join(directory, fmt.Sprintf("%d-%d.json", time.Now().Unix(), os.Getpid()))
	caddy.OnExit(func(context.Context) { c.write(file) })
	go func() {
		for ticks := time.Tick(countsInterval); ; c.write(file) {
			select {
			case <-c.urgentChange:
				time.Sleep(urgentInterval)
				c.changed.Store(true)
			case <-ticks:
			}
		}
	}()
}

func (c *counts) write(file string) {
	c.writing.Lock()
	defer c.writing.Unlock()
	if !c.changed.Swap(false) {
		os.Chtimes(file, time.Now(), time.Now()) // keep the next instance from deleting the file
		return
	}
	all := object{}
	c.groups.Range(func(name, value any) bool {
		group := value.(*groupCounts)
		encoded := group.total.encode()
		if split := group.split.Load(); split != nil {
			encoded["split"] = object{"id": split.id, "control": split.sides[controlSide].encode(),
				"candidate": split.sides[candidateSide].encode()}
		}
		all[name.(string)] = encoded
		return true
	})
	text, _ := json.Marshal(all)
	if os.MkdirAll(filepath.Dir(file), 0o750) != nil ||
		os.WriteFile(file+".new", text, 0o640) != nil || os.Rename(file+".new", file) != nil {
		c.changed.Store(true) // retry later; a full disk must not fail requests
	}
}

// serve counts a request when its response starts, so that streams and downloads do not count as
// slow requests.
func (c *counts) serve(w http.ResponseWriter, group, client string,
	respond func(http.ResponseWriter) error) error {
	writer := &countingWriter{
		ResponseWriterWrapper: caddyhttp.ResponseWriterWrapper{ResponseWriter: w},
		all:                   c,
		group:                 c.forGroup(group),
		client:                client,
		started:               time.Now(),
	}
	err := respond(writer)
	if failed, ok := errors.AsType[caddyhttp.HandlerError](err); ok && failed.StatusCode != 0 {
		writer.record(failed.StatusCode)
	} else if err != nil {
		writer.record(http.StatusInternalServerError)
	} else {
		writer.record(http.StatusOK)
	}
	return err
}

type countingWriter struct {
	caddyhttp.ResponseWriterWrapper
	all     *counts
	group   *groupCounts
	client  string
	started time.Time
	done    bool
}

func (w *countingWriter) WriteHeader(status int) {
	if status >= http.StatusOK || status == http.StatusSwitchingProtocols {
		w.record(status)
	}
	w.ResponseWriterWrapper.WriteHeader(status)
}

func (w *countingWriter) record(status int) {
	if w.done {
		return
	}
	w.done = true
	waited := time.Since(w.started)
	isError := status >= http.StatusInternalServerError
	if waited >= abandonDuration && status == statusClientClosed {
		isError = !w.group.hasLongPolls()
	} else if waited >= abandonDuration && !isError {
		w.group.longPollAt.Store(time.Now().Unix())
	}
	w.group.total.add(w.client, waited, isError)
	w.all.changed.Store(true)
	if isError {
		w.all.writeSoon()
	}
}
