package main

import (
	"fmt"
	"log"
	"net"
	"net/netip"
	"time"

	"golang.zx2c4.com/wireguard/wgctrl"
	"golang.zx2c4.com/wireguard/wgctrl/wgtypes"
)

const (
	probeTimeout     = 3 * time.Second
	responseLifetime = idleInterval + probeTimeout
	sessionLifetime  = 3 * time.Minute  // WireGuard renews a session in use after two minutes.
	resetInterval    = 7 * time.Second  // WireGuard repeats a lost handshake after five seconds.
	narrowInterval   = 15 * time.Second // A path that still carries small packets is kept for longer.
)

// link is a peer as it was given to WireGuard.
type link struct {
	peer
	attempt       int            // The number of paths that have failed since the link was last up.
	endpoint      netip.AddrPort // The path in use. WireGuard follows the peer to another one.
	returnTriedAt time.Time
	returnDelay   time.Duration
	addedAt       time.Time
	handshakeAt   time.Time
	state         string
}

type linkStatus struct {
	Endpoint  netip.Addr `json:"endpoint"`
	State     string     `json:"state"`
	Preferred netip.Addr `json:"preferred"` // This is set only while a fallback is in use.
}

type tunnel struct {
	key            wgtypes.Key
	device         device
	implementation string
	stop           func()
	client         *wgctrl.Client
	prober         *prober
	links          map[string]*link
	lastError      string
}

// update applies the settings, sends one round of probes and returns the status.
func (t *tunnel) update(settingsPath string) status {
	result := status{PublicKey: t.key.PublicKey().String(), Links: map[string]linkStatus{}}
	result.Addresses, result.Routes = listOtherNetworks()
	if err := t.apply(settingsPath); err != nil {
		result.Error = err.Error()
		if result.Error != t.lastError {
			log.Print(err)
		}
	}
	t.lastError, result.Implementation = result.Error, t.implementation
	result.HasFallbacks = true
	t.returnToPreferredPath()
	for id, current := range t.links {
		if state := t.judge(current); state != current.state {
			log.Printf("%s at %s: %s", current.address, current.endpoint, state)
			current.state = state
		}
		if current.state == "up" {
			current.attempt = 0
		}
		result.Links[id] = current.describe()
		go t.prober.probe(current.address, probeTimeout)
	}
	return result
}

func (t *tunnel) judge(current *link) string {
	last := t.prober.lastResponses(current.address)
	isRecent := func(at time.Time, lifetime time.Duration) bool {
		return at.After(current.addedAt) && time.Since(at) < lifetime
	}
	switch {
	case isRecent(last.large, responseLifetime):
		return "up"
	case isRecent(last.small, responseLifetime):
		return "mtu"
	case isRecent(current.handshakeAt, sessionLifetime) &&
		current.handshakeAt.After(last.small.Add(responseLifetime)):
		return "filtered"
	}
	return "unreachable"
}

func (t *tunnel) apply(settingsPath string) error {
	options, err := readSettings(settingsPath)
	if err != nil {
		return fmt.Errorf("the configuration is invalid: %w", err)
	}
	wanted, err := options.device()
	if err != nil {
		return err
	}
	wasOpen := t.prober != nil
	if wasOpen && (wanted != t.device || !isConfigured(wanted)) {
		t.close()
	}
	if wanted == (device{}) {
		if wasOpen {
			// The supervisor deletes it too, but the previous round may have created it again.
			deleteInterface()
		}
		return nil
	}
	if t.prober == nil {
		if err := t.open(wanted); err != nil {
			t.close()
			return fmt.Errorf("cannot set up %s on UDP port %d: %w", interfaceName, wanted.port, err)
		}
	}
	if err := t.setPeers(options.peers(t.links)); err != nil {
		t.close()
		return fmt.Errorf("cannot configure the peers: %w", err)
	}
	if options.Cfg.Hosts[options.ID].PublicKey != t.key.PublicKey().String() {
		return fmt.Errorf("the configuration has another public key for this host")
	}
	return nil
}

func (t *tunnel) open(wanted device) (err error) {
	if t.implementation, t.stop, err = openInterface(wanted.mtu); err != nil {
		return err
	}
	// The client supports the kernel only if the module is loaded by now.
	if t.client, err = wgctrl.New(); err != nil {
		return err
	}
	if err := configureInterface(wanted); err != nil {
		return err
	}
	port := int(wanted.port)
	config := wgtypes.Config{PrivateKey: &t.key, ListenPort: &port}
	if err := t.client.ConfigureDevice(interfaceName, config); err != nil {
		return err
	}
	if t.prober, err = startProber(wanted); err != nil {
		return err
	}
	t.device = wanted
	log.Printf("%s has the address %s (%s)", interfaceName, wanted.address, t.implementation)
	return nil
}

func (t *tunnel) close() {
	if t.prober != nil {
		t.prober.socket.Close()
	}
	if t.client != nil {
		t.client.Close()
	}
	if t.stop != nil {
		t.stop()
	}
	*t = tunnel{key: t.key, lastError: t.lastError}
}

// setPeers changes only the peers that differ, so that the others keep their sessions.
func (t *tunnel) setPeers(peers map[string]peer) error {
	actual, err := t.client.Device(interfaceName)
	if err != nil {
		return err
	}
	unwanted := map[wgtypes.Key]wgtypes.Peer{}
	for _, existing := range actual.Peers {
		unwanted[existing.PublicKey] = existing
	}
	var changes []wgtypes.PeerConfig
	links := map[string]*link{}
	for id, wanted := range peers {
		existing, exists := unwanted[wanted.key]
		current := t.links[id]
		isSame := current != nil && current.key == wanted.key &&
			current.address == wanted.address && current.paths[0] == wanted.paths[0]
		if !exists || !isSame {
			added := &link{peer: wanted, addedAt: time.Now()}
			if current != nil {
				added.state = current.state // This only keeps a repetition out of the log.
			}
			if isSame {
				added.attempt, added.returnDelay = current.attempt+1, current.returnDelay
			}
			added.endpoint = wanted.paths[added.attempt%len(wanted.paths)]
			current = added
			changes = append(changes, wgtypes.PeerConfig{
				PublicKey:         wanted.key,
				Endpoint:          net.UDPAddrFromAddrPort(added.endpoint),
				ReplaceAllowedIPs: true,
				AllowedIPs:        []net.IPNet{toIPNet(netip.PrefixFrom(wanted.address, 32))},
			})
		} else if existing.Endpoint != nil {
			current.follow(existing.Endpoint.AddrPort())
		}
		current.peer = wanted
		current.handshakeAt, links[id] = existing.LastHandshakeTime, current
		if !t.needsReset(current) {
			delete(unwanted, wanted.key)
		}
	}
	for key := range unwanted {
		changes = append(changes, wgtypes.PeerConfig{PublicKey: key, Remove: true})
	}
	t.links = links
	if len(changes) == 0 {
		return nil
	}
	return t.client.ConfigureDevice(interfaceName, wgtypes.Config{Peers: changes})
}

// needsReset reports whether to remove a peer, which the next round adds again with its next path.
// That also forces a handshake, which tells a blocked port from a firewall inside the tunnel.
func (t *tunnel) needsReset(current *link) bool {
	state, last := t.judge(current), t.prober.lastResponses(current.address)
	isSilent := state == "unreachable" && time.Since(last.small) > idleInterval+resetInterval
	isNarrow := state == "mtu" && len(current.paths) > 1 && time.Since(last.large) > narrowInterval &&
		time.Since(current.addedAt) > narrowInterval
	return isNarrow || isSilent && time.Since(current.addedAt) > resetInterval
}
