package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/caddyserver/caddy/v2"
	"github.com/caddyserver/caddy/v2/modules/caddyhttp"
	"go.uber.org/zap"
)

// assetRetention is how long the assets of a replaced release stay available to open pages.
const assetRetention = time.Hour

// routeUpdateDelay is the time that Stead may need to write new routes.
const routeUpdateDelay = 500 * time.Millisecond

// responseHeaders describe the service's own response and are dropped when an old asset replaces
// it. Browser policy headers, such as CORS, are kept.
var responseHeaders = []string{"Content-Length", "Content-Encoding", "Content-Disposition", "Etag",
	"Last-Modified", "Expires", "Set-Cookie"}

// assetTypes lists the file types that pages load lazily. Other files in a package, such as source
// maps and templates, are never served.
var assetTypes = map[string]string{
	".js": "text/javascript; charset=utf-8", ".mjs": "text/javascript; charset=utf-8",
	".css":  "text/css; charset=utf-8",
	".wasm": "application/wasm", ".woff": "font/woff", ".woff2": "font/woff2", ".ttf": "font/ttf",
	".otf": "font/otf",
	".svg": "image/svg+xml", ".png": "image/png", ".jpg": "image/jpeg", ".jpeg": "image/jpeg",
	".gif":  "image/gif",
	".webp": "image/webp", ".avif": "image/avif",
}

// assets is a release directory that the plan declares public under a URL path.
type assets struct {
	Path      string `json:"path"`
	Directory string `json:"folder"`
}

// releaseAssets holds the assets of a release that is serving, or that served until Ended.
type releaseAssets struct {
	assets
	Group string    `json:"group"`
	Ended time.Time `json:"ended,omitzero"`
}

// releases tracks the assets of all services and persists them for the next proxy instance.
type releases struct {
	file    string
	mutex   sync.Mutex
	entries atomic.Pointer[[]releaseAssets] // newest first
}

var allReleases sync.Map // keyed by state directory

func releasesOf(state string) *releases {
	created, before := &releases{file: filepath.Join(state, "assets.json")}, []releaseAssets{}
	if text, err := os.ReadFile(created.file); err == nil && json.Unmarshal(text, &before) != nil {
		before = nil
	}
	created.entries.Store(&before)
	found, _ := allReleases.LoadOrStore(state, created)
	return found.(*releases)
}

// update records which releases are currently serving.
func (all *releases) update(routes []*route, now time.Time) {
	all.mutex.Lock()
	defer all.mutex.Unlock()
	before := *all.entries.Load()
	after := mergeReleases(before, routes, now)
	if slices.Equal(before, after) {
		return
	}
	all.entries.Store(&after)
	if err := writeJSON(all.file, after); err != nil {
		caddy.Log().Error("cannot record the assets of previous releases", zap.Error(err))
	}
}

func mergeReleases(before []releaseAssets, routes []*route, now time.Time) []releaseAssets {
	var after []releaseAssets
	add := func(entry releaseAssets) {
		if !slices.ContainsFunc(after,
			func(other releaseAssets) bool {
				return other.Group == entry.Group &&
					other.assets == entry.assets
			}) {
			after = append(after, entry)
		}
	}
	for _, entry := range routes {
		for _, current := range entry.Assets {
			add(releaseAssets{assets: current, Group: entry.Group})
		}
	}
	for _, entry := range before {
		if entry.Ended.IsZero() {
			entry.Ended = now
		}
		if entry.isRetained(now) {
			add(entry)
		}
	}
	return after
}

func (k releaseAssets) isRetained(now time.Time) bool {
	return k.Ended.IsZero() || now.Sub(k.Ended) < assetRetention
}

func writeJSON(file string, value any) error {
	text, err := json.Marshal(value)
	if err != nil {
		return err
	}
	tempFile := fmt.Sprintf("%s.%d", file, os.Getpid())
	return errors.Join(os.WriteFile(tempFile, text, 0o600), os.Rename(tempFile, file))
}

// assetType returns the content type of the asset that a request asks for, if it asks for one.
func assetType(r *http.Request) (kind string, isAsset bool) {
	kind, isAsset = assetTypes[strings.ToLower(path.Ext(r.URL.Path))]
	return kind, isAsset && (r.Method == http.MethodGet || r.Method == http.MethodHead)
}

// isAssetMissing reports whether a response means that the service does not have an asset.
// Single-page applications return HTML instead of 404.
func isAssetMissing(status int, header http.Header) bool {
	return status == http.StatusNotFound ||
		(status == http.StatusOK && strings.HasPrefix(header.Get("Content-Type"), "text/html"))
}

// serve forwards the request to the service, and falls back to a previous release for an asset that
// the service does not have.
func (all *releases) serve(w http.ResponseWriter, r *http.Request, group string,
	routes *watchedFiles[table], service caddyhttp.Handler) error {
	kind, isAsset := assetType(r)
	if !isAsset {
		return service.ServeHTTP(w, r)
	}
	var file *os.File
	recorder := caddyhttp.NewResponseRecorder(w, new(bytes.Buffer),
		func(status int, header http.Header) bool {
			if isAssetMissing(status, header) {
				file = all.openPrevious(group, r.URL.Path, routes)
			}
			return file != nil
		})
	err := service.ServeHTTP(recorder, r)
	if file == nil {
		return err
	}
	defer file.Close()
	for _, name := range responseHeaders {
		w.Header().Del(name)
	}
	w.Header().Set("Content-Type", kind)
	w.Header().Set("X-Content-Type-Options", "nosniff")
	w.Header().Set("Cache-Control", "no-cache") // do not extend the retention period
	http.ServeContent(w, r, "", time.Time{}, file)
	return nil
}

// openPrevious returns the file from a previous release. It returns nil if the current release has
// the file too, because the service then refused it deliberately. It waits briefly, because the
// routes list a new release only shortly after its first requests.
func (all *releases) openPrevious(group, urlPath string, routes *watchedFiles[table]) *os.File {
	for until := time.Now().Add(routeUpdateDelay); ; time.Sleep(pollInterval) {
		routes.get()
		file, isCurrent := all.open(group, urlPath, time.Now())
		if !isCurrent {
			return file
		}
		file.Close()
		if time.Now().After(until) {
			return nil
		}
	}
}

// open returns the file from the newest release that has it, or nil. It does not serve hidden files
// or follow symlinks out of the directory.
func (all *releases) open(group, urlPath string, now time.Time) (file *os.File, isCurrent bool) {
	for _, entry := range *all.entries.Load() {
		name, below := strings.CutPrefix(urlPath, strings.TrimSuffix(entry.Path, "/")+"/")
		if entry.Group != group || !below || !entry.isRetained(now) || !fs.ValidPath(name) ||
			strings.Contains("/"+name, "/.") {
			continue
		}
		if file, err := os.OpenInRoot(entry.Directory, name); err == nil {
			if found, err := file.Stat(); err == nil && found.Mode().IsRegular() {
				return file, entry.Ended.IsZero()
			}
			file.Close()
		}
	}
	return nil, false
}
