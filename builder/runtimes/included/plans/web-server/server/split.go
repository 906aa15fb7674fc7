package main

import (
	"bytes"
	"maps"
	"math/rand/v2"
	"net/http"

	"github.com/caddyserver/caddy/v2/modules/caddyhttp"
)

// split divides a route's requests between the new instance on this host, called the candidate, and
// the instances with which a rollout compares it, called the control.
//
// Each request is assigned at random. Errors that have nothing to do with the update, such as those
// of a database outage, then reach both sides in proportion to their share.
type split struct {
	ID        string   `json:"id"`    // the counters start at zero for each ID
	Share     float64  `json:"share"` // the candidate's fraction of the requests
	Candidate string   `json:"candidate"`
	Control   []string `json:"control"`
}

type side int

const (
	controlSide side = iota
	candidateSide
)

func (s *split) chooseSide() side {
	if len(s.Control) == 0 || rand.Float64() < s.Share {
		return candidateSide
	}
	return controlSide
}

// withAssetsOfBothSides wraps a handler so that an asset that one side lacks is requested from the
// other side. A page from either release can then load its own scripts and styles.
func (c *choice) withAssetsOfBothSides(service caddyhttp.Handler) caddyhttp.Handler {
	return caddyhttp.HandlerFunc(func(w http.ResponseWriter, r *http.Request) error {
		if _, isAsset := assetType(r); !isAsset || r.ContentLength != 0 {
			return service.ServeHTTP(w, r)
		}
		header, isMissing := w.Header().Clone(), false
		recorder := caddyhttp.NewResponseRecorder(w, new(bytes.Buffer),
			func(status int, header http.Header) bool {
				isMissing = isAssetMissing(status, header)
				return isMissing
			})
		if err := service.ServeHTTP(recorder, r); !isMissing {
			return err
		}
		clear(w.Header())
		maps.Copy(w.Header(), header)
		c.side, c.tries, c.hasChangedSide = 1-c.side, 0, true
		return service.ServeHTTP(w, r)
	})
}
