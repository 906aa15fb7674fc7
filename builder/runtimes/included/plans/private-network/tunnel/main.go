// Command private-network connects this host to its peers with WireGuard.
//
//	private-network SETTINGS.json PRIVATE-KEY STATUS.json
//
// It creates the private key if there is none, applies changed settings without interrupting
// traffic, and reports the state of each link. Errors go into the status and are retried, because
// Stead would respond to an exit by rolling back the configuration of all hosts.
package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log"
	"net"
	"os"
	"path/filepath"
	"time"

	"golang.zx2c4.com/wireguard/wgctrl/wgtypes"
)

const interval = 500 * time.Millisecond

// status is read by supervisor/features/private_network/rules.py.
type status struct {
	PublicKey      string                `json:"public_key"`
	Implementation string                `json:"implementation"`
	HasFallbacks   bool                  `json:"has_fallbacks"` // Always true. A client with Stead 0.5.0 requires it.
	Error          string                `json:"error"`
	Addresses      []string              `json:"addresses"`
	Routes         []string              `json:"routes"`
	Links          map[string]linkStatus `json:"links"`
}

func main() {
	log.SetFlags(0)
	if len(os.Args) != 4 {
		log.Fatal("usage: private-network SETTINGS.json PRIVATE-KEY STATUS.json")
	}
	settingsPath, keyPath, statusPath := os.Args[1], os.Args[2], os.Args[3]
	key, err := loadKey(keyPath)
	if err != nil {
		log.Fatalf("cannot load the private key %s: %v", keyPath, err)
	}
	network := &tunnel{key: key}
	changes, canIdle := watchChanges(filepath.Dir(settingsPath))
	var written []byte
	for isFirst := true; ; isFirst = false {
		startedAt := time.Now()
		text, _ := json.Marshal(network.update(settingsPath))
		if !bytes.Equal(text, written) {
			if err := writeFile(statusPath, text); err != nil {
				log.Printf("cannot write the status: %v", err)
			} else {
				written = text
			}
		}
		if isFirst {
			notifyReady()
		}
		time.Sleep(interval)
		if canIdle && bytes.Equal(text, written) {
			network.idle(startedAt, changes)
		}
	}
}

func loadKey(path string) (wgtypes.Key, error) {
	text, err := os.ReadFile(path)
	if err == nil {
		return wgtypes.ParseKey(string(bytes.TrimSpace(text)))
	}
	if !errors.Is(err, fs.ErrNotExist) {
		return wgtypes.Key{}, err
	}
	key, err := wgtypes.GeneratePrivateKey()
	if err != nil {
		return key, err
	}
	return key, writeFile(path, fmt.Appendln(nil, key.String()))
}

// writeFile replaces a file atomically. Only its owner can read it.
func writeFile(path string, content []byte) error {
	file, err := os.OpenFile(path+".new", os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	_, err = file.Write(content)
	if err := errors.Join(err, file.Sync(), file.Close()); err != nil {
		return err
	}
	return os.Rename(file.Name(), path)
}

func notifyReady() {
	if socket, err := net.Dial("unixgram", os.Getenv("NOTIFY_SOCKET")); err == nil {
		socket.Write([]byte("READY=1"))
		socket.Close()
	}
}
