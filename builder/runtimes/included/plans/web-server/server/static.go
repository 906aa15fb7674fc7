package main

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"mime"
	"net"
	"net/http"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/caddyserver/caddy/v2"
	"go.uber.org/zap"
)

const (
	staticLifetime       = 500 * time.Millisecond // of the supervisor's response
	staticTimeout        = time.Second
	staticDirectoriesMax = 16
)

// privateFile matches hidden files, and scripts that a web server would run instead of sending.
var privateFile = regexp.MustCompile(`(?i)(^|/)\.|\.(php\d?|phtml|phar)$`)

// staticSource holds the directories behind one URL path, in order of precedence. The proxy cannot
// see an image's files, so the supervisor opens them (supervisor/features/static_files).
type staticSource struct {
	mutex       sync.Mutex
	directories []*os.File
	askedAt     time.Time
}

var staticSources sync.Map // keyed by the question to the supervisor

// serveStatic responds with a file from a static directory, and reports whether there was one.
func (h *Routes) serveStatic(w http.ResponseWriter, r *http.Request, matched *route) bool {
	if r.Method != http.MethodGet && r.Method != http.MethodHead {
		return false
	}
	for _, prefix := range matched.Static {
		name, isBelow := strings.CutPrefix(r.URL.Path, strings.TrimSuffix(prefix, "/")+"/")
		if !isBelow {
			continue
		}
		if strings.HasSuffix(r.URL.Path, "/") {
			name += "index.html"
		}
		if !fs.ValidPath(name) || privateFile.MatchString(strings.TrimPrefix(name, ".well-known/")) {
			return false
		}
		question := matched.Group + " " + prefix
		source, _ := staticSources.LoadOrStore(question, new(staticSource))
		file, err := source.(*staticSource).open(h.Settings.Static, question, name)
		if errors.Is(err, fs.ErrPermission) {
			caddy.Log().Warn("a static file or its directory is not readable for all users",
				zap.String("group", matched.Group), zap.String("path", prefix))
		}
		if err != nil {
			return false
		}
		defer file.Close()
		return sendFile(w, r, file, strings.ToLower(path.Ext(name)))
	}
	return false
}

func sendFile(w http.ResponseWriter, r *http.Request, file *os.File, extension string) bool {
	info, err := file.Stat()
	if err != nil || !info.Mode().IsRegular() {
		return false
	}
	w.Header().Set("Content-Type", cmp.Or(assetTypes[extension], mime.TypeByExtension(extension),
		"application/octet-stream"))
	w.Header().Set("X-Content-Type-Options", "nosniff")
	// A reproducible image gives every version of a file the same modification time.
	changedAt := info.Sys().(*syscall.Stat_t).Ctim
	w.Header().Set("Etag", fmt.Sprintf(`"%x-%x"`, changedAt.Nano(), info.Size()))
	w.Header().Set("Cache-Control", "no-cache")
	http.ServeContent(w, r, "", time.Time{}, file)
	return true
}

// open returns the first entry with this name. While the supervisor is away, it uses the
// directories that it already has.
func (s *staticSource) open(socket, question, name string) (*os.File, error) {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	if time.Since(s.askedAt) > staticLifetime {
		if directories, err := requestDirectories(socket, question); err == nil {
			for _, directory := range s.directories {
				directory.Close()
			}
			s.directories = directories
		}
		s.askedAt = time.Now()
	}
	for _, directory := range s.directories {
		root, err := os.OpenRoot(descriptorPath(directory))
		if err != nil {
			return nil, err
		}
		file, err := root.OpenFile(name, os.O_RDONLY|syscall.O_NONBLOCK, 0) // it may be a pipe
		root.Close()
		if !errors.Is(err, fs.ErrNotExist) {
			return file, err
		}
	}
	return nil, fs.ErrNotExist
}

func requestDirectories(socket, question string) ([]*os.File, error) {
	parent, err := os.Open(filepath.Dir(socket)) // the whole path may be too long for an address
	if err != nil {
		return nil, err
	}
	defer parent.Close()
	connection, err := net.DialUnix("unix", nil,
		&net.UnixAddr{Name: filepath.Join(descriptorPath(parent), filepath.Base(socket))})
	if err != nil {
		return nil, err
	}
	defer connection.Close()
	connection.SetDeadline(time.Now().Add(staticTimeout))
	if _, err := connection.Write([]byte(question)); err != nil {
		return nil, err
	}
	control := make([]byte, syscall.CmsgSpace(4*staticDirectoriesMax))
	_, size, _, _, err := connection.ReadMsgUnix(make([]byte, 1), control)
	if err != nil {
		return nil, err
	}
	messages, err := syscall.ParseSocketControlMessage(control[:size])
	if len(messages) == 0 {
		return nil, err
	}
	descriptors, err := syscall.ParseUnixRights(&messages[0])
	var directories []*os.File
	for _, descriptor := range descriptors {
		directories = append(directories, os.NewFile(uintptr(descriptor), question))
	}
	return directories, err
}

func descriptorPath(file *os.File) string { return fmt.Sprintf("/proc/self/fd/%d", file.Fd()) }
